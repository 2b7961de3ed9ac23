//! What the present policy asks of Kubernetes.

use trow_api_policy::image_policy::Policy;
use trow_raft_state::View;

/// What a policy does.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Traits {
    /// Somewhere it keeps Pods from running. Elsewhere it warns or takes notes, and every Pod runs.
    pub(super) denies: bool,
    /// It depends on labels of namespaces.
    pub(super) uses_labels: bool,
}

/// The traits of the present policy. It is parsed once for each revision and in a thread of its own, since a large one takes
/// long.
#[derive(Default)]
pub(super) struct InForce(Option<(u64, Traits)>);

impl InForce {
    /// None while there is no policy.
    pub(super) async fn traits(&mut self, view: &View) -> Result<Option<Traits>, String> {
        let Some(revision) = view.policy_revision().map_err(|error| error.to_string())? else {
            return Ok(None);
        };
        if let Some((_, known)) = self.0.filter(|(of, _)| *of == revision) {
            return Ok(Some(known));
        }
        let Some(row) = view.policy().map_err(|error| error.to_string())? else { return Ok(None) };
        let read = move || match Policy::parse(&String::from_utf8_lossy(&row.document)) {
            Ok(policy) => Traits { denies: policy.is_enforcing(), uses_labels: policy.uses_labels() },
            // One that this version cannot read denies everything.
            Err(_) => Traits { denies: true, uses_labels: false },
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
    /// Something else registers it.
    Unmanaged,
    /// This node has not tried to register it yet.
    Pending,
    /// It is registered as this revision of the policy requires.
    Registered(u64),
    /// It is not registered for this revision, for this reason.
    Missing(u64, String),
}

impl Enforcement {
    /// Why `revision` is not enforced, if it is not. `None` while that is unknown.
    pub(super) fn of(&self, revision: u64) -> Option<Result<(), String>> {
        match self {
            Enforcement::Disabled => Some(Err("the admission webhook is disabled".to_owned())),
            Enforcement::Unmanaged => Some(Ok(())),
            Enforcement::Pending => None,
            Enforcement::Registered(of) => (*of == revision).then_some(Ok(())),
            Enforcement::Missing(of, why) => (*of == revision).then(|| Err(why.clone())),
        }
    }
}
