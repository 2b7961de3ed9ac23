//! The requests and pages of each kind of policy.

use trow_api_admin::client::{Call, IntoCall as _};
use trow_api_admin::endpoint::Json;
use trow_api_admin::endpoints::access::{GetAccessHistory, GetAccessPolicy};
use trow_api_admin::endpoints::policy::{
    GetImagePolicy, GetImagePolicyHistory, GetRetentionHistory, GetRetentionPolicy,
};
use trow_api_admin::endpoints::replication::{GetReplicationHistory, GetReplicationPolicy};
use trow_api_admin::types::policy::{PolicyHistory, PolicyResponse};

/// A kind of policy.
pub(crate) struct PolicyKind {
    /// The name in headings, such as `image`.
    pub(crate) name: &'static str,
    /// The CLI command that manages it.
    pub(crate) command: &'static str,
    /// Returns the request for a revision, or for the current one.
    pub(crate) get: fn(Option<u64>) -> Call<Json<PolicyResponse>>,
    pub(crate) history: fn() -> Call<Json<PolicyHistory>>,
}

pub(crate) const ACCESS: PolicyKind = PolicyKind {
    name: "access",
    command: "access",
    get: |revision| GetAccessPolicy { revision }.into_call(),
    history: || GetAccessHistory {}.into_call(),
};
pub(crate) const IMAGE: PolicyKind = PolicyKind {
    name: "image",
    command: "policy",
    get: |revision| GetImagePolicy { revision }.into_call(),
    history: || GetImagePolicyHistory {}.into_call(),
};
pub(crate) const RETENTION: PolicyKind = PolicyKind {
    name: "retention",
    command: "retention",
    get: |revision| GetRetentionPolicy { revision }.into_call(),
    history: || GetRetentionHistory {}.into_call(),
};
const REPLICATION: PolicyKind = PolicyKind {
    name: "replication",
    command: "replication",
    get: |revision| GetReplicationPolicy { revision }.into_call(),
    history: || GetReplicationHistory {}.into_call(),
};

/// Returns the kind that a CLI command manages.
pub(crate) fn of_command(command: &str) -> Option<&'static PolicyKind> {
    [&ACCESS, &IMAGE, &RETENTION, &REPLICATION].into_iter().find(|kind| kind.command == command)
}
