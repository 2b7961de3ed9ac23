//! Single sign-on: logins with the OIDC provider that has `login`, and periodic rechecks of its users.
//!
//! - **Invariant:** only a login waits for the provider. Other requests depend on the user's record alone.
//! - **Invariant:** a refresh token is stored only encrypted, and is sent only to the provider that issued it.
//! - **Invariant:** only an explicit rejection by the provider suspends a user.

mod client_secret;
mod login;
mod metrics;
mod profile;
mod provider;
mod recheck;
mod status;

use std::collections::HashSet;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
pub use client_secret::read as read_client_secret;
pub use login::LoginError;
use metrics::Metrics;
use parking_lot::Mutex;
use provider::Connector;
pub(crate) use provider::check_endpoints;
pub use status::RecheckWarnings;
use trow_api_oci::Auth;
use trow_api_oci::auth::sso_user::RefreshToken;
use trow_cluster::directory::ClusterDir;
use trow_cluster::sealed::Sealer;
use trow_raft_consensus::Metadata;

/// The maximum size of a refresh token, in bytes.
const REFRESH_TOKEN_MAX: usize = 8 << 10;

/// The `[auth.sso]` settings for logins and rechecks.
#[derive(Clone, Debug, PartialEq)]
pub struct Settings {
    /// The file with the client secret. Without one, Trow is a public client.
    pub client_secret_file: Option<PathBuf>,
    /// The time between two rechecks of a user.
    pub recheck_interval: Duration,
    /// How long credentials keep working after the provider last confirmed the user.
    pub grace: Duration,
}

/// Logs people in and rechecks them. Cheap to clone.
#[derive(Clone)]
pub struct Sso(Arc<Inner>);

struct Inner {
    auth: Auth,
    settings: Settings,
    cluster_dir: Arc<ClusterDir>,
    connector: Connector,
    metrics: Metrics,
    /// The IDs of the users with a recheck in progress.
    rechecking: Mutex<HashSet<String>>,
}

impl Sso {
    /// Creates the component. The key for refresh tokens is derived from the join secret in `cluster_dir`.
    pub fn new(auth: Auth, settings: Settings, cluster_dir: Arc<ClusterDir>) -> Sso {
        let connector = Connector::new(settings.client_secret_file.clone());
        Sso(Arc::new(Inner {
            auth,
            settings,
            cluster_dir,
            connector,
            metrics: Metrics::default(),
            rechecking: Mutex::default(),
        }))
    }

    /// Returns the time since this node's last request to the provider and its error, if it got no usable response.
    pub fn last_failure(&self) -> Option<(Duration, String)> {
        self.0.connector.last_failure()
    }

    fn metadata(&self) -> &Metadata {
        &self.0.auth.parts().metadata
    }

    fn grace_ms(&self) -> u64 {
        millis(self.0.settings.grace)
    }

    fn sealer(&self) -> Option<Sealer> {
        Some(Sealer::new(&self.0.cluster_dir, self.metadata().local().cluster().ok()??, "sso refresh tokens"))
    }

    /// Encrypts a refresh token. Returns `None` if it cannot be stored.
    fn seal(&self, token: &str) -> Option<String> {
        if token.len() > REFRESH_TOKEN_MAX {
            tracing::warn!(
                bytes = token.len(),
                limit = REFRESH_TOKEN_MAX,
                "refresh token is too large to store"
            );
            return None;
        }
        Some(BASE64_STANDARD.encode(self.sealer()?.seal(token.as_bytes()).ok()?))
    }

    /// Decrypts a refresh token. This fails after a recovery, which changes the key.
    fn open(&self, token: &RefreshToken) -> Option<String> {
        String::from_utf8(self.sealer()?.open(&BASE64_STANDARD.decode(&token.sealed).ok()?).ok()?).ok()
    }
}

fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}
