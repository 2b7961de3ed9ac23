//! Direct connections, which carry latency-critical Raft calls without gRPC.
//!
//! A direct connection starts as a Raft connection. The dialler then sends [`PREFACE`] instead of the HTTP/2
//! preface, and the listener echoes it. An earlier version does not, and receives all calls over gRPC. Calls
//! are then made one at a time: a `DirectCall` followed by a `DirectReply`, each with a 4-byte length prefix.
//!
//! The calling and the serving task use the socket themselves, whereas a gRPC call passes through half a dozen
//! tasks. `pool` is the client side and `server` the server side.

mod pool;
mod server;

use std::io;

use bytes::{BufMut as _, BytesMut};
use prost::Message;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use trow_raft_types::limits::RPC_MAX;

pub(super) use pool::Pools;
pub(super) use server::{is_direct, serve};

/// The preface of a direct connection. Its first byte differs from that of the HTTP/2 preface.
pub(super) const PREFACE: &[u8; 8] = b"direct/1";

async fn write_and_flush(stream: &mut (impl AsyncWrite + Unpin), bytes: &[u8]) -> io::Result<()> {
    stream.write_all(bytes).await?;
    stream.flush().await
}

async fn expect_preface(stream: &mut (impl AsyncRead + Unpin)) -> io::Result<()> {
    let mut said = [0; PREFACE.len()];
    stream.read_exact(&mut said).await?;
    if said == *PREFACE {
        Ok(())
    } else {
        Err(io::Error::other("the peer does not support direct connections"))
    }
}

async fn send(stream: &mut (impl AsyncWrite + Unpin), message: impl Message) -> io::Result<()> {
    let length = check_length(message.encoded_len())?;
    let mut frame = Vec::with_capacity(size_of::<u32>() + length);
    frame.put_u32(length as u32);
    message.encode(&mut frame)?;
    write_and_flush(stream, &frame).await
}

async fn receive<M: Message + Default>(stream: &mut (impl AsyncRead + Unpin)) -> io::Result<M> {
    let mut bytes = BytesMut::zeroed(check_length(stream.read_u32().await? as usize)?);
    stream.read_exact(&mut bytes).await?;
    Ok(M::decode(bytes.freeze())?)
}

fn check_length(length: usize) -> io::Result<usize> {
    if length > RPC_MAX {
        return Err(io::Error::other(format!("a message of {length} bytes exceeds the limit of {RPC_MAX}")));
    }
    Ok(length)
}
