//! OCI image layouts on disk for third-party clients, with valid configs and layers that can be unpacked.

use std::fs::File;
use std::io::{Read, Write};
use std::path::{Path, PathBuf};

use anyhow::{Result, ensure};
use bytes::Bytes;
use serde_json::{Value, json};
use trow_raft_types::Digest;

use crate::content::{self, Content};
use crate::image::MANIFEST;

/// The media type of an OCI image index.
pub const INDEX: &str = "application/vnd.oci.image.index.v1+json";
const CONFIG: &str = "application/vnd.oci.image.config.v1+json";
const LAYER: &str = "application/vnd.oci.image.layer.v1.tar";

/// The sizes in a tar archive are multiples of this.
const RECORD: u64 = 512;

/// The descriptor of a blob in a layout.
#[derive(Clone, Debug)]
pub struct Descriptor {
    media: &'static str,
    /// Its digest.
    pub digest: Digest,
    /// The size in bytes.
    pub size: u64,
    architecture: Option<String>,
}

impl Descriptor {
    fn json(&self) -> Value {
        let mut json = json!({"mediaType": self.media, "digest": self.digest.to_string(), "size": self.size});
        if let Some(architecture) = &self.architecture {
            json["platform"] = json!({"os": "linux", "architecture": architecture});
        }
        json
    }
}

/// An image layout, which is built from the layers up.
#[derive(Debug)]
pub struct Layout {
    /// The directory.
    pub dir: PathBuf,
}

