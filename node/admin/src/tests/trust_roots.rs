//! Refreshes from a TUF repository on loopback, and the warnings about trust roots.

use std::sync::Arc;
use std::time::Duration;

use http::{StatusCode, Uri};
use parking_lot::Mutex;
use trow_api_admin::warnings::WarningSource as _;
use trow_api_oci::records::Record as _;
use trow_api_oci::trust_roots::{self, StoredRoot};
use trow_api_policy::signature::sigstore::{BUILT_IN, Keyless, TrustRoot};
use trow_cache::upstream::{HostSettings, Registries, UpstreamSettings};
use trow_raft_types::{Command, Digest, RecordChange, RecordClass, RecordKind, RecordName, clock};

use super::sigstore::{SIGNATURE, Signing, Sigstore, TufRepository, statement};
use super::{BOUND, Node};
use crate::trust_roots::TrustRoots;

type Files = Arc<Mutex<Vec<(String, String)>>>;

/// Starts a node whose policy uses the root `sigstore`, and which trusts `tuf` to publish that root.
async fn start(tuf: &TufRepository, interval: Duration) -> (Node, TrustRoots, Files) {
    let (node, files) = (Node::start().await, Files::default());
    let served = files.clone();
    let serve = async move |uri: Uri| {
        let files = served.lock();
        files
            .iter()
            .find(|(path, _)| uri.path()[1..] == *path)
            .map(|(_, file)| file.clone())
            .ok_or(StatusCode::NOT_FOUND)
    };
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let endpoint = format!("http://{}", listener.local_addr().unwrap()).parse().ok();
    tokio::spawn(async move { axum::serve(listener, axum::Router::new().fallback(serve)).await });
    let host = HostSettings { endpoint, insecure: true, allow_private: true, ..HostSettings::default() };
    let hosts = BUILT_IN.iter().map(|root| (root.tuf_host.parse().unwrap(), host.clone())).collect();
    let registries = Registries::new(UpstreamSettings { hosts, ..UpstreamSettings::default() });

    let kind = RecordKind { name: RecordName::TrustRootTuf, class: RecordClass::BackedUp, limit: 8 };
    change(
        &node,
        kind.change("sigstore", 0, Some(serde_json::json!({ "root": tuf.root() }).to_string().into())),
    )
    .await;
    let policy = "version: 1\nidentities:\n  a: {issuer: i, subject: a@example.com}\n  b: {issuer: i, subject: b@example.com, trustRoot: own}";
    node.done(Command::SetPolicy { base: None, document: policy.into() }).await;
    let roots = TrustRoots::new(node.metadata.clone(), registries, interval);
    (node, roots, files)
}

async fn change(node: &Node, change: RecordChange) {
    node.done(Command::ChangeRecords { changes: vec![change], audit: None }).await;
}

fn current(node: &Node) -> String {
    trust_roots::find(&node.metadata.local(), "sigstore").unwrap().unwrap().into_owned()
}

#[tokio::test]
async fn the_leader_refreshes_a_root_in_use_so_that_a_rotated_log_becomes_usable() {
    let (tuf, mut sigstore, image) = (TufRepository::default(), Sigstore::default(), Digest::sha256(b""));
    let (node, roots, files) = start(&tuf, Duration::from_millis(1)).await;
    tokio::spawn(roots.run());
    for version in [1, 2] {
        sigstore.rotate_log();
        let bundle = sigstore.bundle(&Signing::default(), &statement(&image, SIGNATURE)).to_string();
        let keyless = Keyless::from_bundle(bundle.as_bytes(), &image).unwrap();
        let is_valid = |_: &u64| keyless.verify(&TrustRoot::parse(&current(&node)).unwrap()).is_ok();
        assert!(!is_valid(&0));
        *files.lock() = tuf.publish(&sigstore.root().to_string(), version, 1);
        tokio::time::timeout(BOUND, node.metadata.applied().wait_for(is_valid))
            .await
            .unwrap()
            .map(drop)
            .unwrap();
    }
}

#[tokio::test]
async fn a_bad_update_or_an_import_leaves_the_stored_root_unchanged() {
    let (tuf, [good, other]) =
        (TufRepository::default(), [(); 2].map(|()| Sigstore::default().root().to_string()));
    let (node, roots, files) = start(&tuf, Duration::ZERO).await;
    let refresh = async |published| {
        *files.lock() = published;
        roots.refresh(&BUILT_IN[0], "test", Duration::ZERO).await.ok()
    };
    assert_eq!(refresh(tuf.publish(&good, 5, 1)).await, Some(Some(true)));
    assert_eq!(refresh(tuf.publish(&good, 6, 1)).await, Some(Some(false)));
    for bad in [
        tuf.publish(&other, 7, -1),
        tuf.publish(&other, 5, 1),
        TufRepository::default().publish(&other, 7, 1),
    ] {
        assert_eq!((refresh(bad).await, current(&node)), (None, good.clone()));
    }
    let stored = StoredRoot::get(&node.metadata.local(), "sigstore").unwrap().unwrap();
    change(&node, StoredRoot { is_imported: true, ..stored.value }.put("sigstore", stored.revision)).await;
    assert_eq!((refresh(tuf.publish(&other, 8, 1)).await, current(&node)), (Some(None), good));
}

#[tokio::test]
async fn a_root_in_use_causes_a_warning_if_it_is_missing_or_90_days_old() {
    let (node, roots, _) = start(&TufRepository::default(), Duration::ZERO).await;
    let status = serde_json::from_value(node.ask("GET", "status").await.body).unwrap();
    let store = async |name, days: u64| {
        let root = StoredRoot { at: clock::now() - days * 86_400_000, ..StoredRoot::default() };
        change(&node, root.put(name, 0)).await;
        let warnings = roots.warnings(&node.metadata.local(), &status).unwrap();
        warnings.iter().map(|warning| serde_json::to_string(warning).unwrap()).collect::<Vec<_>>()
    };
    assert!(matches!(&store("sigstore", 89).await[..], [only] if only.contains("trust_root_missing")));
    assert!(matches!(&store("own", 91).await[..], [only] if only.contains("trust root own is 91 days old")));
    assert_eq!(store("unused", 91).await.len(), 1);
}
