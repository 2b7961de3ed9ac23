//! Registries that refuse HEAD but answer GET, or send a wrong media type.

use std::time::Duration;

use trow_raft_types::Digest;

use super::fake::{Fake, MANIFEST, manifest, name, registries, status, tag, with};
use crate::upstream::{HostSettings, UpstreamError};

const BODY: &str = "{\"schemaVersion\":2}";

#[tokio::test]
async fn where_a_head_is_refused_a_get_decides() {
    let fake = Fake::start(|seen| {
        let code = seen.path.split('/').nth(2).unwrap().parse().unwrap();
        match (seen.method.as_str(), seen.path.contains("/blobs/")) {
            ("HEAD", _) => status(code),
            (_, true) => with(200, &[], "0123456789"),
            _ => manifest(BODY),
        }
    })
    .await;
    let registries = fake.registries();
    for code in [204, 400, 401, 403, 405, 406, 415, 500, 501, 502, 504] {
        let repo = name(&code.to_string());
        let told = registries.manifest_info(&repo, &tag("1")).await.unwrap();
        assert_eq!(
            (told.digest, told.media_type.as_str()),
            (Digest::sha256(BODY.as_bytes()), MANIFEST),
            "{code}"
        );
        assert_eq!(registries.blob_size(&repo, &Digest::sha256(b"x")).await, Ok(10), "{code}");
    }
    // After these answers a GET would not help.
    let asked = fake.asked().len();
    assert_eq!(registries.manifest_info(&name("404"), &tag("1")).await, Err(UpstreamError::NotFound));
    for code in ["503", "429"] {
        let error = registries.manifest_info(&name(code), &tag("1")).await.unwrap_err();
        assert!(matches!(error, UpstreamError::Unavailable { .. }), "{code}: {error:?}");
    }
    assert_eq!(fake.asked().len() - asked, 3);
}

#[tokio::test]
async fn a_refused_head_leaves_its_place_to_the_get() {
    let fake = Fake::start(|seen| match seen.method.as_str() {
        "HEAD" => status(405),
        _ => with(200, &[], "0123456789"),
    })
    .await;
    let registries = registries(HostSettings { concurrency: 1, ..fake.settings() });
    let (app, digest) = (name("app"), Digest::sha256(b"x"));
    let size = registries.blob_size(&app, &digest);
    assert_eq!(tokio::time::timeout(Duration::from_secs(5), size).await.unwrap(), Ok(10));
}

#[tokio::test]
async fn storage_behind_a_redirect_may_be_signed_for_get_alone() {
    let storage = Fake::start(|seen| match seen.method.as_str() {
        "HEAD" => with(403, &[("content-type", "application/xml")], ""),
        _ => manifest(BODY),
    })
    .await;
    let to = format!("http://{}/signed?for=get", storage.address);
    let fake = Fake::start(move |_| with(307, &[("location", &to)], "")).await;
    let told = fake.registries().manifest_info(&name("app"), &tag("1")).await.unwrap();
    assert_eq!(told.bytes.as_deref(), Some(BODY.as_bytes()));
}

#[tokio::test]
async fn who_may_not_have_it_is_told_so_by_a_get_as_well() {
    let fake = Fake::start(|_| status(403)).await;
    let error = fake.registries().manifest_info(&name("app"), &tag("1")).await.unwrap_err();
    assert!(matches!(error, UpstreamError::Denied(_)), "{error:?}");
    assert_eq!(fake.asked(), ["HEAD /v2/app/manifests/1", "GET /v2/app/manifests/1"]);
}

#[tokio::test]
async fn a_manifest_has_the_type_that_it_states() {
    let body = format!("{{\"schemaVersion\":2,\"mediaType\":\"{MANIFEST}\"}}");
    let sent = body.clone();
    let fake = Fake::start(move |seen| {
        let kind = match seen.path.rsplit('/').next().unwrap() {
            "text" => "text/plain; charset=utf-8",
            "bytes" => "application/octet-stream",
            "docker" => "application/vnd.docker.distribution.manifest.v2+json",
            _ => "application/json",
        };
        with(200, &[("content-type", kind)], sent.clone())
    })
    .await;
    for of in ["text", "bytes", "docker", "json"] {
        let fetched = fake.registries().manifest(&name("app"), &tag(of)).await.unwrap();
        assert_eq!((fetched.media_type.as_str(), &fetched.bytes[..]), (MANIFEST, body.as_bytes()), "{of}");
    }
}
