//! Deterministic blobs and manifests for benchmarks.

use bytes::{Buf as _, Bytes};
use http::{Method, StatusCode};
use rand::{Rng as _, SeedableRng as _};
use trow_raft_types::Digest;

use super::connection::{Call, Connection, MANIFEST_TYPE, Reply, transfer_timeout};

const OCTETS: &str = "application/octet-stream";

/// A blob with its digest.
#[derive(Clone, Debug)]
pub(super) struct Blob {
    pub(super) digest: Digest,
    /// The leading bytes, which other blobs may share.
    pub(super) head: Bytes,
    /// The remaining bytes.
    pub(super) tail: Bytes,
}

impl Blob {
    pub(super) fn of(bytes: impl Into<Bytes>) -> Blob {
        let bytes = bytes.into();
        Blob { digest: Digest::sha256(&bytes), head: bytes, tail: Bytes::new() }
    }

    /// Creates a blob of [`random_bytes`].
    pub(super) fn random(length: usize, seed: u64) -> Blob {
        Blob::of(random_bytes(length, seed))
    }

    pub(super) fn length(&self) -> u64 {
        (self.head.len() + self.tail.len()) as u64
    }

    pub(super) fn path(&self, repository: &str) -> String {
        format!("/v2/{repository}/blobs/{}", self.digest)
    }

    /// Pushes the blob with a POST and a PUT, as common clients do.
    pub(super) async fn push(&self, connection: &mut Connection, repository: &str) -> Result<(), String> {
        let start = format!("/v2/{repository}/blobs/uploads/");
        let started =
            connection.send(Call::new(Method::POST, &start)).await.map_err(|error| error.to_string())?;
        expect_status(&started, StatusCode::ACCEPTED)?;
        let path = completion_path(&started, &self.digest).ok_or("the upload has no usable Location")?;
        let put = Call {
            content_type: Some(OCTETS),
            body: [self.head.clone(), self.tail.clone()],
            timeout: transfer_timeout(self.length()),
            ..Call::new(Method::PUT, &path)
        };
        let done = connection.send(put).await.map_err(|error| error.to_string())?;
        expect_status(&done, StatusCode::CREATED)
    }

    /// Pulls the blob and verifies its content.
    pub(super) async fn check(&self, connection: &mut Connection, repository: &str) -> Result<(), String> {
        let path = self.path(repository);
        let get = Call { timeout: transfer_timeout(self.length()), ..Call::new(Method::GET, &path) };
        let (mut expected, mut same) = (self.head.clone().chain(self.tail.clone()), true);
        let mut compare = |piece: &[u8]| {
            same =
                same && piece.len() <= expected.remaining() && expected.copy_to_bytes(piece.len()) == piece;
        };
        let reply = connection.exchange(get, &mut compare).await.map_err(|error| error.to_string())?;
        expect_status(&reply, StatusCode::OK)?;
        if same && !expected.has_remaining() {
            Ok(())
        } else {
            Err("the content differs from the pushed data".to_owned())
        }
    }
}

/// Returns `length` incompressible bytes, determined by `seed`.
pub(super) fn random_bytes(length: usize, seed: u64) -> Bytes {
    let mut bytes = vec![0; length];
    rand::rngs::StdRng::seed_from_u64(seed).fill_bytes(&mut bytes);
    bytes.into()
}

/// Returns the path that completes an upload: its relative or absolute `Location` plus the digest.
fn completion_path(started: &Reply, digest: &Digest) -> Option<String> {
    let location: http::Uri = started.headers.get(http::header::LOCATION)?.to_str().ok()?.parse().ok()?;
    let path = location.path_and_query()?.as_str();
    let joint = if path.contains('?') { '&' } else { '?' };
    Some(format!("{path}{joint}digest={digest}"))
}

/// Fails unless the response has `status`.
pub(super) fn expect_status(reply: &Reply, status: StatusCode) -> Result<(), String> {
    if reply.status == status { Ok(()) } else { Err(format!("{} instead of {status}", reply.status)) }
}

/// Returns the config blob that all manifests share.
pub(super) fn config() -> Blob {
    Blob::of(&br#"{"architecture":"amd64","os":"linux","rootfs":{"type":"layers","diff_ids":[]}}"#[..])
}

/// Builds an image manifest. `note` makes it unique.
pub(super) fn manifest(config: &Blob, layer: &Blob, note: &str) -> Bytes {
    let text = format!(
        concat!(
            r#"{{"schemaVersion":2,"mediaType":"{}","#,
            r#""config":{{"mediaType":"application/vnd.oci.image.config.v1+json","digest":"{}","size":{}}},"#,
            r#""layers":[{{"mediaType":"application/vnd.oci.image.layer.v1.tar","digest":"{}","size":{}}}],"#,
            r#""annotations":{{"trow.bench":"{}"}}}}"#
        ),
        MANIFEST_TYPE,
        config.digest,
        config.length(),
        layer.digest,
        layer.length(),
        note
    );
    Bytes::from(text)
}

/// Puts a manifest under a tag or its digest.
pub(super) async fn put_manifest(
    connection: &mut Connection,
    repository: &str,
    reference: &str,
    manifest: Bytes,
) -> Result<(), String> {
    let path = format!("/v2/{repository}/manifests/{reference}");
    let put = Call {
        content_type: Some(MANIFEST_TYPE),
        body: [manifest, Bytes::new()],
        ..Call::new(Method::PUT, &path)
    };
    let reply = connection.send(put).await.map_err(|error| error.to_string())?;
    expect_status(&reply, StatusCode::CREATED)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn manifests_are_json_and_differ_by_their_note() {
        let (config, layer) = (config(), Blob::random(16, 1));
        let one = manifest(&config, &layer, "1");
        let parsed: serde_json::Value = serde_json::from_slice(&one).unwrap();
        assert_eq!(parsed["layers"][0]["digest"], layer.digest.to_string());
        assert_eq!(parsed["config"]["size"], config.length());
        assert_ne!(one, manifest(&config, &layer, "2"));
    }

    #[test]
    fn an_upload_is_completed_at_its_location_whatever_its_form() {
        let digest = Digest::sha256(b"x");
        for (location, path) in [
            ("/v2/a/blobs/uploads/1", "/v2/a/blobs/uploads/1?"),
            ("http://h:1/v2/a/blobs/uploads/1?state=s", "/v2/a/blobs/uploads/1?state=s&"),
        ] {
            let mut headers = http::HeaderMap::new();
            headers.insert(http::header::LOCATION, location.parse().unwrap());
            let reply =
                Reply { status: StatusCode::ACCEPTED, headers, length: 0, body: bytes::BytesMut::new() };
            assert_eq!(completion_path(&reply, &digest), Some(format!("{path}digest={digest}")));
        }
    }
}
