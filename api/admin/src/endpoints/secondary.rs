//! What a secondary reads from its primary.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::endpoint::{Access, Empty, Json, endpoint};
use crate::types::secondary::{
    InventoryEntry, PrimaryPage, RepositoryHash, SharedEntry, SharedValue, Successor,
};

/// Lists the repositories of pushed images, each with a hash of its content.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct ListInventory {
    /// Any number, which the response repeats.
    #[serde(default)]
    pub nonce: u64,
    /// The `next` of the previous page.
    pub after: Option<String>,
}
endpoint!(ListInventory: GET "replication/inventory", Access::REPLICATE, Empty => Json<PrimaryPage<RepositoryHash>>);

/// Lists the tags and manifests of a repository of pushed images.
///
/// An absent repository has an empty list.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct ListRepositoryInventory {
    /// The name of the repository.
    pub repo: String,
    /// Any number, which the response repeats.
    #[serde(default)]
    pub nonce: u64,
    /// The `next` of the previous page.
    pub after: Option<String>,
}
endpoint!(ListRepositoryInventory: GET "replication/inventory/repository", Access::REPLICATE, Empty => Json<PrimaryPage<InventoryEntry>>);

/// Lists the policies and accounts that a secondary copies, each with a hash of its value.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct ListShared {
    /// Any number, which the response repeats.
    #[serde(default)]
    pub nonce: u64,
    /// The `next` of the previous page.
    pub after: Option<String>,
}
endpoint!(ListShared: GET "replication/shared", Access::REPLICATE, Empty => Json<PrimaryPage<SharedEntry>>);

/// Returns one of the policies and accounts that a secondary copies.
///
/// The page is empty if it does not exist.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct GetSharedValue {
    /// The `kind` in the list.
    pub kind: String,
    /// The `key` in the list.
    pub key: String,
    /// Any number, which the response repeats.
    #[serde(default)]
    pub nonce: u64,
}
endpoint!(GetSharedValue: GET "replication/shared/value", Access::REPLICATE, Empty => Json<PrimaryPage<SharedValue>>);

/// Lists the records of the ages of upstream images, which a secondary merges with its own.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct ListReleaseAges {
    /// List only the records that have changed after this log index.
    #[serde(default)]
    pub since: u64,
    /// Any number, which the response repeats.
    #[serde(default)]
    pub nonce: u64,
    /// The `next` of the previous page.
    pub after: Option<String>,
}
endpoint!(ListReleaseAges: GET "replication/release-ages", Access::REPLICATE, Empty => Json<PrimaryPage<SharedValue>>);

/// Returns the cluster ID of the site that a read-only cluster is going to follow.
///
/// The cluster asks the remote of its `secondary` rule. The page is empty if it has no such rule, or gets no response.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct GetSuccessor {
    /// Any number, which the response repeats.
    #[serde(default)]
    pub nonce: u64,
}
endpoint!(GetSuccessor: GET "replication/successor", Access::REPLICATE, Empty => Json<PrimaryPage<Successor>>);

/// Records that a secondary has seen the current state.
///
/// A cluster that is rolled back loses the record, by which the secondary notices that. The page is empty.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct Acknowledge {
    /// The secondary's cluster ID.
    pub secondary: String,
    /// Any number, which the response repeats.
    #[serde(default)]
    pub nonce: u64,
}
endpoint!(Acknowledge: POST "replication/acknowledge", Access::REPLICATE, Empty => Json<PrimaryPage<SharedEntry>>);