impl Layout {
    /// Creates an empty layout.
    pub fn create(dir: &Path) -> Result<Self> {
        std::fs::create_dir_all(dir.join("blobs/sha256"))?;
        std::fs::write(dir.join("oci-layout"), r#"{"imageLayoutVersion":"1.0.0"}"#)?;
        Ok(Layout { dir: dir.to_owned() })
    }

    /// Creates a layout whose tag `name` is an index of three architectures, each with two unique layers. Also returns
    /// the index's bytes.
    pub fn multi(dir: &Path, name: &str) -> Result<(Self, Bytes)> {
        let layout = Layout::create(dir)?;
        let mut images = Vec::new();
        for architecture in ["amd64", "arm64", "s390x"] {
            let layers = [layout.layer(Content::random(300_000))?, layout.layer(Content::random(2_000_000))?];
            images.push(layout.image(architecture, &layers)?);
        }
        let index = layout.index(&images)?;
        layout.tag(name, &index)?;
        let bytes = std::fs::read(layout.file(&index.digest))?;
        Ok((layout, bytes.into()))
    }

    /// Adds a layer with one file of this content.
    pub fn layer(&self, content: Content) -> Result<Descriptor> {
        let mut archive = header(&content.digest(), content.len());
        archive.extend_from_slice(&content.bytes());
        archive.resize(padded(content.len()) as usize, 0);
        self.add(LAYER, &archive)
    }

    /// Adds an existing tar archive as a layer.
    pub fn archive(&self, tar: &Path) -> Result<Descriptor> {
        let (digest, size) = hash(tar)?;
        std::fs::copy(tar, self.file(&digest))?;
        Ok(Descriptor { media: LAYER, digest, size, architecture: None })
    }

    /// Adds a layer with one uniquely named file of `len` zeros. The layer is stored as a sparse file.
    pub fn sparse_layer(&self, len: u64) -> Result<Descriptor> {
        let staged = self.dir.join("staged");
        let mut file = File::create(&staged)?;
        file.write_all(&header(&Content::random(64).digest(), len))?;
        file.set_len(padded(len))?;
        let (digest, size) = hash(&staged)?;
        std::fs::rename(&staged, self.file(&digest))?;
        Ok(Descriptor { media: LAYER, digest, size, architecture: None })
    }

    /// Adds an image with these layers, including its configuration.
    pub fn image(&self, architecture: &str, layers: &[Descriptor]) -> Result<Descriptor> {
        let diff_ids: Vec<String> = layers.iter().map(|layer| layer.digest.to_string()).collect();
        let config = json!({
            "architecture": architecture, "os": "linux", "config": {},
            "rootfs": {"type": "layers", "diff_ids": diff_ids},
        });
        let config = self.add(CONFIG, config.to_string().as_bytes())?;
        let manifest = json!({
            "schemaVersion": 2, "mediaType": MANIFEST, "config": config.json(),
            "layers": layers.iter().map(Descriptor::json).collect::<Vec<_>>(),
        });
        let image = self.add(MANIFEST, manifest.to_string().as_bytes())?;
        Ok(Descriptor { architecture: Some(architecture.to_owned()), ..image })
    }

    /// Adds an index of these images.
    pub fn index(&self, images: &[Descriptor]) -> Result<Descriptor> {
        let manifests: Vec<Value> = images.iter().map(Descriptor::json).collect();
        let index = json!({"schemaVersion": 2, "mediaType": INDEX, "manifests": manifests});
        self.add(INDEX, index.to_string().as_bytes())
    }

    /// Tags `top` as `name`, replacing the layout's previous tag.
    pub fn tag(&self, name: &str, top: &Descriptor) -> Result<()> {
        let mut entry = top.json();
        entry["annotations"] = json!({"org.opencontainers.image.ref.name": name});
        let top = json!({"schemaVersion": 2, "manifests": [entry]});
        Ok(std::fs::write(self.dir.join("index.json"), top.to_string())?)
    }

    /// Returns the path of a blob.
    pub fn file(&self, digest: &Digest) -> PathBuf {
        self.dir.join("blobs/sha256").join(digest.hex())
    }

    fn add(&self, media: &'static str, bytes: &[u8]) -> Result<Descriptor> {
        let digest = Digest::sha256(bytes);
        std::fs::write(self.file(&digest), bytes)?;
        Ok(Descriptor { media, digest, size: bytes.len() as u64, architecture: None })
    }
}

/// Lists the blobs of a layout, and verifies each against its digest.
pub fn blobs(dir: &Path) -> Result<Vec<String>> {
    let mut names = Vec::new();
    for entry in std::fs::read_dir(dir.join("blobs/sha256"))? {
        let entry = entry?;
        let name = entry.file_name().to_string_lossy().into_owned();
        ensure!(hash(&entry.path())?.0.hex() == name, "{name} has other bytes");
        names.push(name);
    }
    names.sort();
    Ok(names)
}

/// Streams a file, and returns its SHA-256 digest and length.
pub fn hash(file: &Path) -> Result<(Digest, u64)> {
    let (mut file, mut hasher, mut len) = (File::open(file)?, content::hasher(), 0);
    let mut piece = vec![0; 1 << 20];
    loop {
        let read = file.read(&mut piece)?;
        if read == 0 {
            return Ok((hasher.finish(), len));
        }
        hasher.update(&piece[..read]);
        len += read as u64;
    }
}

/// Returns the size of a tar archive with one file of `len` bytes: a header, the padded data and two empty records.
fn padded(len: u64) -> u64 {
    RECORD + len.next_multiple_of(RECORD) + 2 * RECORD
}

/// The header of a plain file of `len` bytes in a tar archive (POSIX ustar).
fn header(name: &Digest, len: u64) -> Vec<u8> {
    let mut header = vec![0; RECORD as usize];
    let mut put = |at: usize, text: &str| header[at..at + text.len()].copy_from_slice(text.as_bytes());
    put(0, &format!("data/{}", &name.hex()[..16]));
    put(100, "0000644");
    put(108, "0000000");
    put(116, "0000000");
    put(124, &format!("{len:011o}"));
    put(136, "00000000000");
    put(148, "        ");
    put(156, "0");
    put(257, "ustar\x0000");
    let sum: u32 = header.iter().map(|byte| u32::from(*byte)).sum();
    header[148..156].copy_from_slice(format!("{sum:06o}\0 ").as_bytes());
    header
}
