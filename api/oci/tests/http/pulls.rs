//! Which requests count as pulls for retention.

use std::time::Duration;

use reqwest::Method;
use trow_raft_types::Digest;

use crate::retention::{digest, set_retention};
use crate::support::{Registry, TOKEN};

async fn until_recorded(registry: &Registry, manifest: &Digest) {
    let mut applied = registry.metadata.applied();
    let recorded = applied.wait_for(|_| registry.metadata.local().pulled(manifest).unwrap().is_some());
    tokio::time::timeout(Duration::from_secs(30), recorded).await.unwrap().unwrap();
}

#[tokio::test]
async fn listed_callers_and_requests_that_ask_for_it_are_not_counted() {
    let registry = Registry::start().await;
    let mut digests = Vec::new();
    for tag in ["first", "scanned", "listed", "last"] {
        digests.push(digest(&registry.push_image("app", tag, tag).await));
    }
    let get = |tag: &str| registry.request(Method::GET, &format!("/v2/app/manifests/{tag}"));
    set_retention(&registry, "ignorePullsBy: [adm*]").await;
    // The node loads the policy before it records pulls.
    get("first").send().await.unwrap();
    until_recorded(&registry, &digests[0]).await;
    for request in
        [get("scanned").bearer_auth(TOKEN), get("listed").header("trow-ignore-pull", "1"), get("last")]
    {
        assert_eq!(request.send().await.unwrap().status(), 200);
    }
    until_recorded(&registry, &digests[3]).await;
    assert!(digests[1..3].iter().all(|digest| registry.metadata.local().pulled(digest).unwrap().is_none()));
}
