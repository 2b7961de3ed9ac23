//! One of three nodes that take the steps of Trow's pushes and nothing else, to show what a machine allows of that design.
//!
//! ```text
//! bare <0, 1 or 2> <directory of all three> <first port>
//! ```
//!
//! A push has Trow's hashes, files, syncs and TLS between nodes, on plain threads. There are no elections, sessions, state,
//! rights, checksums or logging, and no fault is survived. Reads are answered so that `trow bench run` can check what it
//! pushed; they ask no quorum and check nothing, so only pushes compare with Trow's.
//! `docs/development/component-benchmarks.md` has the command.

mod blobs;
mod http;
mod log;
mod peers;

use std::net::{Ipv4Addr, TcpListener, TcpStream};
use std::path::PathBuf;
use std::thread;

use anyhow::{Context as _, Result, ensure};

use blobs::Blobs;
use log::Log;
use peers::Peers;

const NODES: usize = 3;

/// It lives as long as the process.
struct Node {
    peers: &'static Peers,
    blobs: &'static Blobs,
    log: &'static Log,
}

fn main() -> Result<()> {
    let mut arguments = std::env::args().skip(1);
    let mut next = || arguments.next().context("usage: bare <0, 1 or 2> <directory> <first port>");
    let (me, dir, first): (usize, PathBuf, u16) = (next()?.parse()?, next()?.into(), next()?.parse()?);
    ensure!(me < NODES && first < u16::MAX - 30, "the node must be 0, 1 or 2, and the port below 65505");
    let blobs = Blobs::open(&dir, me)?;
    let peers = Peers::open(&dir, me, first)?;
    let node = &*Box::leak(Box::new(Node { peers, blobs, log: Log::open(&dir, me, peers)? }));
    blobs.copy_to_third(peers);
    let listen = |port| TcpListener::bind((Ipv4Addr::LOCALHOST, port));
    let (for_clients, for_peers) = (listen(port(first, me))?, listen(port(first, me) + 1)?);
    spawn(move || accept(&for_peers, node, peers::serve));
    accept(&for_clients, node, http::serve)
}

/// Where a node listens for clients. The next port is for its peers.
fn port(first: u16, node: usize) -> u16 {
    first + 10 * node as u16
}

fn accept(
    listener: &TcpListener,
    node: &'static Node,
    serve: fn(&Node, TcpStream) -> Result<()>,
) -> Result<()> {
    for stream in listener.incoming() {
        let stream = stream?;
        stream.set_nodelay(true)?;
        spawn(move || serve(node, stream));
    }
    Ok(())
}

fn spawn(work: impl FnOnce() -> Result<()> + Send + 'static) {
    thread::spawn(move || work().inspect_err(|error| eprintln!("bare: {error:#}")));
}

/// No thread goes on after another has panicked with a lock.
fn lock<T>(mutex: &std::sync::Mutex<T>) -> std::sync::MutexGuard<'_, T> {
    mutex.lock().expect("another thread panicked")
}
