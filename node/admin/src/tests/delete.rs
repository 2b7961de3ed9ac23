//! Deleting a whole repository.

use trow_api_spec::manifest::parse::parse;
use trow_raft_types::limits::STEP;

use super::*;

#[tokio::test]
async fn a_repository_is_deleted_from_its_last_digest_so_that_no_step_scans_deleted_rows() {
    let (node, mut digests) = (Node::start().await, Vec::new());
    for number in 0..=STEP {
        let text = format!(r#"{{"schemaVersion":2,"manifests":[],"annotations":{{"n":"{number}"}}}}"#);
        let digest = Digest::sha256(text.as_bytes());
        let manifest =
            parse(digest, Some("application/vnd.oci.image.index.v1+json"), text.into()).unwrap().manifest;
        node.done(Command::PutManifest {
            repo: "app".parse().unwrap(),
            manifest,
            tags: Vec::new(),
            condition: None,
            sparse: false,
        })
        .await;
        digests.push(digest.to_string());
    }
    digests.sort();
    let deleted = node.ask("DELETE", "images?image=app").await.body;
    assert_eq!(deleted["manifests"].as_array().unwrap()[..STEP], digests[1..]);
}
