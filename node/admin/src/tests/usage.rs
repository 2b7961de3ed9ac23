//! How fast the cluster grows.

use trow_raft_types::{Command, Digest, Evidence, Generation};

use super::{ME, Node};
use crate::usage::daily_growth;

const DAY: u64 = 24 * 3_600_000;

#[tokio::test]
async fn growth_counts_each_blob_once_and_only_if_it_is_new() {
    let node = Node::start().await;
    let digest = |size: u64| Digest::sha256(&size.to_be_bytes());
    let push = |repo: &str, size| Command::CommitBlob {
        repo: repo.parse().unwrap(),
        digest: digest(size),
        size,
        evidence: vec![Evidence { node: ME, generation: Generation(1) }],
    };
    node.done(push("old", 90_000)).await;
    assert_eq!(daily_growth(&node.metadata.local()).unwrap(), None);
    node.done(Command::Tick { elapsed: 31 * DAY }).await;
    for (repo, size) in [("a", 90_000), ("a", 3000), ("b", 3000), ("b", 600)] {
        node.done(push(repo, size)).await;
    }
    assert_eq!(daily_growth(&node.metadata.local()).unwrap(), Some(3600 / 30));
}
