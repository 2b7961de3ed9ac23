//! The schema of the access policy.

use std::collections::BTreeMap;

use schemars::JsonSchema;

use super::{List, Version};
use crate::access::{ClusterPermission, Verb};

/// Controls who can use and administer the registry.
#[derive(JsonSchema)]
#[schemars(deny_unknown_fields)]
pub(super) struct AccessPolicy {
    version: Version,
    /// Trusted OIDC providers, by name.
    issuers: Option<BTreeMap<String, Provider>>,
    /// Members of each group. Robot accounts can also name their groups themselves.
    groups: Option<BTreeMap<String, Option<List<Principal>>>>,
    /// Permissions. They add up, and there are no deny rules.
    rules: Option<List<AccessRule>>,
    /// Tags that cannot be overwritten, and that only administrators can delete.
    immutable: Option<List<ImmutableTags>>,
}

/// An OIDC provider. Requires url or kubernetes.
#[derive(JsonSchema)]
#[schemars(deny_unknown_fields)]
struct Provider {
    /// The provider's iss claim.
    url: Option<String>,
    /// Trust service account tokens of the Kubernetes cluster that Trow runs in.
    kubernetes: Option<bool>,
    /// Required aud claim. With login, this is the client ID.
    audience: String,
    /// PEM certificate of the CA of the provider's server.
    ca: Option<String>,
    /// JSON Web Key Set to use instead of fetching the keys.
    keys: Option<serde_json::Value>,
    login: Option<Login>,
}

/// Enables single sign-on with this provider.
#[derive(JsonSchema)]
#[schemars(deny_unknown_fields)]
struct Login {
    /// External URL of the console, such as `https://trow.example.com/ui/`.
    console: String,
    /// Scopes to request. Default: openid, email, profile and offline_access.
    scopes: Option<List<String>>,
    /// Claim with the username. Default: email.
    username: Option<String>,
    /// Also read claims from the userinfo endpoint. Default: false.
    userinfo: Option<bool>,
    /// Further parameters of the authorization request.
    params: Option<BTreeMap<String, String>>,
}

/// A user, robot+NAME, group:NAME, ISSUER:SUBJECT, users, anyone, or the tokens with certain claims.
#[derive(JsonSchema)]
#[schemars(untagged)]
enum Principal {
    Name(String),
    Claims(Claims),
}

/// Matches the tokens of one provider that have all of these claims.
#[derive(JsonSchema)]
#[schemars(deny_unknown_fields)]
struct Claims {
    /// A name from issuers.
    issuer: String,
    /// Pattern for each claim, with * as a wildcard.
    claims: BTreeMap<String, ClaimValue>,
}

#[derive(JsonSchema)]
#[schemars(untagged, inline)]
enum ClaimValue {
    Pattern(String),
    Flag(bool),
}

/// Grants permissions. Requires can and repos, or cluster.
#[derive(JsonSchema)]
#[schemars(deny_unknown_fields)]
struct AccessRule {
    /// Callers that the rule applies to.
    who: List<Principal>,
    /// Actions on the repositories.
    can: Option<List<Verb>>,
    /// Repository patterns, such as team/**.
    repos: Option<List<String>>,
    /// Repository patterns that this rule leaves out.
    except: Option<List<String>>,
    /// Cluster-wide permissions.
    cluster: Option<List<ClusterPermission>>,
}

/// Makes tags immutable.
#[derive(JsonSchema)]
#[schemars(deny_unknown_fields)]
struct ImmutableTags {
    /// Repository patterns.
    repos: List<String>,
    /// Tag patterns, such as v*.
    tags: List<String>,
}
