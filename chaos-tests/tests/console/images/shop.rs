//! Realistic images with platforms, build steps and an SBOM, and clients that push and query them.

use anyhow::{Context, Result, ensure};
use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use bytes::Bytes;
use chaos_tests::client::{Client, location};
use chaos_tests::image::MANIFEST;
use reqwest::Method;
use serde_json::{Value, json};
use trow_raft_types::Digest;

use crate::fixture::{ConsoleFixture, PASSWORD};

pub const INDEX: &str = "application/vnd.oci.image.index.v1+json";
pub const SBOM: &str = r#"{"spdxVersion":"SPDX-2.3"}"#;
/// The size of the layer that all images share.
pub const BASE: usize = 300_000;
/// The size of each image's unique layer.
pub const OWN: usize = 40_000;

/// A manifest that was pushed.
#[derive(Clone)]
pub struct Pushed {
    pub digest: Digest,
    pub descriptor: Value,
    pub manifest: Value,
}

/// Pushes to one repository.
pub struct Pusher {
    pub client: Client,
    pub repo: &'static str,
}

/// Returns a user's client for one node.
pub fn user(fixture: &ConsoleFixture, node: usize, name: &str) -> Client {
    let basic = BASE64_STANDARD.encode(format!("{name}:{PASSWORD}"));
    fixture.cluster.nodes[node].client().authorized(&format!("Basic {basic}"))
}

/// Returns the status and the JSON body of an admin API route.
pub async fn ask(client: &Client, route: &str) -> Result<(u16, Value)> {
    let response = client.send(route, client.request(Method::GET, &format!("/-/trow/v1/{route}"))).await?;
    Ok((
        response.status,
        serde_json::from_slice(&response.body).with_context(|| format!("{route}: {response}"))?,
    ))
}

pub async fn get(client: &Client, route: &str) -> Result<Value> {
    let (status, document) = ask(client, route).await?;
    ensure!(status == 200, "{route}: {status} {document}");
    Ok(document)
}

/// Returns one field of each element of a list.
pub fn each(list: &Value, field: &str) -> Value {
    list.as_array().into_iter().flatten().map(|one| one[field].clone()).collect()
}

/// Pushes `shop/checkout:2.14.1`, and then 2.14.2, which has an SBOM and is also tagged 2.14 and stable. Returns both
/// indexes, and the amd64 image of the second.
pub async fn checkout(fixture: &ConsoleFixture) -> Result<[Pushed; 3]> {
    let shop = Pusher { client: user(fixture, 0, "bob"), repo: "shop/checkout" };
    let (old, _) = shop.index("2.14.1", &["2.14"]).await?;
    let (new, amd64) = shop.index("2.14.2", &["2.14", "stable"]).await?;
    shop.artifact(&new, "application/spdx+json", "sbom.json", SBOM).await?;
    Ok([old, new, amd64])
}

impl Pusher {
    pub fn admin(fixture: &ConsoleFixture, repo: &'static str) -> Result<Pusher> {
        Ok(Pusher { client: fixture.admin()?, repo })
    }

    /// Pushes a blob, and returns its descriptor.
    pub async fn blob(&self, media: &str, bytes: impl Into<Bytes>) -> Result<Value> {
        let (bytes, client): (Bytes, _) = (bytes.into(), &self.client);
        let (digest, size) = (Digest::sha256(&bytes), bytes.len());
        let upload = location(&client.start_upload(self.repo).await?).context("an upload begins")?;
        let path = format!("{upload}{}digest={digest}", if upload.contains('?') { '&' } else { '?' });
        let response = client.send("a blob", client.request(Method::PUT, &path).body(bytes)).await?;
        ensure!(response.status == 201, "{response}");
        Ok(json!({ "mediaType": media, "digest": digest, "size": size }))
    }

    pub async fn manifest(&self, manifest: Value, tags: &[&str]) -> Result<Pushed> {
        let (bytes, media) =
            (Bytes::from(manifest.to_string()), manifest["mediaType"].as_str().context("a type")?);
        let (digest, size) = (Digest::sha256(&bytes), bytes.len());
        let tags: String = tags.iter().map(|tag| format!("tag={tag}&")).collect();
        let response = self.client.put_manifest(self.repo, &format!("{digest}?{tags}"), media, bytes).await?;
        ensure!(response.status == 201, "{response}");
        Ok(Pushed {
            digest,
            descriptor: json!({ "mediaType": media, "digest": digest, "size": size }),
            manifest,
        })
    }

    /// Pushes an image with the shared layer, and a unique layer created by the build step `step`.
    pub async fn image(&self, architecture: &str, step: &str, tags: &[&str]) -> Result<Pushed> {
        let own: Vec<u8> = format!("{} {architecture} {step}", self.repo).bytes().cycle().take(OWN).collect();
        let layer = "application/vnd.oci.image.layer.v1.tar";
        let layers = [self.blob(layer, vec![0; BASE]).await?, self.blob(layer, own).await?];
        let config = json!({
            "os": "linux", "architecture": architecture, "created": "2026-03-04T05:06:07.123Z",
            "rootfs": { "type": "layers", "diff_ids": [layers[0]["digest"], layers[1]["digest"]] },
            "history": [
                { "created_by": "/bin/sh -c #(nop) ADD rootfs.tar /" },
                { "created_by": "ENV PATH=/bin", "empty_layer": true },
                { "created_by": step },
            ],
        });
        let config = self.blob("application/vnd.oci.image.config.v1+json", config.to_string()).await?;
        self.manifest(
            json!({ "schemaVersion": 2, "mediaType": MANIFEST, "config": config, "layers": layers }),
            tags,
        )
        .await
    }

    /// Pushes an index for two platforms. Returns the index and its amd64 image.
    pub async fn index(&self, version: &str, more_tags: &[&str]) -> Result<(Pushed, Pushed)> {
        let mut images = Vec::new();
        for architecture in ["amd64", "arm64"] {
            let mut image =
                self.image(architecture, &format!("RUN /bin/sh -c make {version} # buildkit"), &[]).await?;
            image.descriptor["platform"] = json!({ "os": "linux", "architecture": architecture });
            images.push(image);
        }
        let index = json!({
            "schemaVersion": 2, "mediaType": INDEX, "manifests": [images[0].descriptor, images[1].descriptor],
            "annotations": { "org.opencontainers.image.version": version },
        });
        Ok((self.manifest(index, &[&[version], more_tags].concat()).await?, images.remove(0)))
    }

    /// Pushes a single-file artifact that refers to `subject`.
    pub async fn artifact(&self, subject: &Pushed, kind: &str, file: &str, text: &str) -> Result<Pushed> {
        let mut layer = self.blob(kind, text.to_owned()).await?;
        layer["annotations"] = json!({ "org.opencontainers.image.title": file });
        let artifact = json!({
            "schemaVersion": 2, "mediaType": MANIFEST, "artifactType": kind, "subject": subject.descriptor,
            "config": self.blob("application/vnd.oci.empty.v1+json", "{}").await?, "layers": [layer],
        });
        self.manifest(artifact, &[]).await
    }
}

impl Pushed {
    /// Returns the hex digits of the config's digest.
    pub fn image_id(&self) -> &str {
        self.manifest["config"]["digest"].as_str().unwrap_or_default().trim_start_matches("sha256:")
    }
}
