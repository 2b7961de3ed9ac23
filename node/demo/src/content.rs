//! Blobs and manifests in memory.

use bytes::Bytes;
use serde_json::{Value, json};
use trow_raft_types::Digest;

pub(crate) const IMAGE_CONFIG: &str = "application/vnd.oci.image.config.v1+json";
const MANIFEST: &str = "application/vnd.oci.image.manifest.v1+json";
const INDEX: &str = "application/vnd.oci.image.index.v1+json";

/// A blob with its descriptor.
#[derive(Clone)]
pub(crate) struct Blob {
    pub(crate) bytes: Bytes,
    pub(crate) digest: Digest,
    pub(crate) media_type: &'static str,
    pub(crate) descriptor: Value,
}

/// A manifest or an index, with everything that it references.
#[derive(Clone)]
pub(crate) struct Manifest {
    pub(crate) file: Blob,
    pub(crate) blobs: Vec<Blob>,
    pub(crate) children: Vec<Manifest>,
}

impl Blob {
    pub(crate) fn new(media_type: &'static str, bytes: impl Into<Bytes>) -> Blob {
        let bytes = bytes.into();
        let digest = Digest::sha256(&bytes);
        let descriptor = json!({ "mediaType": media_type, "digest": digest, "size": bytes.len() });
        Blob { bytes, digest, media_type, descriptor }
    }

    pub(crate) fn annotated(mut self, key: &str, value: &str) -> Blob {
        self.descriptor["annotations"][key] = value.into();
        self
    }
}

impl Manifest {
    /// Creates a manifest that also has the fields of the object `more`.
    pub(crate) fn new(config: Blob, mut layers: Vec<Blob>, mut more: Value) -> Manifest {
        more["config"] = config.descriptor.clone();
        more["layers"] = layers.iter().map(|layer| layer.descriptor.clone()).collect();
        layers.push(config);
        Manifest { file: document(MANIFEST, more), blobs: layers, children: Vec::new() }
    }

    pub(crate) fn index(children: Vec<Manifest>, mut more: Value) -> Manifest {
        more["manifests"] = children.iter().map(|child| child.file.descriptor.clone()).collect();
        Manifest { file: document(INDEX, more), blobs: Vec::new(), children }
    }

    /// Returns the children of an index, or else this manifest.
    pub(crate) fn platforms(&self) -> &[Manifest] {
        if self.children.is_empty() { std::slice::from_ref(self) } else { &self.children }
    }
}

fn document(media_type: &'static str, mut fields: Value) -> Blob {
    (fields["schemaVersion"], fields["mediaType"]) = (2.into(), media_type.into());
    Blob::new(media_type, fields.to_string())
}

/// Returns about `size` bytes that depend only on `seed`.
pub(crate) fn filler(seed: &str, size: usize) -> Vec<u8> {
    let line = format!("Sample data of Trow's demo: {seed}\n");
    line.repeat(size / line.len()).into_bytes()
}

/// Returns a tar archive of files with these paths and contents.
pub(crate) fn archive(files: &[(&str, &[u8])]) -> Vec<u8> {
    let write = || {
        let mut builder = tar::Builder::new(Vec::new());
        for (path, content) in files {
            let mut header = tar::Header::new_gnu();
            header.set_size(content.len() as u64);
            header.set_mode(0o644);
            header.set_uid(0);
            header.set_gid(0);
            builder.append_data(&mut header, path, *content)?;
        }
        builder.into_inner()
    };
    write().expect("an archive in memory can be written")
}
