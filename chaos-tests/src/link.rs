//! A TCP proxy for one listener. It counts the bytes sent to the listener, and can delay them or stall after a limit.
//!
//! Stalled bytes are buffered, and never lost or changed. It can also block the connections that carry a large packet.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use anyhow::Result;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::task::{JoinHandle, JoinSet};

use crate::process::Node;

/// A running TCP proxy. It stops on drop.
#[derive(Debug)]
pub struct Link {
    /// The address that it listens on, `host:port`.
    pub address: String,
    flow: Arc<Flow>,
    most: watch::Sender<u64>,
    serving: JoinHandle<()>,
}

/// The state shared by all connections of a link.
#[derive(Debug, Default)]
struct Flow {
    passed: AtomicU64,
    hindered: AtomicU64,
    delay_ms: AtomicU64,
    /// The largest chunk that passes, or 0 for no limit.
    mtu: AtomicUsize,
}

impl Flow {
    /// Never returns if the chunk exceeds the MTU.
    async fn check_size(&self, chunk: usize) {
        if (1..chunk).contains(&self.mtu.load(Ordering::SeqCst)) {
            std::future::pending::<()>().await;
        }
    }
}

impl Link {
    /// Starts a link to `target`, `host:port`, which does not need to be listening yet.
    pub async fn to(target: &str) -> Result<Self> {
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        let address = listener.local_addr()?.to_string();
        let (flow, most) = (Arc::new(Flow::default()), watch::Sender::new(u64::MAX));
        let (target, shared, limit) = (target.to_owned(), Arc::clone(&flow), most.subscribe());
        let serving = tokio::spawn(async move {
            let mut connections = JoinSet::new();
            while let Ok((stream, _)) = listener.accept().await {
                let (target, flow, limit) = (target.clone(), Arc::clone(&shared), limit.clone());
                connections.spawn(async move {
                    // If this fails, the client sees its connection closed immediately.
                    let Ok(there) = TcpStream::connect(&target).await else { return };
                    let _ = (stream.set_nodelay(true), there.set_nodelay(true));
                    let (mut from, mut to) = stream.into_split();
                    let (mut back, mut forth) = there.into_split();
                    let forward = pass(&mut from, &mut forth, &flow, limit);
                    tokio::select! {
                        () = forward => {}
                        () = pass_back(&mut back, &mut to, &flow) => {}
                    }
                });
            }
        });
        Ok(Link { address, flow, most, serving })
    }

    /// Returns the total number of bytes forwarded to the target.
    pub fn passed(&self) -> u64 {
        self.flow.passed.load(Ordering::SeqCst)
    }

    /// Returns how often a chunk was stalled or delayed.
    pub fn stalls(&self) -> u64 {
        self.flow.hindered.load(Ordering::SeqCst)
    }

    /// Delays each chunk to the target by `delay`. A chunk is at most 16 KiB.
    pub fn delay(&self, delay: Duration) {
        self.flow.delay_ms.store(delay.as_millis() as u64, Ordering::SeqCst);
    }

    /// Stalls the link once it has forwarded `bytes` in total.
    pub fn hold_at(&self, bytes: u64) {
        self.most.send_replace(bytes);
    }

    /// Blocks a connection for good once it carries a chunk of more than `bytes`, in either direction.
    pub fn limit_packets(&self, bytes: usize) {
        self.flow.mtu.store(bytes, Ordering::SeqCst);
    }

    /// Resumes a stalled link.
    pub fn release(&self) {
        self.most.send_replace(u64::MAX);
    }
}

impl Node {
    /// Routes this node's connections to each other node through a link, from its next start. `nodes` has the name and
    /// the peer address of every node. Returns the links by index.
    pub async fn link_to_peers(&mut self, nodes: &[(String, String)]) -> Result<BTreeMap<usize, Link>> {
        let (mut dial, mut links) = (Vec::new(), BTreeMap::new());
        for (index, (name, peer)) in nodes.iter().enumerate().filter(|(_, (name, _))| *name != self.name) {
            let link = Link::to(peer).await?;
            dial.push(format!("{name} = {:?}", link.address));
            // `cluster.dial` does not apply to join addresses, which would bypass a cut.
            for address in self.command.iter_mut().filter(|word| *word == peer) {
                address.clone_from(&link.address);
            }
            links.insert(index, link);
        }
        self.env.push(("TROW_CLUSTER_DIAL".to_owned(), format!("{{ {} }}", dial.join(", "))));
        Ok(links)
    }
}

async fn pass(
    from: &mut OwnedReadHalf,
    to: &mut OwnedWriteHalf,
    flow: &Flow,
    mut most: watch::Receiver<u64>,
) {
    let mut buffer = vec![0; 16 << 10];
    let is_open = |most: &u64| *most > flow.passed.load(Ordering::SeqCst);
    loop {
        let read = from.read(&mut buffer).await.unwrap_or(0);
        flow.check_size(read).await;
        let delay = Duration::from_millis(flow.delay_ms.load(Ordering::SeqCst));
        if read > 0 && !(delay.is_zero() && is_open(&most.borrow())) {
            flow.hindered.fetch_add(1, Ordering::SeqCst);
            tokio::time::sleep(delay).await;
        }
        // EOF is stalled too. If the link was dropped, nothing more is forwarded.
        if most.wait_for(is_open).await.is_err() || read == 0 || to.write_all(&buffer[..read]).await.is_err()
        {
            return;
        }
        flow.passed.fetch_add(read as u64, Ordering::SeqCst);
    }
}

async fn pass_back(from: &mut OwnedReadHalf, to: &mut OwnedWriteHalf, flow: &Flow) {
    let mut buffer = vec![0; 16 << 10];
    while let Ok(read @ 1..) = from.read(&mut buffer).await {
        flow.check_size(read).await;
        if to.write_all(&buffer[..read]).await.is_err() {
            return;
        }
    }
}

impl Drop for Link {
    fn drop(&mut self) {
        self.serving.abort();
    }
}
