//! The `Location` headers that Ollama's client needs.

use reqwest::Method;

use crate::support::{Registry, header};

const AGENT: &str = "ollama/0.24.0 (amd64 linux) Go/go1.26.0";

#[tokio::test]
async fn only_ollama_gets_a_location_with_a_blob() {
    let registry = Registry::start().await;
    let path = format!("/v2/ai/model/blobs/{}", registry.push_blob("ai/model", b"weights").await);
    let response = registry.request(Method::GET, &path).header("user-agent", AGENT).send().await.unwrap();
    assert_eq!(header(&response, "location"), path);
    assert!(!registry.get(&path).await.headers().contains_key("location"));
}

#[tokio::test]
async fn ollama_gets_absolute_upload_locations_unless_a_proxy_hides_the_scheme() {
    let registry = Registry::start().await;
    let start = || registry.request(Method::POST, "/v2/ai/model/blobs/uploads/").header("user-agent", AGENT);
    let (started, prefix) = (start().send().await.unwrap(), registry.url("/v2/ai/model/blobs/uploads/"));
    let patch = registry.anywhere(Method::PATCH, header(&started, "location")).header("user-agent", AGENT);
    let patched = patch.body("weights").send().await.unwrap();
    assert!([started, patched].iter().all(|response| header(response, "location").starts_with(&prefix)));
    let proxied = start().header("x-forwarded-proto", "https").send().await.unwrap();
    assert!(header(&proxied, "location").starts_with("/v2/"));
}
