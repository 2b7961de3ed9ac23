//! Binds a node's ports before any slow startup step, so that a port in use is reported immediately.
//!
//! The client and webhook ports are bound without listening. A client whose connection is refused tries another
//! node, whereas a connected one would wait.

use std::net::SocketAddr;

use anyhow::Context as _;
use tokio::net::{TcpListener, TcpSocket};

use crate::config::Config;

/// The bound ports, none of which is served yet.
pub(super) struct Ports {
    pub clients: TcpSocket,
    pub peers: TcpListener,
    pub ops: TcpListener,
    /// None without `webhook.listen`.
    pub webhook: Option<TcpSocket>,
}

/// The bound addresses, with the port that the system chose where 0 was configured.
pub(super) struct Addresses {
    pub clients: SocketAddr,
    pub peers: SocketAddr,
    pub ops: SocketAddr,
    pub webhook: Option<SocketAddr>,
}

impl Ports {
    pub(super) fn addresses(&self) -> std::io::Result<Addresses> {
        Ok(Addresses {
            clients: self.clients.local_addr()?,
            peers: self.peers.local_addr()?,
            ops: self.ops.local_addr()?,
            webhook: self.webhook.as_ref().map(TcpSocket::local_addr).transpose()?,
        })
    }
}

/// Binds all ports.
pub(super) async fn bind(config: &Config) -> anyhow::Result<Ports> {
    Ok(Ports {
        clients: reserve(config.server.listen)
            .with_context(|| bind_error("server.listen", config.server.listen))?,
        peers: listen("cluster.peer_listen", config.cluster.peer_listen).await?,
        ops: listen("ops.listen", config.ops_listen).await?,
        webhook: config.webhook.listen.map(reserve_webhook).transpose()?,
    })
}

/// Raises the open file limit to its maximum. Each connection and open blob needs a descriptor, and the default
/// is low.
pub(super) fn raise_file_limit() {
    use rustix::process::{Resource, getrlimit, setrlimit};
    let mut limit = getrlimit(Resource::Nofile);
    limit.current = limit.maximum;
    if let Err(error) = setrlimit(Resource::Nofile, limit) {
        tracing::debug!(cause = %error, "failed to raise the open file limit");
    }
}

/// Returns how many of the `wanted` client connections fit in the open file limit. A quarter of that limit is kept
/// for blobs, peers and health checks.
pub(super) fn connection_limit(wanted: usize) -> usize {
    connections_within(rustix::process::getrlimit(rustix::process::Resource::Nofile).current, wanted)
}

fn connections_within(files: Option<u64>, wanted: usize) -> usize {
    let connections =
        files.and_then(|files| usize::try_from(files / 4 * 3).ok()).unwrap_or(wanted).min(wanted);
    if connections < wanted {
        tracing::warn!(files, connections, "open file limit is low, accepting fewer connections");
    }
    connections
}

/// Binds a port without listening on it.
pub(super) fn reserve(address: SocketAddr) -> std::io::Result<TcpSocket> {
    let socket = if address.is_ipv4() { TcpSocket::new_v4()? } else { TcpSocket::new_v6()? };
    socket.set_reuseaddr(true)?;
    socket.bind(address)?;
    Ok(socket)
}

fn reserve_webhook(address: SocketAddr) -> anyhow::Result<TcpSocket> {
    reserve(address).with_context(|| bind_error("webhook.listen", address))
}

async fn listen(setting: &'static str, address: SocketAddr) -> anyhow::Result<TcpListener> {
    TcpListener::bind(address).await.with_context(|| bind_error(setting, address))
}

fn bind_error(setting: &'static str, address: SocketAddr) -> String {
    format!(
        "{setting}: listen on {address} (if the address is in use, stop the other process or choose another one)"
    )
}

#[cfg(test)]
mod tests {
    #[test]
    fn connections_leave_a_quarter_of_the_open_file_limit_free() {
        let limits = [Some(256), Some(1 << 20), None].map(|files| super::connections_within(files, 10_000));
        assert_eq!(limits, [192, 10_000, 10_000]);
    }
}
