//! Waits for the kernel to flush the send buffers of closed connections.
//!
//! A response counts as written once the kernel has its last byte, but a slow client may read it minutes later.
//! The kernel keeps sending after the process exits, but a container's network is removed with the process. A
//! stopping node therefore waits while closed connections still have unsent bytes.

use std::fs;
use std::time::Duration;

use tokio::time::{Instant, sleep};

const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// States of a socket that is closed on this side, as in Linux' `tcp_states.h`: FIN_WAIT1, LAST_ACK and CLOSING.
const CLOSED_HERE: [&str; 3] = ["04", "09", "0B"];

/// Waits up to `limit` until `port` has no unsent bytes. Gives up after `stall` without progress.
pub(super) async fn wait_until_sent(port: u16, limit: Duration, stall: Duration) {
    let end = Instant::now() + limit;
    let (mut left, mut since) = (unsent(port), Instant::now());
    while left > 0 && Instant::now() < end && since.elapsed() < stall {
        sleep(POLL_INTERVAL).await;
        let now = unsent(port);
        if now != left {
            (left, since) = (now, Instant::now());
        }
    }
    if left > 0 {
        tracing::warn!(bytes = left, "timed out waiting for clients to read their responses");
    }
}

/// Returns the unsent bytes of closed connections on `port`, or 0 if the kernel does not report them.
fn unsent(port: u16) -> u64 {
    let tables = ["/proc/self/net/tcp", "/proc/self/net/tcp6"];
    tables
        .iter()
        .filter_map(|table| fs::read_to_string(table).ok())
        .map(|table| unsent_in(&table, port))
        .sum()
}

/// Sums the unsent bytes in a socket table in the format of `proc(5)`.
fn unsent_in(table: &str, port: u16) -> u64 {
    let port = format!("{port:04X}");
    let waiting = table.lines().skip(1).filter_map(|line| {
        let mut fields = line.split_ascii_whitespace().skip(1);
        let (local, _, state, queues) = (fields.next()?, fields.next()?, fields.next()?, fields.next()?);
        let is_ours = local.rsplit(':').next() == Some(&port) && CLOSED_HERE.contains(&state);
        is_ours.then(|| u64::from_str_radix(queues.split(':').next()?, 16).ok())?
    });
    waiting.sum()
}

#[cfg(test)]
mod tests {
    use socket2::SockRef;
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio::net::{TcpListener, TcpSocket};
    use tokio::time::timeout;

    use super::*;

    /// More than the client's kernel takes before anybody reads, and less than ours takes.
    const ANSWER: usize = 100 << 10;

    #[tokio::test]
    async fn it_waits_until_a_slow_client_has_read_the_answer_of_a_closed_connection() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let socket = TcpSocket::new_v4().unwrap();
        socket.set_recv_buffer_size(4 << 10).unwrap();
        let (client, accepted) = tokio::join!(socket.connect(address), listener.accept());
        let (mut client, (mut server, _)) = (client.unwrap(), accepted.unwrap());
        SockRef::from(&server).set_send_buffer_size(2 * ANSWER).unwrap();
        server.write_all(&[b'x'; ANSWER]).await.unwrap();
        drop(server);

        let long = Duration::from_secs(20);
        let mut sent = Box::pin(wait_until_sent(address.port(), long, long));
        assert!(timeout(4 * POLL_INTERVAL, &mut sent).await.is_err(), "nobody has read anything");
        let mut read = Vec::new();
        client.read_to_end(&mut read).await.unwrap();
        assert_eq!(read.len(), ANSWER);
        timeout(long / 2, sent).await.expect("it ends once the client has everything");
    }

    #[test]
    fn only_closed_connections_of_the_port_count() {
        let table = "  sl  local_address rem_address   st tx_queue rx_queue tr tm->when retrnsmt   uid  timeout inode\n\
            \x20  0: 0100007F:1388 00000000:0000 0A 00000000:00000000 00:00000000 00000000     0        0 1 1\n\
            \x20  1: 0100007F:1388 0100007F:9C40 04 0000A000:00000000 01:00000014 00000000     0        0 0 3\n\
            \x20  2: 0100007F:1388 0100007F:9C42 01 00000100:00000000 01:00000014 00000000     0        0 2 3\n\
            \x20  3: 0100007F:1389 0100007F:9C44 04 00000100:00000000 01:00000014 00000000     0        0 0 3\n\
            \x20  4: 0100007F:1388 0100007F:9C46 09 00000001:00000000 01:00000014 00000000     0        0 0 3\n";
        assert_eq!(unsent_in(table, 5000), 0xA001);
        assert_eq!(unsent_in("", 5000), 0);
    }
}
