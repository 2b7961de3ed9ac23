//! The names and requests of each kind of policy, for the CLI and the console.

use crate::client::{Call, IntoCall as _};
use crate::endpoint::Json;
use crate::endpoints::access::{GetAccessHistory, GetAccessPolicy};
use crate::endpoints::policy::{
    GetImagePolicy, GetImagePolicyHistory, GetRetentionHistory, GetRetentionPolicy,
};
use crate::endpoints::replication::{GetReplicationHistory, GetReplicationPolicy};
use crate::types::policy::{PolicyHistory, PolicyResponse};

/// A kind of policy.
pub struct PolicyKind {
    /// The name in headings, such as `image`.
    pub name: &'static str,
    /// The CLI command that manages it.
    pub command: &'static str,
    /// Returns the request for a revision, or for the current one.
    pub get: fn(Option<u64>) -> Call<Json<PolicyResponse>>,
    /// Returns the request that lists the revisions.
    pub history: fn() -> Call<Json<PolicyHistory>>,
}

/// The access policy.
pub const ACCESS: PolicyKind = PolicyKind {
    name: "access",
    command: "access",
    get: |revision| GetAccessPolicy { revision }.into_call(),
    history: || GetAccessHistory {}.into_call(),
};

/// The image policy.
pub const IMAGE: PolicyKind = PolicyKind {
    name: "image",
    command: "policy",
    get: |revision| GetImagePolicy { revision }.into_call(),
    history: || GetImagePolicyHistory {}.into_call(),
};

/// The retention policy.
pub const RETENTION: PolicyKind = PolicyKind {
    name: "retention",
    command: "retention",
    get: |revision| GetRetentionPolicy { revision }.into_call(),
    history: || GetRetentionHistory {}.into_call(),
};

/// The replication policy.
pub const REPLICATION: PolicyKind = PolicyKind {
    name: "replication",
    command: "replication",
    get: |revision| GetReplicationPolicy { revision }.into_call(),
    history: || GetReplicationHistory {}.into_call(),
};

/// Returns the kind that a CLI command manages.
pub fn of_command(command: &str) -> Option<&'static PolicyKind> {
    [&ACCESS, &IMAGE, &RETENTION, &REPLICATION].into_iter().find(|kind| kind.command == command)
}
