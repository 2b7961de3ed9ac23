//! The generated protobuf types: log entries, Raft traffic, control traffic between peers.
#![allow(missing_docs, clippy::all, reason = "generated code")]

/// Raft between members.
pub mod raft {
    tonic::include_proto!("trow.raft.v1");
}
/// Control between peers: hello, join, status.
pub mod control {
    tonic::include_proto!("trow.control.v1");
}
