//! A client that records its responses.

use anyhow::{Result, ensure};
use bytes::Bytes;
use chaos_tests::client::{Client, Response};
use chaos_tests::image::MANIFEST;
use reqwest::Method;
use serde_json::{Value, json};
use trow_raft_types::{Algorithm, Digest};

use super::record::{Record, StoredContent};

/// Writes through the nodes in turn, and records the results.
pub struct Writer {
    /// Clients for the running nodes.
    pub nodes: Vec<Client>,
    /// The admin token.
    pub token: String,
    /// The writes acknowledged so far.
    pub record: Record,
    turn: usize,
}

/// Returns compressible text that is unique to `name`.
pub fn text(name: &str, len: usize) -> Bytes {
    format!("{name}\n").into_bytes().into_iter().cycle().take(len).collect()
}

/// Returns a descriptor's digest.
pub fn digest(descriptor: &Value) -> &str {
    descriptor["digest"].as_str().expect("made here")
}

/// Checks a response's status, and returns the response.
pub fn expect(response: Response, status: u16) -> Result<Response> {
    ensure!(response.status == status, "{response}, not {status}");
    Ok(response)
}

impl Writer {
    /// Creates a writer with an empty record.
    pub fn new(nodes: Vec<Client>, token: String, made: u64) -> Writer {
        Writer { nodes, token, record: Record { made, ..Record::default() }, turn: 0 }
    }

    /// The next node's client.
    pub fn next(&mut self) -> Client {
        self.turn += 1;
        self.nodes[self.turn % self.nodes.len()].clone()
    }

    /// Records the content expected at `path`.
    pub fn keep(&mut self, path: String, digest: Digest, media_type: Option<&str>, moved: Option<u64>) {
        self.record
            .bytes
            .insert(path, StoredContent { digest, media_type: media_type.map(str::to_owned), moved });
    }

    /// Pushes a blob, and returns its descriptor.
    pub async fn blob(&mut self, repo: &str, algorithm: Algorithm, bytes: Bytes) -> Result<Value> {
        let (client, digest, size) = (self.next(), Digest::of(algorithm, &bytes), bytes.len());
        let path = format!("/v2/{repo}/blobs/uploads/?digest={digest}");
        let request = client.request(Method::POST, &path).header("content-type", "application/octet-stream");
        expect(client.send(&path, request.body(bytes)).await?, 201)?;
        self.keep(format!("/v2/{repo}/blobs/{digest}"), digest, None, None);
        Ok(json!({ "mediaType": "application/octet-stream", "digest": digest, "size": size }))
    }

    /// Pushes a manifest by digest or with tags, and returns its descriptor.
    pub async fn manifest(
        &mut self,
        repo: &str,
        media: &str,
        manifest: &Value,
        tags: &[&str],
    ) -> Result<Value> {
        let bytes = Bytes::from(manifest.to_string());
        let (digest, size) = (Digest::sha256(&bytes), bytes.len());
        let by_digest = [digest.to_string()];
        let by_digest = by_digest.each_ref().map(String::as_str);
        for reference in if tags.is_empty() { &by_digest } else { tags } {
            let response = self.next().put_manifest(repo, reference, media, bytes.clone()).await?;
            let moved = expect(response, 201)?.log_id().filter(|_| !tags.is_empty());
            self.keep(format!("/v2/{repo}/manifests/{reference}"), digest, Some(media), moved);
        }
        self.keep(format!("/v2/{repo}/manifests/{digest}"), digest, Some(media), None);
        Ok(json!({ "mediaType": media, "digest": digest, "size": size }))
    }

    /// Pushes a single-layer image, and returns its descriptor.
    pub async fn image(&mut self, repo: &str, name: &str, layer: usize, tags: &[&str]) -> Result<Value> {
        let config = self.blob(repo, Algorithm::Sha256, text(&format!("{{\"{name}\": 1}}"), 100)).await?;
        let layer = self.blob(repo, Algorithm::Sha256, text(name, layer)).await?;
        let manifest =
            json!({ "schemaVersion": 2, "mediaType": MANIFEST, "config": config, "layers": [layer] });
        self.manifest(repo, MANIFEST, &manifest, tags).await
    }

    /// Deletes a manifest, a tag or a blob.
    pub async fn delete(&mut self, path: &str) -> Result<()> {
        let client = self.next();
        expect(client.send(path, client.request(Method::DELETE, path).bearer_auth(&self.token)).await?, 202)?;
        self.record.bytes.remove(path);
        self.record.gone.push(path.to_owned());
        Ok(())
    }
}
