//! The generated protobuf types: log entries, Raft traffic, control traffic between peers.
#![allow(missing_docs, clippy::all, reason = "generated code")]

/// Raft RPCs between members.
pub mod raft {
    tonic::include_proto!("trow.raft.v1");
}
/// Control RPCs between peers: hello, join and status.
pub mod control {
    tonic::include_proto!("trow.control.v1");
}
