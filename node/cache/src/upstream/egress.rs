//! Whether this node can use each upstream registry, according to its last requests.
//!
//! A failure is *local* once another node has had a response from that registry since the failure began. Only then
//! does this node leave the registry to the others, and send probes. So an outage of the registry itself neither
//! moves a fetcher nor causes a probe.
//!
//! A failed blob download may be the fault of that blob alone. It is local only once another node has downloaded it.

#[cfg(test)]
mod tests;

use std::collections::{HashMap, VecDeque};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use reqwest::Url;
use trow_api_spec::{Host, UpstreamName};
use trow_blobs::fill::MIN_PROGRESS;
use trow_raft_types::Digest;

use super::error::UpstreamError;

/// The maximum number of hosts. Clients can request any host, so the least relevant one is evicted.
const HOSTS_MAX: usize = 128;
/// A failure is forgotten after this long, unless it is repeated.
const FAILURE_TTL: Duration = Duration::from_secs(600);
/// Rejected credentials are forgotten after this long, unless they are rejected again.
const REJECTION_TTL: Duration = Duration::from_secs(3600);
/// The minimum interval between checks of the credentials for a registry.
const LOGIN_CHECK_INTERVAL: Duration = Duration::from_secs(30);
/// How many of the last failed and downloaded blobs are remembered for each registry.
const BLOBS_MAX: usize = 32;

/// The state of this node's access to all upstream registries.
#[derive(Default)]
pub struct Egress(Mutex<HashMap<Host, HostEgress>>);

#[derive(Default)]
struct HostEgress {
    reached_at: Option<Instant>,
    failure: Option<Failure>,
    login: Option<Login>,
    downloaded: VecDeque<Digest>,
}

struct Failure {
    obstacle: Obstacle,
    why: String,
    /// When the first failed request was sent.
    since: Instant,
    last_at: Instant,
    is_local: bool,
    /// The blobs whose download has failed.
    blobs: VecDeque<Digest>,
}

/// An ongoing failure, to compare with the other nodes.
pub(crate) struct Failing {
    pub(crate) host: Host,
    pub(crate) since: Instant,
    /// If set, the failure is local only if another node has downloaded one of these.
    pub(crate) blobs: Option<Vec<Digest>>,
}

/// What prevents requests, and therefore what ends a failure.
pub(super) enum Obstacle {
    /// The origin of this URL did not respond. It is the registry or its token service.
    Unreachable(Url),
    /// The origin of this URL, to which a request for a blob was redirected, did not respond.
    StorageUnreachable(Url),
    /// Responses arrive, but their bodies do not. No probe can show that this has ended.
    Stalled,
    /// The registry returned 429, and the backoff lasts until this time.
    RateLimited(Instant),
    /// The credentials could not be loaded, and are not needed again until this time.
    NoCredentials(Instant),
    /// The registry rejected a login, and the credentials are not needed again until this time.
    CredentialsRejected(Instant),
}

/// Credentials that the registry may have rejected. Registries also deny requests for a missing repository.
struct Login {
    /// The repository that selects the credentials.
    name: UpstreamName,
    is_due: bool,
    checked_at: Option<Instant>,
}

/// A problem with a registry, for the cluster status.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EgressProblem {
    /// The registry.
    pub host: Host,
    /// The kind of problem.
    pub kind: EgressProblemKind,
    /// The last error.
    pub why: String,
    /// The time since that error.
    pub age: Duration,
    /// Whether another node has had a response from the registry since the problem began.
    pub is_local: bool,
}

/// The kind of an [`EgressProblem`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EgressProblemKind {
    /// A connection, DNS or TLS error, or a timeout.
    Unreachable,
    /// The registry returned 429.
    RateLimited,
    /// The credentials could not be loaded.
    NoCredentials,
    /// The registry rejects the credentials.
    CredentialsRejected,
}

impl Obstacle {
    fn unreachable_url(&self) -> Option<&Url> {
        match self {
            Obstacle::Unreachable(url) | Obstacle::StorageUnreachable(url) => Some(url),
            _ => None,
        }
    }

    fn is_in_download(&self) -> bool {
        matches!(self, Obstacle::StorageUnreachable(_) | Obstacle::Stalled)
    }
}

impl Failure {
    /// Returns whether the fault may lie with single blobs, and not with this node or the whole registry.
    fn may_be_one_blob(&self) -> bool {
        self.obstacle.is_in_download() && !self.is_local
    }

    fn is_recent(&self) -> bool {
        self.last_at.elapsed() < FAILURE_TTL
    }

    fn is_rejection(&self) -> bool {
        matches!(self.obstacle, Obstacle::CredentialsRejected(_))
    }

    /// Returns whether the next request is expected to fail too.
    fn persists(&self) -> bool {
        match self.obstacle {
            Obstacle::Unreachable(_) | Obstacle::StorageUnreachable(_) | Obstacle::Stalled => {
                self.is_recent()
            }
            Obstacle::RateLimited(until)
            | Obstacle::NoCredentials(until)
            | Obstacle::CredentialsRejected(until) => Instant::now() < until,
        }
    }
}

