//! The current policy's requirements on Kubernetes, and its enforcement status.

use trow_api_policy::image_policy::Policy;
use trow_raft_state::View;

use crate::Kubernetes;

/// The properties of a policy that affect the Kubernetes integration.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct PolicyTraits {
    /// Whether any part of the policy denies Pods. Otherwise it only warns or audits.
    pub(crate) denies: bool,
    /// Whether the policy needs the mutating webhook to pin digests.
    pub(crate) pins: bool,
    /// Whether the policy depends on namespace labels.
    pub(crate) uses_labels: bool,
}

/// A cache of the current policy's traits. Each revision is parsed once, on a blocking thread, because a large
/// policy is slow to parse.
#[derive(Default)]
pub(crate) struct PolicyTraitsCache(Option<(u64, PolicyTraits)>);

impl PolicyTraitsCache {
    /// Returns the current policy's traits, or `None` if no policy is set.
    pub(crate) async fn traits(&mut self, view: &View) -> Result<Option<PolicyTraits>, String> {
        let Some(revision) = view.policy_revision().map_err(|error| error.to_string())? else {
            return Ok(None);
        };
        if let Some((_, known)) = self.0.filter(|(of, _)| *of == revision) {
            return Ok(Some(known));
        }
        let Some(row) = view.policy().map_err(|error| error.to_string())? else { return Ok(None) };
        let read = move || match Policy::parse(&String::from_utf8_lossy(&row.document)) {
            Ok(policy) => PolicyTraits {
                denies: policy.is_enforcing(),
                pins: policy.pins_digests(),
                uses_labels: policy.uses_labels(),
            },
            // A policy that this version cannot parse denies everything.
            Err(_) => PolicyTraits { denies: true, pins: true, uses_labels: false },
        };
        let found = tokio::task::spawn_blocking(read).await.map_err(|error| error.to_string())?;
        self.0 = Some((revision, found));
        Ok(Some(found))
    }
}

/// Whether Kubernetes calls the webhook.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Enforcement {
    /// The nodes serve no webhook.
    Disabled,
    /// The webhook is registered externally.
    Unmanaged,
    /// This node has not tried to register it yet.
    Pending,
    /// The webhook is registered as this policy revision requires.
    Registered(u64),
    /// The webhook is not registered for this revision, for the given reason.
    Missing(u64, String),
}

impl Enforcement {
    /// Returns `Ok` if `revision` is enforced, the reason if it is not, or `None` while that is unknown.
    pub(crate) fn for_revision(&self, revision: u64) -> Option<Result<(), String>> {
        match self {
            Enforcement::Disabled => Some(Err("the admission webhook is disabled".to_owned())),
            Enforcement::Unmanaged => Some(Ok(())),
            Enforcement::Pending => None,
            Enforcement::Registered(of) => (*of == revision).then_some(Ok(())),
            Enforcement::Missing(of, why) => (*of == revision).then(|| Err(why.clone())),
        }
    }
}

impl Kubernetes {
    /// Records whether Kubernetes calls the webhook.
    pub fn set_enforcement(&self, now: Enforcement) {
        self.enforcement.send_if_modified(|known| std::mem::replace(known, now.clone()) != now);
    }

    /// On the leader, returns why Kubernetes may not call the webhook although a policy is set.
    pub fn missing_webhook(&self) -> Option<String> {
        match &*self.enforcement.borrow() {
            Enforcement::Missing(_, why) => Some(why.clone()),
            _ => None,
        }
    }
}
