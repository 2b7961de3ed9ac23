//! Images and databases with real content, in memory.

use std::io::Write as _;
use std::path::Path;
use std::process::Command;

use anyhow::{Result, ensure};
use bytes::Bytes;
use flate2::Compression;
use flate2::write::GzEncoder;
use reqwest::Method;
use serde_json::{Value, json};
use trow_raft_types::Digest;

use crate::client::Client;
use crate::content::Content;
use crate::image::MANIFEST;
use crate::layout::Layout;
use crate::upstream::Upstream;

/// Prints a Java archive of log4j-core 2.14.1 that has only its Maven metadata.
const JAR: &str = r"
import io, sys, zipfile
jar = io.BytesIO()
with zipfile.ZipFile(jar, 'w') as files:
    files.writestr('META-INF/maven/org.apache.logging.log4j/log4j-core/pom.properties',
                   'version=2.14.1\ngroupId=org.apache.logging.log4j\nartifactId=log4j-core\n')
sys.stdout.buffer.write(jar.getvalue())";

/// Prints an RPM database with OpenSSL 3.0.0, under the package name and from the vendor in its arguments.
const RPM_DATABASE: &str = r"
import sqlite3, struct, sys
name, vendor = sys.argv[1:]
tags = {1000: name, 1001: '3.0.0', 1002: '1', 1011: vendor, 1022: 'x86_64', 1044: 'openssl-3.0.0-1.src.rpm'}
entries, data = struct.pack('>4i', 1003, 4, 0, 1), struct.pack('>i', 0)
for tag, value in tags.items():
    entries += struct.pack('>4i', tag, 6, len(data), 1)
    data += value.encode() + bytes(1)
count = len(tags) + 2
region = struct.pack('>6i', count, len(data) + 16, 63, 7, len(data), 16)
header = region + entries + data + struct.pack('>4i', 63, 7, -16 * count, 16)
database = sqlite3.connect(':memory:')
database.execute('create table Packages(hnum integer primary key, blob blob)')
database.execute('insert into Packages(blob) values (?)', (header,))
database.commit()
sys.stdout.buffer.write(database.serialize())";

/// A manifest with its config and one layer.
pub struct Artifact {
    blobs: [Bytes; 2],
    manifest: Bytes,
    /// The manifest's digest.
    pub digest: Digest,
}

impl Artifact {
    /// Returns the size of the manifest in bytes.
    pub fn size(&self) -> u64 {
        self.manifest.len() as u64
    }

    /// Returns a new image with these files.
    ///
    /// # Errors
    /// A path is invalid.
    pub fn image(files: &[(&str, &[u8])]) -> Result<Artifact> {
        let unique = Content::random(16).bytes();
        let layer = tar(&[files, &[("unique", &unique)]].concat())?;
        let rootfs = json!({ "type": "layers", "diff_ids": [Digest::sha256(&layer)] });
        let config = json!({ "architecture": "amd64", "os": "linux", "config": {}, "rootfs": rootfs });
        let config = ("application/vnd.oci.image.config.v1+json", config.to_string().into_bytes());
        Ok(Artifact::of(config, ("application/vnd.oci.image.layer.v1.tar", layer)))
    }

    /// Returns a new image with a file that names its OS release, and OpenSSL 3.0.11 from Debian.
    pub fn with_openssl(release: (&str, &str), more: &[(&str, &[u8])]) -> Result<Artifact> {
        let status = "Package: libssl3\nStatus: install ok installed\nArchitecture: amd64\nSource: openssl\nVersion: 3.0.11-1\n\n";
        Artifact::image(
            &[&[(release.0, release.1.as_bytes()), ("var/lib/dpkg/status", status.as_bytes())], more]
                .concat(),
        )
    }

    /// Returns a new image with these files, and OpenSSL 3.0.0 as the RPM `package` from `vendor`. Needs `python3`.
    pub fn with_rpm(package: &str, vendor: &str, files: &[(&str, &str)]) -> Result<Artifact> {
        let database = python(RPM_DATABASE, &[package, vendor].map(Path::new))?;
        let files = files.iter().map(|(path, text)| (*path, text.as_bytes()));
        Artifact::image(&Vec::from_iter(files.chain([("var/lib/rpm/rpmdb.sqlite", &database[..])])))
    }

