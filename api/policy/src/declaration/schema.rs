//! The published JSON Schemas, for use in editors. The doc comments of the types are their descriptions.
//!
//! A test checks that they have the same fields as the parsers. A file that conforms can still be invalid.
#![expect(dead_code, reason = "only the schemas of these types are used")]

mod access;
mod replication;
mod retention;

use schemars::JsonSchema;
use schemars::generate::SchemaSettings;

use super::PolicyName;
use crate::image_policy;

/// Returns the schema of a declaration file.
pub fn of_declaration() -> serde_json::Value {
    schema::<Declaration>()
}

/// Returns the schema of a policy.
pub fn of_policy(name: PolicyName) -> serde_json::Value {
    match name {
        PolicyName::Access => schema::<access::AccessPolicy>(),
        PolicyName::Image => image_policy::schema(),
        PolicyName::Retention => schema::<retention::RetentionPolicy>(),
        PolicyName::Replication => schema::<replication::ReplicationPolicy>(),
    }
}

fn schema<T: JsonSchema>() -> serde_json::Value {
    SchemaSettings::draft2020_12().into_generator().into_root_schema_for::<T>().to_value()
}

/// Version of the format. Must be 1.
#[derive(JsonSchema)]
#[schemars(inline)]
struct Version(#[schemars(range(min = 1, max = 1))] u32);

// A list, or a single value in place of it.
#[derive(JsonSchema)]
#[schemars(untagged, inline)]
enum List<T> {
    Many(Vec<T>),
    One(T),
}

// A policy as a mapping, or as a string.
#[derive(JsonSchema)]
#[schemars(untagged, inline)]
enum Embedded<T> {
    Mapping(T),
    Text(String),
}

/// The policies, robot accounts, trust roots and cache pins that `trow apply` sets.
#[derive(JsonSchema)]
#[schemars(deny_unknown_fields)]
struct Declaration {
    version: Version,
    /// Name that the objects record as their source. Required for robot accounts, trust roots and pins, unless another
    /// file or --source sets it.
    source: Option<String>,
    policies: Option<Policies>,
    /// Robot accounts, whose permissions come from the access policy.
    robots: Option<Vec<Robot>>,
}

/// The policies, and the objects that belong to them.
#[derive(JsonSchema)]
#[schemars(rename_all = "camelCase", deny_unknown_fields)]
struct Policies {
    access: Option<Embedded<access::AccessPolicy>>,
    image: Option<Embedded<image_policy::schema::Policy>>,
    retention: Option<Embedded<retention::RetentionPolicy>>,
    replication: Option<Embedded<replication::ReplicationPolicy>>,
    /// Do not apply the replication policy, because the cluster is about to be restored. Default: false.
    hold_replication: Option<bool>,
    /// Trust roots for keyless signatures.
    trust_roots: Option<Vec<TrustRoot>>,
    /// Upstream images to keep in the cache, such as docker.io/library/nginx:1.29.
    pins: Option<Vec<String>>,
    confirm: Option<Confirmations>,
}

/// Confirms changes that are otherwise rejected.
#[derive(JsonSchema)]
#[schemars(deny_unknown_fields)]
struct Confirmations {
    /// Digest of an access policy that may lock out all administrators.
    #[schemars(regex(pattern = r"^sha256:[0-9a-f]{64}$"))]
    lockout: Option<String>,
    /// Objects to take over, such as robot/ci, trust-root/corp, policy/access or pin/docker.io/library/nginx:1.29.
    adopt: Option<List<String>>,
    /// Pruned robot accounts that get their secret back, as the warning names them, such as robot/ci@1799550000000.
    revive: Option<List<String>>,
}

/// A robot account. Requires secretFile or existingSecret.
#[derive(JsonSchema)]
#[schemars(rename_all = "camelCase", deny_unknown_fields)]
struct Robot {
    /// Name of the account, which logs in as robot+NAME.
    name: String,
    /// Groups of the access policy.
    groups: Option<List<String>>,
    /// First day (UTC) on which the secret is rejected, such as 2027-12-31. Also accepts a UTC time, or never.
    #[schemars(regex(pattern = r"^(never|[0-9]{4}-[0-9]{2}-[0-9]{2}(T.+)?)$"))]
    expires: String,
    /// How long the previous secret remains valid after the secret changes. Default: 24h.
    overlap: Option<String>,
    /// File with the secret, relative to this file. Not for the chart.
    secret_file: Option<String>,
    /// Kubernetes Secret with the secret. Only for the chart.
    existing_secret: Option<String>,
    /// Key in that Secret. Default: password.
    secret_key: Option<String>,
}

/// A trust root. Requires file or json.
#[derive(JsonSchema)]
#[schemars(deny_unknown_fields)]
struct TrustRoot {
    /// Name that an identity's trustRoot refers to.
    name: String,
    /// Its trusted_root.json, relative to this file. Not for the chart.
    file: Option<String>,
    /// Text of its trusted_root.json.
    json: Option<String>,
}
