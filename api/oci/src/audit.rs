//! What requests give to the audit trail. Changes get there another way: each node records them as it applies the log.

use std::net::IpAddr;

use trow_api_policy::image_policy::{Decision, Mode};

/// Records requests.
pub trait Trail: Send + Sync {
    /// Never waits and never fails: what cannot be written becomes a gap in the trail. The id of the request is
    /// [`request_id::current`](crate::http::request_id::current).
    fn record(&self, event: &RequestEvent<'_>);
}

/// A trail that records nothing.
pub struct NoTrail;

impl Trail for NoTrail {
    fn record(&self, _: &RequestEvent<'_>) {}
}

/// What happened in a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RequestKind {
    /// `image.pulled`: a manifest was sent.
    Pulled,
    /// `login.done`.
    LoggedIn,
    /// `login.failed`.
    LoginFailed,
    /// `access.denied`.
    Denied,
    /// `admission.denied`.
    AdmissionDenied,
}

/// A request as the trail records it. Its texts come from clients: they may be long, and have any characters.
#[derive(Clone, Copy, Debug)]
pub struct RequestEvent<'a> {
    /// What happened.
    pub kind: RequestKind,
    /// Who sent it. None for a failed login under a name that is nobody's: it may be a password in the wrong field.
    pub who: Option<&'a str>,
    /// The client's address.
    pub from: Option<IpAddr>,
    /// Its `User-Agent`.
    pub agent: Option<&'a str>,
    /// The host by which it reached this registry.
    pub registry: Option<&'a str>,
    /// The repository; one of another registry as `f/<host>/<repository>`.
    pub repository: Option<&'a str>,
    /// The tag.
    pub tag: Option<&'a str>,
    /// The digest of the manifest.
    pub digest: Option<&'a str>,
    /// Why it was refused, in a sentence.
    pub reason: Option<&'a str>,
    /// What an API server asked about.
    pub reviewed: Option<Reviewed<'a>>,
}

/// An object of Kubernetes that the admission policy denies.
#[derive(Clone, Copy, Debug)]
pub struct Reviewed<'a> {
    /// Such as `Pod`.
    pub kind: &'a str,
    /// Its namespace.
    pub namespace: &'a str,
    /// Its name.
    pub name: &'a str,
    /// The image for which it is denied. None if it could not be judged.
    pub judged: Option<Judged<'a>>,
    /// Whether the API server only tried the request.
    pub is_dry_run: bool,
}

/// An image that the admission policy denies.
#[derive(Clone, Copy, Debug)]
pub struct Judged<'a> {
    /// The container that names it.
    pub container: &'a str,
    /// By which rule, and why.
    pub decision: &'a Decision,
    /// That of the policy.
    pub revision: Option<u64>,
}

impl Reviewed<'_> {
    /// Whether the denial is enforced.
    pub fn mode(&self) -> Mode {
        self.judged.map_or(Mode::Enforce, |judged| judged.decision.mode)
    }
}

impl RequestEvent<'_> {
    /// An event of which only the kind is known.
    pub fn of(kind: RequestKind) -> Self {
        RequestEvent {
            kind,
            who: None,
            from: None,
            agent: None,
            registry: None,
            repository: None,
            tag: None,
            digest: None,
            reason: None,
            reviewed: None,
        }
    }
}
