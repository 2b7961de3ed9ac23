//! Single sign-on: logins with the OIDC provider that has `login`, and periodic rechecks of its users.
//!
//! - **Invariant:** only a login waits for the provider. Other requests depend on the user's record alone.
//! - **Invariant:** a refresh token is stored only encrypted, and is sent only to the provider that issued it.
//! - **Invariant:** only an explicit rejection by the provider suspends a user.

mod client_secret;
mod earlier;
mod login;
mod metrics;
mod pass;
mod profile;
mod provider;
mod recheck;
mod refresh;
mod response;
mod status;
mod warnings;

use std::collections::HashSet;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
pub use client_secret::read as read_client_secret;
pub use login::LoginError;
use metrics::Metrics;
use provider::Connector;
pub(crate) use provider::check_endpoints;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use trow_api_oci::Auth;
use trow_cluster::directory::ClusterDir;
use trow_cluster::sealed::Sealer;
use trow_raft_consensus::Metadata;
use trow_raft_types::ClusterId;

use crate::oidc::OidcVerifier;

/// The maximum size of a refresh token, in bytes.
const REFRESH_TOKEN_MAX: usize = 8 << 10;
/// The default of `auth.sso.max_login_age`.
const DEFAULT_LOGIN_AGE: Duration = Duration::from_secs(30 * 24 * 3600);
const READ_TIMEOUT: Duration = Duration::from_secs(5);

/// The `[auth.sso]` settings for logins and rechecks.
#[derive(Clone, Debug, PartialEq)]
pub struct Settings {
    /// The file with the client secret. Without one, Trow is a public client.
    pub client_secret_file: Option<PathBuf>,
    /// The time between two rechecks of a user.
    pub recheck_interval: Duration,
    /// How long credentials keep working after the provider last confirmed the user.
    pub grace: Duration,
    /// How long credentials keep working after the user's last login, whatever the provider says. `None` is the default.
    pub max_login_age: Option<Duration>,
    /// Whether the refresh token that a login replaces is checked for a revocation.
    pub check_earlier_logins: bool,
}

impl Settings {
    /// Returns the time after which no recheck extends the access of a user who last logged in at `last_login`. The
    /// default age counts only from `safe_defaults_since`, so that an upgrade stops no token without notice.
    fn login_limit(&self, last_login: u64, safe_defaults_since: Option<u64>) -> u64 {
        match (self.max_login_age, safe_defaults_since) {
            (Some(age), _) => last_login.saturating_add(millis(age)),
            (None, Some(since)) => last_login.max(since).saturating_add(millis(DEFAULT_LOGIN_AGE)),
            (None, None) => u64::MAX,
        }
    }
}

/// Logs people in and rechecks them. Cheap to clone.
#[derive(Clone)]
pub struct Sso(Arc<Inner>);

struct Inner {
    auth: Auth,
    verifier: OidcVerifier,
    settings: Settings,
    cluster_dir: Arc<ClusterDir>,
    connector: Connector,
    metrics: Metrics,
    /// The IDs of the users with a recheck in progress.
    rechecking: watch::Sender<HashSet<String>>,
    /// Cancelled when the node begins to shut down.
    stopping: CancellationToken,
}

impl Sso {
    /// Creates the component. The key for refresh tokens is derived from the join secret in `cluster_dir`.
    pub fn new(auth: Auth, verifier: OidcVerifier, settings: Settings, cluster_dir: Arc<ClusterDir>) -> Sso {
        let connector = Connector::new(settings.client_secret_file.clone());
        Sso(Arc::new(Inner {
            auth,
            verifier,
            settings,
            cluster_dir,
            connector,
            metrics: Metrics::default(),
            rechecking: watch::Sender::default(),
            stopping: CancellationToken::new(),
        }))
    }

    /// Returns the time since this node's last request to the provider and its error, if it got no usable response.
    pub fn last_failure(&self) -> Option<(Duration, String)> {
        self.0.connector.last_failure()
    }

    fn metadata(&self) -> &Metadata {
        &self.0.auth.parts().metadata
    }

    fn sealer(&self, cluster: ClusterId) -> Sealer {
        Sealer::new(&self.0.cluster_dir, cluster, "sso refresh tokens")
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
        let cluster = self.metadata().local().cluster().ok()??;
        Some(BASE64_STANDARD.encode(self.sealer(cluster).seal(token.as_bytes()).ok()?))
    }

    /// Decrypts a refresh token. It may be from before a recovery, which changes the cluster's ID.
    fn open(&self, sealed: &str) -> Option<String> {
        let (view, sealed) = (self.metadata().local(), BASE64_STANDARD.decode(sealed).ok()?);
        let earlier = view.replaced().ok()?.into_iter().map(|(cluster, _)| cluster);
        let mut clusters = view.cluster().ok()?.into_iter().chain(earlier);
        String::from_utf8(clusters.find_map(|cluster| self.sealer(cluster).open(&sealed).ok())?).ok()
    }
}

fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}
