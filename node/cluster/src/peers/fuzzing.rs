//! Fuzz targets for handshakes and control messages, used by [`crate::fuzzing`].

use std::sync::OnceLock;

use prost::Message as _;
use trow_raft_consensus::proto::control as pb;
use trow_raft_types::{ClusterId, NodeId};

use super::handshake::{Handshake, HandshakeError, Session};
use super::wire;
use crate::directory::{self, ClusterDir};

const DIALLER: NodeId = NodeId(1);
const OURS: ClusterId = ClusterId(7);

fn session() -> Session<'static> {
    static DIR: OnceLock<ClusterDir> = OnceLock::new();
    let cluster_dir = DIR.get_or_init(|| {
        let temp = tempfile::tempdir().expect("a directory");
        directory::create(&temp.path().join("cluster")).expect("a cluster directory")
    });
    Session { cluster_dir, dialler: DIALLER, listener: NodeId(2), exported: [7; 32] }
}

/// Fuzzes the dialler's handshake line. `PROOF` in the input is replaced with a valid proof.
pub(crate) fn greeting(bytes: &[u8]) -> bool {
    let Ok(line) = std::str::from_utf8(bytes) else { return false };
    let session = session();
    let cluster = line.split(' ').nth(2).unwrap_or_default();
    let proven = line.replace("PROOF", &session.proof("dialler", cluster));
    let result = session.verify_request(&proven, Some(OURS));
    if !line.contains("PROOF") {
        assert!(result.is_err(), "{line:?} is taken without a proof");
    }
    match result {
        Ok(Handshake { kind, cluster }) => {
            assert!(cluster.is_none_or(|cluster| cluster == OURS));
            let named = cluster.map_or_else(|| "-".to_owned(), |cluster| cluster.to_string());
            assert_eq!(line, format!("trow/1 {} {named} PROOF", kind.as_str()));
            // The proof is invalid for a listener with another ID.
            let elsewhere = Session { listener: NodeId(3), ..session };
            assert!(matches!(elsewhere.verify_request(&proven, None), Err(HandshakeError::SecretMismatch)));
            true
        }
        Err(HandshakeError::OtherCluster { theirs, ours }) => {
            assert!(theirs != ours && ours == OURS);
            false
        }
        Err(_) => false,
    }
}

/// Checks that a decoded control message survives a round trip.
pub(crate) fn control(bytes: &[u8]) -> bool {
    let mut read = false;
    if let Ok(node) = pb::Node::decode(bytes) {
        let member = wire::decode_node(node);
        assert!(member.weight > 0);
        assert_eq!(wire::decode_node(wire::encode_node(&member)), member);
        read = true;
    }
    if let Ok(reply) = pb::HelloReply::decode(bytes) {
        let claimed = reply.node.as_ref().map(|node| NodeId(node.id));
        assert!(wire::decode_hello(reply.clone(), NodeId(claimed.map_or(0, |id| !id.0))).is_none());
        if let Some(answer) = claimed.and_then(|id| wire::decode_hello(reply, id)) {
            let again = pb::HelloReply {
                node: Some(wire::encode_node(&answer.node)),
                bootstrap: Some(wire::encode_bootstrap(&answer.bootstrap)),
                cluster: answer.cluster.map(|cluster| cluster.0),
                removed: answer.removed,
                members: answer.members.iter().map(wire::encode_node).collect(),
                origin: None,
            };
            assert_eq!(wire::decode_hello(again, answer.node.id).as_ref(), Some(&answer));
            read = true;
        }
    }
    if let Ok(reply) = pb::StatusReply::decode(bytes) {
        let status = wire::decode_status(reply);
        let again = wire::encode_status(status.clone(), false).encode_to_vec();
        let again = pb::StatusReply::decode(again.as_slice()).expect("our own message");
        assert_eq!(wire::decode_status(again), status);
        read = true;
    }
    read
}