    /// Returns a new image of this major release of Red Hat's Universal Base Image, with OpenSSL. Needs `python3`.
    pub fn ubi(release: u32) -> Result<Artifact> {
        let name = format!("Red Hat Enterprise Linux release {release}.0\n");
        let repositories =
            json!({ "content_sets": [format!("rhel-{release}-for-x86_64-baseos-rpms")] }).to_string();
        let files =
            [("etc/redhat-release", &*name), ("root/buildinfo/content_manifests/ubi.json", &*repositories)];
        Artifact::with_rpm("openssl-libs", "Red Hat, Inc.", &files)
    }

    /// Returns a new Debian image with OpenSSL and log4j-core 2.14.1. Needs `python3`.
    pub fn with_log4j() -> Result<Artifact> {
        Artifact::with_openssl(
            ("etc/debian_version", "12.5\n"),
            &[("app/log4j-core-2.14.1.jar", &python(JAR, &[])?)],
        )
    }

    pub(super) fn of(config: (&str, Vec<u8>), layer: (&str, Vec<u8>)) -> Artifact {
        let manifest = json!({
            "schemaVersion": 2, "mediaType": MANIFEST,
            "config": descriptor(config.0, &config.1), "layers": [descriptor(layer.0, &layer.1)],
        });
        let manifest = Bytes::from(manifest.to_string());
        Artifact { blobs: [config.1.into(), layer.1.into()], digest: Digest::sha256(&manifest), manifest }
    }

    /// Pushes the artifact.
    pub async fn push(&self, client: &Client, repo: &str, tag: &str) -> Result<()> {
        for blob in &self.blobs {
            let path = format!("/v2/{repo}/blobs/uploads/?digest={}", Digest::sha256(blob));
            let response = client.send(&path, client.request(Method::POST, &path).body(blob.clone())).await?;
            ensure!(response.ok(), "{path}: {response}");
        }
        let response = client.put_manifest(repo, tag, MANIFEST, self.manifest.clone()).await?;
        ensure!(response.ok(), "{repo}:{tag}: {response}");
        Ok(())
    }

    /// Adds the artifact to an upstream registry.
    pub fn publish(&self, upstream: &Upstream, repo: &str, tag: &str) -> Result<()> {
        let dir = tempfile::tempdir()?;
        self.write_layout(dir.path(), tag)?;
        upstream.add_layout(repo, tag, dir.path(), &self.digest)
    }

    /// Writes the artifact as an OCI layout with the full image name `name`.
    pub fn write_layout(&self, dir: &Path, name: &str) -> Result<()> {
        let layout = Layout::create(dir)?;
        for bytes in self.blobs.iter().chain([&self.manifest]) {
            std::fs::write(layout.file(&Digest::sha256(bytes)), bytes)?;
        }
        let mut entry = descriptor(MANIFEST, &self.manifest);
        entry["annotations"] = json!({ "io.containerd.image.name": name });
        Ok(std::fs::write(
            dir.join("index.json"),
            json!({ "schemaVersion": 2, "manifests": [entry] }).to_string(),
        )?)
    }
}

fn descriptor(media_type: &str, bytes: &[u8]) -> Value {
    json!({ "mediaType": media_type, "digest": Digest::sha256(bytes), "size": bytes.len() })
}

pub(super) fn tar(files: &[(&str, &[u8])]) -> Result<Vec<u8>> {
    let mut archive = tar::Builder::new(Vec::new());
    for (path, bytes) in files {
        let mut header = tar::Header::new_gnu();
        header.set_size(bytes.len() as u64);
        header.set_mode(0o644);
        archive.append_data(&mut header, path, *bytes)?;
    }
    Ok(archive.into_inner()?)
}

pub(super) fn gzip(bytes: &[u8]) -> Result<Vec<u8>> {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
    encoder.write_all(bytes)?;
    Ok(encoder.finish()?)
}

pub(super) fn python(script: &str, arguments: &[&Path]) -> Result<Vec<u8>> {
    let output = Command::new("python3").args(["-c", script]).args(arguments).output()?;
    ensure!(output.status.success(), "python3: {}", String::from_utf8_lossy(&output.stderr));
    Ok(output.stdout)
}
