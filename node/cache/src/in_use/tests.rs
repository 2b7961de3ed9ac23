use std::collections::BTreeSet;

use trow_api_spec::{Prefixes, UpstreamImage};
use trow_blobs::ClusterState;
use trow_raft_types::Digest;

use super::*;

/// Records `images` as the complete list, each with the digests that its Pods report.
pub(crate) async fn set_in_use(state: &ClusterState, images: &[(&str, &[Digest])]) {
    let used = |(image, digests): &(&str, &[Digest])| {
        let UpstreamImage { name, reference } = image.parse().unwrap();
        let (platforms, digests) =
            (BTreeSet::from(["linux/amd64".to_owned()]), digests.iter().copied().collect());
        ((name, reference), NamedUse { platforms, digests, ..NamedUse::default() })
    };
    records::update(state, images.iter().map(used).collect()).await.unwrap();
}

#[test]
fn every_name_of_an_upstream_image_counts_and_no_name_of_a_pushed_one() {
    let prefixes = Prefixes::from([("hub".parse().unwrap(), "docker.io".parse().unwrap())]);
    let resolver = RepositoryResolver::new(&["trow.internal".to_owned()], &prefixes);
    let (nginx, digest) = (Some("docker.io/library/nginx 1"), Digest::sha256(b""));
    for (written, expected) in [
        ("nginx:1", nginx),
        ("index.docker.io/library/nginx:1", nginx),
        ("trow.internal/hub/nginx:1", nginx),
        ("trow.internal/f/docker.io/library/nginx:1", nginx),
        ("10.0.0.1:5000/hub/nginx:1", nginx),
        ("localhost:30500/f/docker.io/library/nginx:1", nginx),
        (&format!("quay.io/a/b:1@{digest}"), Some(&format!("quay.io/a/b {digest}"))),
        ("ghcr.io/f/app", Some("ghcr.io/f/app latest")),
        ("quay.io/hub/app:1", Some("quay.io/hub/app 1")),
        ("trow.internal/shop/web:1", None),
        ("10.0.0.1:5000/shop/web:1", None),
    ] {
        let image = upstream_image(&resolver, &["10.0.0.1:5000".to_owned()], written.parse().unwrap());
        assert_eq!(
            image.map(|(name, reference)| format!("{name} {reference}")).as_deref(),
            expected,
            "{written}"
        );
    }
}
