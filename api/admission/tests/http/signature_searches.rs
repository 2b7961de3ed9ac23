//! How many searches for signatures run at the same time when registries do not answer.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use trow_api_admission::signature::{Purpose, Verifier};
use trow_api_oci::upstreams::{PullError, PulledBlob, PulledManifest, UpstreamList, Upstreams};
use trow_api_policy::image_policy::Fact;
use trow_api_policy::signature::{PublicKey, Signer};
use trow_api_spec::{Repository, UpstreamName};
use trow_raft_types::{Digest, Evidence, Reference};

use crate::support::{BOUND, Registry};

/// Most open questions on a node, and most searches that run at the same time.
const OPEN: usize = 4096;
const AT_ONCE: usize = 32;

/// Upstreams that never answer.
#[derive(Default)]
struct Silent {
    waiting: AtomicUsize,
    most: AtomicUsize,
}

/// A request that waits for an answer.
struct Waits<'a>(&'a Silent);

impl Drop for Waits<'_> {
    fn drop(&mut self) {
        self.0.waiting.fetch_sub(1, Ordering::SeqCst);
    }
}

impl Upstreams for Silent {
    fn requires_auth(&self, _: &UpstreamName) -> bool {
        false
    }

    fn manifest<'a>(
        &'a self,
        _: &'a UpstreamName,
        _: &'a Reference,
        _: bool,
    ) -> BoxFuture<'a, Result<PulledManifest, PullError>> {
        Box::pin(async move { std::future::pending().await })
    }

    fn blob_size<'a>(&'a self, _: &'a UpstreamName, _: &'a Digest) -> BoxFuture<'a, Result<u64, PullError>> {
        Box::pin(async move { std::future::pending().await })
    }

    fn blob<'a>(
        &'a self,
        _: &'a UpstreamName,
        _: &'a Digest,
        _: &'a (dyn Fn(u64) -> Option<Range<u64>> + Send + Sync),
    ) -> BoxFuture<'a, Result<PulledBlob, PullError>> {
        Box::pin(async move { std::future::pending().await })
    }

    fn tags<'a>(
        &'a self,
        _: &'a UpstreamName,
        _: Option<usize>,
        _: Option<&'a str>,
    ) -> BoxFuture<'a, Result<UpstreamList, PullError>> {
        Box::pin(async move { std::future::pending().await })
    }

    /// Each search asks for this once.
    fn referrers<'a>(
        &'a self,
        _: &'a UpstreamName,
        _: &'a Digest,
        _: Option<&'a str>,
    ) -> BoxFuture<'a, Result<UpstreamList, PullError>> {
        Box::pin(async move {
            let waiting = self.waiting.fetch_add(1, Ordering::SeqCst) + 1;
            self.most.fetch_max(waiting, Ordering::SeqCst);
            let _waits = Waits(self);
            std::future::pending().await
        })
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
async fn a_registry_that_does_not_answer_takes_only_so_many_looks() {
    let registry = Registry::start().await;
    let silent = Arc::new(Silent::default());
    let verifier =
        Verifier::new(registry.metadata.clone(), registry.blobs.clone(), silent.clone(), Default::default());
    let key = Signer::Key(
        PublicKey::from_pem(include_str!("../../../policy/src/signature/fixtures/keys/ed25519.pem")).unwrap(),
    );
    let name = UpstreamName::new("slow.test".parse().unwrap(), &"app".parse().unwrap()).unwrap();
    let at = Repository::Upstream(name);
    let keys = [("release", &key)];
    // Nothing else runs on this thread until it waits. The request is dropped at once, and its question stays open.
    for n in 0..OPEN {
        let image = Digest::sha256(&n.to_be_bytes());
        let answer = verifier.signed_by(Purpose::Run, &at, &image, 1, &keys).now_or_never();
        assert_eq!(answer, None, "{n} is open");
    }
    let another = verifier.signed_by(Purpose::Run, &at, &Digest::sha256(b"another"), 1, &keys).now_or_never();
    match another {
        Some(Fact::Unknown(why)) => {
            assert!(why.contains("too many concurrent signature lookups; try again"), "{why}")
        }
        other => panic!("{other:?}"),
    }
    // A question that is open already is not asked again.
    assert_eq!(
        verifier
            .signed_by(Purpose::Run, &at, &Digest::sha256(&0usize.to_be_bytes()), 1, &keys)
            .now_or_never(),
        None
    );

    let begun = async {
        while silent.waiting.load(Ordering::SeqCst) < AT_ONCE {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    tokio::time::timeout(BOUND, begun).await.expect("looks are begun");
    // By now every other search would have begun if it could.
    for _ in 0..10 {
        tokio::task::yield_now().await;
    }
    assert_eq!(silent.most.load(Ordering::SeqCst), AT_ONCE);
}
