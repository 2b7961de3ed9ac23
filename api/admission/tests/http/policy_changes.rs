//! A policy that is replaced while a review is under way.

use std::ops::Range;

use futures::future::BoxFuture;
use serde_json::json;
use tokio::sync::{Semaphore, mpsc};
use trow_api_oci::upstreams::{PullError, PulledBlob, PulledManifest, UpstreamList, Upstreams};
use trow_api_spec::UpstreamName;
use trow_raft_types::{Digest, Evidence, Reference};

use crate::reviews;
use crate::support::{BOUND, IMAGE, Registry};
use crate::webhook::{Webhook, allowing, set_policy};

/// Knows every manifest, but answers only when the test allows it.
struct Slow {
    asked: mpsc::UnboundedSender<()>,
    let_go: std::sync::Arc<Semaphore>,
}

impl Upstreams for Slow {
    fn requires_auth(&self, _: &UpstreamName) -> bool {
        false
    }

    fn manifest<'a>(
        &'a self,
        _: &'a UpstreamName,
        _: &'a Reference,
        _: bool,
    ) -> BoxFuture<'a, Result<PulledManifest, PullError>> {
        Box::pin(async move {
            self.asked.send(()).expect("the test lasts longer");
            self.let_go.acquire().await.expect("it is never closed").forget();
            let digest = Digest::sha256(b"any");
            Ok(PulledManifest {
                cooldown: None,
                digest,
                media_type: IMAGE.into(),
                size: 3,
                bytes: None,
                index: 0,
                stale: None,
            })
        })
    }

    fn blob_size<'a>(&'a self, _: &'a UpstreamName, _: &'a Digest) -> BoxFuture<'a, Result<u64, PullError>> {
        Box::pin(async move { Err(PullError::NotFound) })
    }

    fn blob<'a>(
        &'a self,
        _: &'a UpstreamName,
        _: &'a Digest,
        _: &'a (dyn Fn(u64) -> Option<Range<u64>> + Send + Sync),
    ) -> BoxFuture<'a, Result<PulledBlob, PullError>> {
        Box::pin(async move { Err(PullError::NotFound) })
    }

    fn tags<'a>(
        &'a self,
        _: &'a UpstreamName,
        _: Option<usize>,
        _: Option<&'a str>,
    ) -> BoxFuture<'a, Result<UpstreamList, PullError>> {
        Box::pin(async move { Err(PullError::NotFound) })
    }

    fn referrers<'a>(
        &'a self,
        _: &'a UpstreamName,
        _: &'a Digest,
        _: Option<&'a str>,
    ) -> BoxFuture<'a, Result<UpstreamList, PullError>> {
        Box::pin(async move { Err(PullError::NotFound) })
    }

    fn make_durable<'a>(
        &'a self,
        _: &'a UpstreamName,
        _: &'a Digest,
    ) -> BoxFuture<'a, Option<(u64, Vec<Evidence>)>> {
        Box::pin(async move { None })
    }
}

#[tokio::test]
async fn a_review_is_decided_by_the_policy_that_came_while_its_images_were_looked_up() {
    let registry = Registry::start().await;
    let (asked, mut looked_up) = mpsc::unbounded_channel();
    let let_go = std::sync::Arc::new(Semaphore::new(0));
    let slow = std::sync::Arc::new(Slow { asked, let_go: let_go.clone() });
    let webhook = Webhook::over(&registry, None, slow).await;
    let requiring = |image: &str| {
        json!({ "version": 1, "default": "deny", "allow": [{ "image": image, "require": ["exists"] }] })
            .to_string()
    };
    let review = reviews::of_image("quay.io/team/app:1");
    let old = requiring("quay.io/team/*");
    set_policy(&registry, &old).await;

    let others = allowing(&["ghcr.io/**"]);
    let replaced = async {
        looked_up.recv().await.unwrap();
        set_policy(&registry, &others).await;
        let_go.add_permits(1);
    };
    let judged = async { tokio::join!(webhook.validate(&review), replaced).0 };
    let message = tokio::time::timeout(BOUND, judged).await.unwrap().expect("let in by the policy before");
    assert!(message.contains("denied by default"), "{message}");

    // The new policy has the same rule, so the image is looked up again and allowed.
    set_policy(&registry, &old).await;
    let wider = requiring("quay.io/**");
    let replaced = async {
        looked_up.recv().await.unwrap();
        set_policy(&registry, &wider).await;
        // If the machine stood still it may be looked up more often.
        let_go.add_permits(100);
        looked_up.recv().await.unwrap();
    };
    let judged = async { tokio::join!(webhook.validate(&review), replaced).0 };
    assert_eq!(tokio::time::timeout(BOUND, judged).await.unwrap(), None);
}
