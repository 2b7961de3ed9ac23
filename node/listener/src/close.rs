//! Closes a listening socket without resetting client connections.
//!
//! When a socket closes, the kernel resets established connections that were not accepted yet, which a client
//! cannot distinguish from a failed request. A socket filter therefore drops new SYN packets first. Their
//! senders retry after a second and are then refused. All established connections are accepted before the
//! socket closes.

use std::net::SocketAddr;
use std::time::Duration;

use socket2::{SockFilter, SockRef};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::{Instant, timeout_at};

/// The time for a started TCP handshake to complete, unless a packet is lost.
const SETTLE: Duration = Duration::from_millis(100);
/// The delay after a failed accept.
const RETRY: Duration = Duration::from_millis(5);

/// A filter in classic BPF over the TCP header: loads the byte with the flags, keeps SYN and ACK, and drops the segment if
/// only SYN is set.
const DROP_NEW_CONNECTIONS: [SockFilter; 5] = [
    SockFilter::new(LOAD_BYTE, 0, 0, 13),
    SockFilter::new(AND, 0, 0, (SYN | ACK) as u32),
    SockFilter::new(JUMP_IF_EQUAL, 0, 1, SYN as u32),
    SockFilter::new(RETURN, 0, 0, 0),
    SockFilter::new(RETURN, 0, 0, u32::MAX),
];
const LOAD_BYTE: u16 = 0x30;
const AND: u16 = 0x54;
const JUMP_IF_EQUAL: u16 = 0x15;
const RETURN: u16 = 0x06;
const SYN: u8 = 0x02;
const ACK: u8 = 0x10;

/// Closes `listener`, and passes all established connections to `take`.
pub(super) async fn close(listener: TcpListener, mut take: impl FnMut(TcpStream, SocketAddr)) {
    let until = match SockRef::from(&listener).attach_filter(&DROP_NEW_CONNECTIONS) {
        Ok(()) => Instant::now() + SETTLE,
        Err(error) => {
            // Some sandboxes do not support socket filters. Accept only the connections that already exist.
            tracing::debug!(cause = %error, "failed to block new connections before closing the listener");
            Instant::now()
        }
    };
    while let Ok(accepted) = timeout_at(until, listener.accept()).await {
        match accepted {
            Ok((tcp, from)) => take(tcp, from),
            // The client disconnected, or no file descriptor is free. The next accept may still succeed.
            Err(_) => tokio::time::sleep(RETRY).await,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use tokio::sync::Semaphore;

    use super::*;

    /// How many connections may wait to be accepted. This must stay below the backlog: when the accept queue is full, the
    /// kernel can drop the last packet of a handshake that the client already counts as a connection.
    const MAX_QUEUED: usize = 32;

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn nobody_is_connected_who_is_not_accepted() {
        let probe = TcpListener::bind("127.0.0.1:0").await.unwrap();
        if let Err(error) = SockRef::from(&probe).attach_filter(&DROP_NEW_CONNECTIONS) {
            assert_eq!(error.kind(), std::io::ErrorKind::PermissionDenied, "{error}");
            println!("not run: this kernel requires CAP_NET_ADMIN for a filter on a TCP socket");
            return;
        }
        for address in ["127.0.0.1:0", "[::1]:0"] {
            for _ in 0..2 {
                let Ok(listener) = TcpListener::bind(address).await else { continue };
                let address = listener.local_addr().unwrap();
                let slots = Arc::new(Semaphore::new(MAX_QUEUED));
                let connecting: Vec<_> =
                    (0..4).map(|_| tokio::spawn(connect_until_refused(address, slots.clone()))).collect();
                let mut accepted = 0;
                let mut count = || {
                    accepted += 1;
                    slots.add_permits(1);
                };
                for _ in 0..50 {
                    listener.accept().await.unwrap();
                    count();
                }
                close(listener, |_, _| count()).await;
                slots.close();
                let mut connected = 0;
                for clients in connecting {
                    connected += clients.await.unwrap();
                }
                assert_eq!(connected, accepted);
            }
        }
    }

    /// Returns the number of connections made before one was refused. Any other error fails the test.
    ///
    /// Each attempt consumes a permit from `slots`. Once the semaphore is closed, attempts no longer wait.
    async fn connect_until_refused(address: SocketAddr, slots: Arc<Semaphore>) -> usize {
        let mut connected = 0;
        loop {
            if let Ok(slot) = slots.acquire().await {
                slot.forget();
            }
            match TcpStream::connect(address).await {
                Ok(_) => connected += 1,
                Err(error) if error.kind() == std::io::ErrorKind::ConnectionRefused => return connected,
                Err(error) => panic!("after {connected} connections: {error}"),
            }
        }
    }
}
