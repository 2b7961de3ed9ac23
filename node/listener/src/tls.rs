//! TLS for a listener, and the invalidation of verified client certificates.

use std::sync::Arc;

use arc_swap::ArcSwap;
use rustls::ServerConfig;
use tokio_util::sync::CancellationToken;

/// The TLS settings of a listener.
#[derive(Clone)]
pub struct Tls {
    /// The configuration for handshakes.
    pub config: Arc<ServerConfig>,
    /// Closes connections when clients must be verified again.
    pub epoch: Epoch,
}

impl From<Arc<ServerConfig>> for Tls {
    /// Clients are verified once, when they connect.
    fn from(config: Arc<ServerConfig>) -> Self {
        Tls { config, epoch: Epoch::default() }
    }
}

/// A period in which the same rules verify clients. Ending one epoch starts the next.
#[derive(Clone, Debug, Default)]
pub struct Epoch(Arc<ArcSwap<CancellationToken>>);

impl Epoch {
    /// Closes all existing connections after their in-flight requests. The new rules must already be in effect.
    pub fn end(&self) {
        self.0.swap(Arc::default()).cancel();
    }

    /// Returns a token that is cancelled when the current epoch ends. Call this before a handshake, to detect an
    /// end during it.
    pub(super) fn ended(&self) -> CancellationToken {
        CancellationToken::clone(&self.0.load())
    }
}
