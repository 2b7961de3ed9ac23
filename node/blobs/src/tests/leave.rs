//! Uploads whose home is told to end.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures::FutureExt as _;
use futures::future::BoxFuture;
use trow_api_oci::Blobs as _;
use trow_raft_consensus::ProposeError;
use trow_raft_consensus::Unconfirmed;
use trow_raft_state::StateError;
use trow_raft_state::View;
use trow_raft_types::{Applied, Command, Digest, MemberState, NodeId, Outcome, Rejection};

use super::super::ClusterState;
use super::uploads::gated;
use crate::MetadataSource;
use crate::testing::harness::Ledger;
use crate::testing::harness::*;
use crate::uploads::replica::client;
use crate::uploads::request::UploadRef;

const MIB: usize = 1 << 20;
const LIMIT: Duration = Duration::from_secs(10);

#[tokio::test(flavor = "multi_thread")]
async fn a_home_that_leaves_hands_its_upload_on() {
    let nodes = Nodes::new(3).await;
    let bytes = content(40, 2 * MIB);
    let digest = Digest::sha256(&bytes);
    let (head, tail) = (bytes.slice(..MIB), bytes.slice(MIB..));
    let token = nodes.blobs(1).start(&repo(), None).await.unwrap();
    let (token, _) = nodes.blobs(1).append(&repo(), &token, None, body(&head)).await.unwrap();
    let mirror = nodes.where_is(&token)[1];
    soon(nodes.blobs(1).hand_off_uploads(LIMIT)).await;
    // Through the very node that leaves: it still answers, and asks the mirror.
    let (token, length) = soon(nodes.blobs(1).append(&repo(), &token, None, body(&tail))).await.unwrap();
    assert_eq!((length, nodes.where_is(&token)[0]), (bytes.len() as u64, mirror));
    nodes.net.down(1);
    soon(nodes.blobs(mirror).finish(&repo(), &token, &digest, None, empty(), "test")).await.unwrap();
    assert!(nodes.is_linked(&digest));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_mirror_that_forgot_the_upload_has_every_byte_before_its_home_leaves() {
    let nodes = Nodes::new(3).await;
    let bytes = content(41, MIB);
    let digest = Digest::sha256(&bytes);
    let token = nodes.blobs(1).start(&repo(), None).await.unwrap();
    let (token, _) = nodes.blobs(1).append(&repo(), &token, None, body(&bytes)).await.unwrap();
    let mirror = nodes.where_is(&token)[1];
    // As a restart would have it.
    let issuer = &nodes.blobs(1).inner.uploads.issuer;
    let ticket = issuer.read_token(&repo(), &token).unwrap();
    let ticket = issuer.seal(&repo(), &ticket);
    let upload = UploadRef { repo: &repo(), ticket: &ticket };
    client::discard(&nodes.blobs(1).inner.local.peers, NodeId(mirror), upload).await.unwrap();
    soon(nodes.blobs(1).hand_off_uploads(LIMIT)).await;
    nodes.net.down(1);
    soon(nodes.blobs(5 - mirror).finish(&repo(), &token, &digest, None, empty(), "test")).await.unwrap();
    assert!(nodes.is_linked(&digest));
}

#[tokio::test(flavor = "multi_thread")]
async fn an_upload_whose_mirror_is_gone_is_served_to_the_end_by_a_home_that_leaves() {
    let nodes = Nodes::new(3).await;
    let bytes = content(42, MIB);
    let digest = Digest::sha256(&bytes);
    let token = nodes.blobs(1).start(&repo(), None).await.unwrap();
    let (token, _) = nodes.blobs(1).append(&repo(), &token, None, body(&bytes)).await.unwrap();
    let mirror = nodes.where_is(&token)[1];
    nodes.net.down(mirror);
    soon(nodes.blobs(1).hand_off_uploads(LIMIT)).await;
    soon(nodes.blobs(1).finish(&repo(), &token, &digest, None, empty(), "test")).await.unwrap();
    assert!(nodes.is_linked(&digest));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_body_in_progress_is_taken_to_its_end_before_the_upload_is_handed_on() {
    let nodes = Nodes::new(3).await;
    let bytes = content(43, 2 * MIB);
    let digest = Digest::sha256(&bytes);
    let token = nodes.blobs(1).start(&repo(), None).await.unwrap();
    let (open, gate) = tokio::sync::oneshot::channel();
    let (blobs, chunk) = (nodes.blobs(1).clone(), gated(&bytes, MIB, gate));
    let patch = tokio::spawn(async move { blobs.append(&repo(), &token, None, chunk).await });
    let staged = async {
        while nodes.blobs(1).stats().bytes < MIB as u64 {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    soon(staged).await;
    let blobs = nodes.blobs(1).clone();
    let leave = tokio::spawn(async move { blobs.hand_off_uploads(LIMIT).await });
    // Longer than a request waits before it breaks into another one's body.
    tokio::time::sleep(Duration::from_millis(2500)).await;
    assert!(!patch.is_finished() && !leave.is_finished());
    open.send(()).unwrap();
    let (token, length) = soon(patch).await.unwrap().unwrap();
    assert_eq!(length, bytes.len() as u64);
    soon(leave).await.unwrap();
    nodes.net.down(1);
    soon(nodes.blobs(2).finish(&repo(), &token, &digest, None, empty(), "test")).await.unwrap();
    assert!(nodes.is_linked(&digest));
}

#[tokio::test(flavor = "multi_thread")]
async fn nothing_begins_at_a_node_that_leaves_unless_it_is_alone() {
    let nodes = Nodes::new(3).await;
    soon(nodes.blobs(1).hand_off_uploads(LIMIT)).await;
    let token = soon(nodes.blobs(1).start(&repo(), None)).await.unwrap();
    assert_ne!(nodes.where_is(&token)[0], 1);
    nodes.net.down(2);
    nodes.net.down(3);
    assert!(soon(nodes.blobs(1).start(&repo(), None)).await.is_err(), "no quorum without the others");

    let alone = Nodes::new(1).await;
    let bytes = content(44, MIB);
    let token = alone.blobs(1).start(&repo(), None).await.unwrap();
    soon(alone.blobs(1).hand_off_uploads(LIMIT)).await;
    let (token, _) = alone.blobs(1).append(&repo(), &token, None, body(&bytes)).await.unwrap();
    let digest = Digest::sha256(&bytes);
    alone.blobs(1).finish(&repo(), &token, &digest, None, empty(), "test").await.unwrap();
    let digest = alone.push(1, &content(45, 100)).await.unwrap();
    assert!(alone.is_linked(&digest));
}

#[tokio::test(flavor = "multi_thread")]
async fn an_upload_ends_on_members_that_stay_and_none_begins_on_those_that_leave() {
    let nodes = Nodes::new(4).await;
    let bytes = content(46, 2 * MIB);
    let digest = Digest::sha256(&bytes);
    let token = nodes.blobs(1).start(&repo(), None).await.unwrap();
    let (token, _) = nodes.blobs(1).append(&repo(), &token, None, body(&bytes.slice(..MIB))).await.unwrap();
    let leaving = nodes.where_is(&token);
    assert_eq!(leaving.len(), 2);
    for node in &leaving {
        let drain = Command::SetMemberState { node: id(*node), state: MemberState::Draining };
        assert_eq!(nodes.ledger.propose(drain).outcome, Outcome::Done);
    }
    // Its home takes the rest and has others follow, who could go on without it from now on.
    let (token, _) = nodes.blobs(1).append(&repo(), &token, None, body(&bytes.slice(MIB..))).await.unwrap();
    assert!(nodes.where_is(&token)[1..].iter().all(|mirror| !leaving.contains(mirror)));
    soon(nodes.blobs(1).finish(&repo(), &token, &digest, None, empty(), "test")).await.unwrap();
    leaving.iter().for_each(|node| nodes.net.down(*node));
    assert!(nodes.is_linked(&digest));
    let stay = nodes.holders(&digest).into_iter().filter(|node| !leaving.contains(node)).count();
    assert_eq!(stay, 2);

    nodes.net.up(1);
    let token = soon(nodes.blobs(1).start(&repo(), None)).await.unwrap();
    assert!(nodes.where_is(&token).iter().all(|node| !leaving.contains(node)));
}

#[tokio::test(flavor = "multi_thread")]
async fn holders_that_the_state_wanted_before_members_left_are_not_waited_for() {
    let nodes = Nodes::new(3).await;
    let source =
        Arc::new(DrainsAtFirstProposal { ledger: nodes.ledger.clone(), is_first: AtomicBool::new(true) });
    let blobs = nodes.stranger_with(9, ClusterState { source, ..agreed_state(&nodes.ledger) });
    let bytes = content(47, 1000);
    let digest = Digest::sha256(&bytes);
    let token = blobs.start(&repo(), None).await.unwrap();
    soon(blobs.finish(&repo(), &token, &digest, None, body(&bytes), "test")).await.unwrap();
    assert!(nodes.is_linked(&digest) && nodes.store(1).size_of(&digest).is_some());
}

/// Rejects the first proposal as stale, and starts to drain two members at the same moment.
struct DrainsAtFirstProposal {
    ledger: Arc<Ledger>,
    is_first: AtomicBool,
}

impl MetadataSource for DrainsAtFirstProposal {
    fn view(&self) -> Result<View, StateError> {
        Ok(self.ledger.view())
    }

    fn confirmed(&self) -> BoxFuture<'static, Result<View, Unconfirmed>> {
        self.ledger.confirmed()
    }

    fn propose(&self, _: &str, command: Command) -> BoxFuture<'static, Result<Applied, ProposeError>> {
        if !self.is_first.swap(false, Ordering::Relaxed) {
            return std::future::ready(Ok(self.ledger.propose(command))).boxed();
        }
        let drain =
            |node| self.ledger.propose(Command::SetMemberState { node, state: MemberState::Draining });
        let index = [id(2), id(3)].map(drain)[0].index;
        let outcome = Outcome::Rejected(Rejection::StaleEvidence { needed: 2 });
        std::future::ready(Ok(Applied { index, outcome })).boxed()
    }
}