impl HostEgress {
    fn ongoing(&self) -> Option<&Failure> {
        self.failure.as_ref().filter(|failure| failure.persists())
    }
}

impl Egress {
    /// Records a failure of a request that was sent at `sent_at`.
    pub(super) fn record_failure(&self, host: &Host, obstacle: Obstacle, why: String, sent_at: Instant) {
        self.update(host, |it| {
            let continues = |old: &Failure| {
                old.persists() && (old.is_local || old.obstacle.is_in_download() == obstacle.is_in_download())
            };
            let (since, is_local, blobs) = match it.failure.take().filter(continues) {
                Some(old) => (old.since, old.is_local, old.blobs),
                None => (sent_at, false, VecDeque::new()),
            };
            it.failure = Some(Failure { obstacle, why, since, last_at: Instant::now(), is_local, blobs });
        });
    }

    /// Records that the body of the response to a request that was sent at `sent_at` did not arrive.
    pub(crate) fn record_stall(&self, host: &Host, why: String, sent_at: Instant) {
        self.record_failure(host, Obstacle::Stalled, why, sent_at);
    }

    /// Records that the current failure has prevented the download of `blob`.
    pub(crate) fn record_failed_download(&self, host: &Host, blob: Digest) {
        if let Some(failure) = self.0.lock().get_mut(host).and_then(|it| it.failure.as_mut()) {
            remember(&mut failure.blobs, blob);
        }
    }

    /// Records a complete download. Small bodies often arrive although large ones stall.
    pub(crate) fn record_download(&self, host: &Host, blob: Digest, size: u64) {
        self.update(host, |it| {
            remember(&mut it.downloaded, blob);
            it.failure.take_if(|failure| {
                matches!(failure.obstacle, Obstacle::Stalled)
                    && (size >= MIN_PROGRESS || failure.blobs.contains(&blob))
            });
        });
    }

    /// Returns the last blobs that this node has downloaded from the registry.
    pub(crate) fn downloaded(&self, host: &Host) -> Vec<Digest> {
        self.0.lock().get(host).map(|it| it.downloaded.iter().copied().collect()).unwrap_or_default()
    }

    /// Records that the origin of `url` responded, with any status.
    pub(super) fn record_response(&self, host: &Host, url: &Url) {
        let is_over = |failure: &mut Failure| {
            failure.obstacle.unreachable_url().is_some_and(|it| it.origin() == url.origin())
        };
        if self
            .0
            .lock()
            .get_mut(host)
            .and_then(|it| it.failure.take_if(is_over))
            .is_some_and(|it| it.is_local)
        {
            tracing::info!(%host, "upstream is reachable from this node again");
        }
    }

    /// Records that the registry served a request, or reported that the content does not exist.
    pub(super) fn record_success(&self, host: &Host) {
        self.update(host, |it| {
            it.reached_at = Some(Instant::now());
            it.failure.take_if(|failure| !failure.persists());
        });
    }

    /// Records the outcome of a request with credentials. A denial, or any request after a rejection, makes a check
    /// of the credentials due.
    pub(super) fn record_login(&self, name: &UpstreamName, is_denied: bool) {
        self.update(name.host(), |it| {
            match (it.ongoing().is_some_and(Failure::is_rejection), &mut it.login) {
                (true, Some(login)) => login.is_due = true,
                (_, login) if is_denied => {
                    let checked_at = login.take().and_then(|old| old.checked_at);
                    *login = Some(Login { name: name.clone(), is_due: true, checked_at });
                }
                _ => {}
            }
        });
    }

    /// Returns the repositories whose credentials must be checked at `now`.
    ///
    /// Rejected credentials are also checked without requests, which a node that defers to its peers does not send.
    /// That interval doubles, because repeated logins could lock the account.
    pub(super) fn logins_to_check(&self, now: Instant) -> Vec<UpstreamName> {
        let due = |it: &HostEgress| {
            let login = it.login.as_ref()?;
            let interval = match it.ongoing().filter(|failure| failure.is_rejection()) {
                _ if login.is_due => LOGIN_CHECK_INTERVAL,
                Some(failure) => {
                    (failure.last_at - failure.since).clamp(LOGIN_CHECK_INTERVAL, REJECTION_TTL / 2)
                }
                None => return None,
            };
            login.checked_at.is_none_or(|at| now >= at + interval).then(|| login.name.clone())
        };
        self.0.lock().values().filter_map(due).collect()
    }

