//! The trust roots for keyless signatures.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::endpoint::{Access, Empty, Json, endpoint};
use crate::types::trust_root::{RefreshResponse, TrustRootChange, TrustRootDocument, TrustRootList};

/// Lists the trust roots.
#[derive(Clone, Debug, Serialize, JsonSchema)]
pub struct ListTrustRoots {}
endpoint!(ListTrustRoots: GET "trust-roots", Access::VIEW, Empty => Json<TrustRootList>);

/// Returns the `trusted_root.json` of a trust root.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct GetTrustRoot {
    /// The root's name.
    pub name: String,
}
endpoint!(GetTrustRoot: GET "trust-roots/{name}", Access::VIEW, Empty => Json<TrustRootDocument>);

/// Stores a trust root.
///
/// A root with the name of a built-in one replaces it, and stops its refreshes.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct ImportTrustRoot {
    /// The root's name.
    pub name: String,
}
endpoint!(ImportTrustRoot: PUT "trust-roots/{name}", Access::ADMIN, Json<TrustRootDocument> => Json<TrustRootChange>);

/// Deletes a stored trust root.
///
/// A built-in root with the same name applies again.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct DeleteTrustRoot {
    /// The root's name.
    pub name: String,
}
endpoint!(DeleteTrustRoot: DELETE "trust-roots/{name}", Access::ADMIN, Empty => Json<TrustRootChange>);

/// Updates the built-in trust roots from their TUF repositories.
#[derive(Clone, Debug, Serialize, JsonSchema)]
pub struct RefreshTrustRoots {}
endpoint!(RefreshTrustRoots: POST "trust-roots/refresh", Access::ADMIN, Empty => Json<RefreshResponse>);
