//! A TCP proxy for one listener. It counts the bytes sent to the listener, and can delay them or stall after a limit.
//!
//! Stalled bytes are buffered, and never lost or changed.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use anyhow::Result;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::task::{JoinHandle, JoinSet};

/// A running link; it ends when it is dropped.
#[derive(Debug)]
pub struct Link {
    /// Where it is dialled, `host:port`.
    pub address: String,
    flow: Arc<Flow>,
    most: watch::Sender<u64>,
    serving: JoinHandle<()>,
}

/// What all connections of a link share.
#[derive(Debug, Default)]
struct Flow {
    passed: AtomicU64,
    hindered: AtomicU64,
    delay_ms: AtomicU64,
}

impl Link {
    /// A link to `target`, `host:port`, which need not listen yet.
    ///
    /// # Errors
    /// There is no port.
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
                    // Whoever dialled sees a connection that is closed at once.
                    let Ok(there) = TcpStream::connect(&target).await else { return };
                    let _ = (stream.set_nodelay(true), there.set_nodelay(true));
                    let (mut from, mut to) = stream.into_split();
                    let (mut back, mut forth) = there.into_split();
                    let forward = pass(&mut from, &mut forth, &flow, limit);
                    tokio::select! {
                        () = forward => {}
                        _ = tokio::io::copy(&mut back, &mut to) => {}
                    }
                });
            }
        });
        Ok(Link { address, flow, most, serving })
    }

    /// Bytes passed towards the listener since the link began.
    pub fn passed(&self) -> u64 {
        self.flow.passed.load(Ordering::SeqCst)
    }

    /// How often bytes had to wait since the link began, because they were held or delayed.
    pub fn hindered(&self) -> u64 {
        self.flow.hindered.load(Ordering::SeqCst)
    }

    /// From now on each piece of at most 16 KiB takes so long towards the listener.
    pub fn delay(&self, delay: Duration) {
        self.flow.delay_ms.store(delay.as_millis() as u64, Ordering::SeqCst);
    }

    /// From now on passes only until it has passed `bytes` in all.
    pub fn hold_at(&self, bytes: u64) {
        self.most.send_replace(bytes);
    }

    /// Passes everything again.
    pub fn release(&self) {
        self.most.send_replace(u64::MAX);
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
        let delay = Duration::from_millis(flow.delay_ms.load(Ordering::SeqCst));
        if read > 0 && !(delay.is_zero() && is_open(&most.borrow())) {
            flow.hindered.fetch_add(1, Ordering::SeqCst);
            tokio::time::sleep(delay).await;
        }
        // The end of a connection is held too. The link may be gone: then nothing more is passed.
        if most.wait_for(is_open).await.is_err() || read == 0 || to.write_all(&buffer[..read]).await.is_err()
        {
            return;
        }
        flow.passed.fetch_add(read as u64, Ordering::SeqCst);
    }
}

impl Drop for Link {
    fn drop(&mut self) {
        self.serving.abort();
    }
}