    /// Records the result of a check of the credentials that began at `began`.
    pub(super) fn record_login_check(&self, host: &Host, result: Result<(), UpstreamError>, began: Instant) {
        {
            let mut hosts = self.0.lock();
            // Without a login, the credentials have been reloaded in the meantime.
            let Some(HostEgress { login: Some(login), failure, .. }) = hosts.get_mut(host) else { return };
            (login.is_due, login.checked_at) = (false, Some(Instant::now()));
            failure.take_if(|failure| failure.is_rejection() && result.is_ok());
        }
        if let Some(error) = result.err().filter(UpstreamError::is_rejection) {
            let obstacle = Obstacle::CredentialsRejected(Instant::now() + REJECTION_TTL);
            self.record_failure(host, obstacle, error.to_string(), began);
        }
    }

    /// Forgets what is known about the credentials, which may have changed.
    pub(super) fn forget_logins(&self) {
        for it in self.0.lock().values_mut() {
            it.login = None;
            it.failure.take_if(|failure| failure.is_rejection());
        }
    }

    /// Returns the ongoing failures.
    pub(crate) fn failing(&self) -> Vec<Failing> {
        let failing = |(host, it): (&Host, &HostEgress)| {
            let failure = it.ongoing()?;
            let blobs = failure.may_be_one_blob().then(|| failure.blobs.iter().copied().collect());
            Some(Failing { host: host.clone(), since: failure.since, blobs })
        };
        self.0.lock().iter().filter_map(failing).collect()
    }

    /// Returns the time since the registry last served a request, unless its requests fail now.
    pub(crate) fn since_reached(&self, host: &Host) -> Option<Duration> {
        Some(
            self.0
                .lock()
                .get(host)
                .filter(|it| it.ongoing().is_none_or(Failure::may_be_one_blob))?
                .reached_at?
                .elapsed(),
        )
    }

    /// Sets whether the failure that began at `since` is local.
    pub(crate) fn set_local(&self, host: &Host, since: Instant, is_local: bool) {
        let mut hosts = self.0.lock();
        let failure = hosts.get_mut(host).and_then(|it| it.failure.as_mut()).filter(|it| it.since == since);
        let Some(failure) = failure else { return };
        if !std::mem::replace(&mut failure.is_local, is_local) && is_local {
            tracing::warn!(%host, cause = failure.why, "upstream fails only on this node, other nodes fetch from it");
        }
    }

    /// Returns whether requests to the registry fail on this node, but not on another.
    pub(super) fn fails_locally(&self, host: &Host) -> bool {
        self.0.lock().get(host).and_then(HostEgress::ongoing).is_some_and(|failure| failure.is_local)
    }

    /// Returns the unreachable URL of each local failure.
    pub(super) fn to_probe(&self) -> Vec<(Host, Url)> {
        let unreachable = |(host, it): (&Host, &HostEgress)| {
            Some((host.clone(), it.ongoing().filter(|it| it.is_local)?.obstacle.unreachable_url()?.clone()))
        };
        self.0.lock().iter().filter_map(unreachable).collect()
    }

    /// Returns the current problems. Those of a registry that has responded to any node come first.
    pub fn problems(&self) -> Vec<EgressProblem> {
        let mut problems = Vec::new();
        for (host, it) in self.0.lock().iter() {
            let Some(failure) = it.failure.as_ref().filter(|it| it.is_recent() || it.persists()) else {
                continue;
            };
            let kind = match failure.obstacle {
                Obstacle::Unreachable(_) | Obstacle::StorageUnreachable(_) | Obstacle::Stalled => {
                    EgressProblemKind::Unreachable
                }
                Obstacle::RateLimited(_) => EgressProblemKind::RateLimited,
                Obstacle::NoCredentials(_) => EgressProblemKind::NoCredentials,
                Obstacle::CredentialsRejected(_) => EgressProblemKind::CredentialsRejected,
            };
            let (why, age, is_local) =
                (failure.why.clone(), failure.last_at.elapsed(), failure.is_local && failure.persists());
            let may_be_typo = kind == EgressProblemKind::Unreachable && !is_local && it.reached_at.is_none();
            problems.push((may_be_typo, EgressProblem { host: host.clone(), kind, why, age, is_local }));
        }
        problems.sort_by(|a, b| (a.0, &a.1.host).cmp(&(b.0, &b.1.host)));
        problems.into_iter().map(|(_, problem)| problem).collect()
    }

    fn update(&self, host: &Host, change: impl FnOnce(&mut HostEgress)) {
        let mut hosts = self.0.lock();
        if hosts.len() >= HOSTS_MAX && !hosts.contains_key(host) {
            let relevance = |it: &HostEgress| {
                let failure = it.failure.as_ref();
                (failure.is_some_and(|it| it.is_local), it.reached_at, failure.map(|it| it.last_at))
            };
            let least = hosts.iter().min_by_key(|(_, it)| relevance(it)).map(|(host, _)| host.clone());
            least.and_then(|least| hosts.remove(&least));
        }
        change(hosts.entry(host.clone()).or_default());
    }
}

fn remember(blobs: &mut VecDeque<Digest>, blob: Digest) {
    blobs.retain(|known| *known != blob);
    blobs.truncate(BLOBS_MAX - 1);
    blobs.push_front(blob);
}
