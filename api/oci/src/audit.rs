//! Request events for the audit log. Metadata changes are recorded separately, by each node as it applies
//! the Raft log.

use std::net::IpAddr;

use trow_api_policy::access::Caller;
use trow_api_policy::image_policy::{Decision, Mode};
use trow_raft_types::{Reference, RepoName};

/// A sink for request audit events.
pub trait AuditSink: Send + Sync {
    /// Records `event` without blocking or failing. An event that cannot be written becomes a gap in the audit
    /// log. The request ID comes from [`request_id::current`](crate::http::request_id::current).
    fn record(&self, event: &RequestEvent<'_>);
}

/// An audit sink that discards all events.
pub struct NoopAuditSink;

impl AuditSink for NoopAuditSink {
    fn record(&self, _: &RequestEvent<'_>) {}
}

/// The type of a request event.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RequestKind {
    /// `image.pulled`: a manifest was served.
    Pulled,
    /// `login.done`.
    LoggedIn,
    /// `login.failed`.
    LoginFailed,
    /// `access.denied`.
    Denied,
    /// `admission.denied`.
    AdmissionDenied,
    /// `user.changed`.
    UserChanged,
    /// `admin.action`, for an action whose record cannot be replicated.
    AdminAction {
        /// False if the action was interrupted, so that it may or may not have taken effect.
        is_done: bool,
    },
}

/// The repository or image that a request names. As an extension of the request, it is added to denials.
#[derive(Clone, Debug)]
pub struct RequestTarget {
    repository: String,
    tag: Option<String>,
    digest: Option<String>,
}

impl RequestTarget {
    /// Creates the target for a repository, or for an image in it.
    pub fn new(repo: &RepoName, reference: Option<&Reference>) -> RequestTarget {
        let (tag, digest) = match reference {
            Some(Reference::Tag(tag)) => (Some(tag.to_string()), None),
            Some(Reference::Digest(digest)) => (None, Some(digest.to_string())),
            None => (None, None),
        };
        RequestTarget { repository: repo.to_string(), tag, digest }
    }

    /// Returns `event` with this target.
    pub(crate) fn add_to<'a>(&'a self, event: RequestEvent<'a>) -> RequestEvent<'a> {
        let (tag, digest) = (self.tag.as_deref(), self.digest.as_deref());
        RequestEvent { repository: Some(&self.repository), tag, digest, ..event }
    }
}

/// A request event for the audit log. Its strings are client input, and may be long or contain any characters.
#[derive(Clone, Copy, Debug)]
pub struct RequestEvent<'a> {
    /// The event type.
    pub kind: RequestKind,
    /// The caller's name. `None` for a failed login with an unknown name, which may be a password typed into
    /// the wrong field.
    pub actor: Option<&'a str>,
    /// The name of the personal access token that the caller used.
    pub token: Option<&'a str>,
    /// The client's address.
    pub client_ip: Option<IpAddr>,
    /// The client's `User-Agent`.
    pub user_agent: Option<&'a str>,
    /// The host name that the client used to reach this registry.
    pub registry: Option<&'a str>,
    /// The repository. Upstream repositories have the form `f/<host>/<repository>`.
    pub repository: Option<&'a str>,
    /// The tag.
    pub tag: Option<&'a str>,
    /// The digest of the manifest.
    pub digest: Option<&'a str>,
    /// The reason for a denial, as a sentence.
    pub reason: Option<&'a str>,
    /// The subject and the action of a change.
    pub change: Option<(&'a str, &'a str)>,
    /// The object of a denied admission review.
    pub denied_object: Option<DeniedObject<'a>>,
}

/// A Kubernetes object denied by the image policy.
#[derive(Clone, Copy, Debug)]
pub struct DeniedObject<'a> {
    /// The object's kind, such as `Pod`.
    pub kind: &'a str,
    /// The object's namespace.
    pub namespace: &'a str,
    /// The object's name.
    pub name: &'a str,
    /// The image that caused the denial. `None` if the object could not be evaluated.
    pub image: Option<DeniedImage<'a>>,
    /// Whether the request was a dry run.
    pub is_dry_run: bool,
}

/// An image denied by the image policy.
#[derive(Clone, Copy, Debug)]
pub struct DeniedImage<'a> {
    /// The container that references the image.
    pub container: &'a str,
    /// The deciding rule and the reason.
    pub decision: &'a Decision,
    /// The revision of the image policy.
    pub revision: Option<u64>,
}

impl DeniedObject<'_> {
    /// Returns the enforcement mode of the denial.
    pub fn mode(&self) -> Mode {
        self.image.map_or(Mode::Enforce, |judged| judged.decision.mode)
    }
}

impl<'a> RequestEvent<'a> {
    /// Sets the actor and the token to those of `caller`.
    pub fn by(self, caller: &'a Caller) -> Self {
        RequestEvent { actor: Some(caller.name()), token: caller.token_name(), ..self }
    }

    /// Creates an event of type `kind` with all other fields unset.
    pub fn new(kind: RequestKind) -> Self {
        RequestEvent {
            kind,
            actor: None,
            token: None,
            client_ip: None,
            user_agent: None,
            registry: None,
            repository: None,
            tag: None,
            digest: None,
            reason: None,
            change: None,
            denied_object: None,
        }
    }
}
