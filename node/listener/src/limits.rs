//! Resource limits and timeouts for client connections.

use std::time::Duration;

/// Limits of a listener.
#[derive(Clone, Debug)]
pub struct Limits {
    /// The maximum size of a request head in bytes, at least 8 KiB. Larger heads receive 431.
    pub head_bytes: usize,
    /// The timeout for a request head, for the TLS handshake and for the first request.
    pub head_timeout: Duration,
    /// A connection without a request is closed after this long.
    pub idle_timeout: Duration,
    /// A body that makes no progress is aborted after this long.
    pub stall_timeout: Duration,
    /// The maximum number of concurrent connections. Further ones wait to be accepted.
    pub connections: usize,
    /// How long new clients are still accepted after shutdown starts, while load balancers and DNS update.
    pub shutdown_delay: Duration,
    /// How long in-flight requests may continue after the listener has closed.
    pub drain_timeout: Duration,
    /// During shutdown, an idle connection is closed only after this long, since another request may already be in
    /// transit. A client that sends one is notified in the response instead.
    pub drain_idle_timeout: Duration,
}

impl Default for Limits {
    fn default() -> Self {
        Limits {
            head_bytes: 64 << 10,
            head_timeout: Duration::from_secs(10),
            idle_timeout: Duration::from_secs(60),
            stall_timeout: Duration::from_secs(60),
            connections: 10_000,
            shutdown_delay: Duration::from_millis(500),
            drain_timeout: Duration::from_secs(20),
            drain_idle_timeout: Duration::from_millis(500),
        }
    }
}
