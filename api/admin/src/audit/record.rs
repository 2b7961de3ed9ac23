//! The audit record format: one CloudEvent in JSON per line. Empty fields are omitted.

use std::borrow::Cow;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use trow_api_policy::image_policy::Denial;
use trow_raft_types::ClusterId;
use trow_raft_types::clock::{millis, timestamp};

/// The prefix of every record's `type`.
pub const PREFIX: &str = "io.trow.";
/// The action that removes the blobs of unfinished pushes. Its subject is a repository.
pub const FREED: &str = "blobs-freed";

/// Audit record types.
pub mod kind {
    /// A tag was set, or an untagged manifest was pushed.
    pub const PUSHED: &str = "io.trow.image.pushed";
    /// A tag or an untagged manifest was deleted.
    pub const DELETED: &str = "io.trow.image.deleted";
    /// A rescan found a new vulnerability in a running image.
    pub const VULNERABLE: &str = "io.trow.image.vulnerable";
    /// The access policy or the Kubernetes roles changed, or sessions were revoked.
    pub const ACCESS: &str = "io.trow.access.changed";
    /// The image policy changed.
    pub const POLICY: &str = "io.trow.policy.changed";
    /// The retention policy changed.
    pub const RETENTION: &str = "io.trow.retention.changed";
    /// The replication policy or the state of a rule changed, or a rule found a conflict.
    pub const REPLICATION: &str = "io.trow.replication.changed";
    /// A robot account changed.
    pub const ROBOT: &str = "io.trow.robot.changed";
    /// A single sign-on user changed.
    pub const SSO: &str = "io.trow.sso.changed";
    /// A personal access token was created or revoked.
    pub const TOKEN: &str = "io.trow.token.changed";
    /// The cluster membership changed.
    pub const MEMBER: &str = "io.trow.member.changed";
    /// A cached image was pinned, unpinned or purged.
    pub const CACHE: &str = "io.trow.cache.changed";
    /// An image was exempted from its cooldown, or that approval was revoked.
    pub const COOLDOWN: &str = "io.trow.cooldown.changed";
    /// A trust root was imported or deleted, or a refresh changed it.
    pub const TRUST_ROOT: &str = "io.trow.trust-root.changed";
    /// An administrator performed an action that no other type covers.
    pub const ADMIN: &str = "io.trow.admin.action";
    /// A node loaded an htpasswd file in which a user was added, removed or given another password.
    pub const USER: &str = "io.trow.user.changed";
    /// A manifest was downloaded.
    pub const PULLED: &str = "io.trow.image.pulled";
    /// A client logged in.
    pub const LOGGED_IN: &str = "io.trow.login.done";
    /// A client sent invalid credentials.
    pub const LOGIN_FAILED: &str = "io.trow.login.failed";
    /// A request was denied.
    pub const DENIED: &str = "io.trow.access.denied";
    /// The image policy denied an image.
    pub const ADMISSION_DENIED: &str = "io.trow.admission.denied";
    /// Records are missing.
    pub const GAP: &str = "io.trow.audit.gap";

    /// The types that every node records.
    pub const CHANGES: &[&str] = &[
        PUSHED,
        DELETED,
        VULNERABLE,
        ACCESS,
        POLICY,
        RETENTION,
        REPLICATION,
        ROBOT,
        SSO,
        TOKEN,
        MEMBER,
        CACHE,
        COOLDOWN,
        TRUST_ROOT,
        ADMIN,
    ];
    /// The types that only the node that served the request records. [`ADMIN`] is recorded this way if it
    /// cannot be replicated.
    pub const REQUESTS: &[&str] = &[PULLED, LOGGED_IN, LOGIN_FAILED, DENIED, ADMISSION_DENIED, USER, ADMIN];
}

/// An audit record. Unknown fields from later versions are ignored.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct AuditRecord<'a> {
    /// The CloudEvents version, `1.0`.
    #[serde(borrow)]
    pub specversion: Cow<'a, str>,
    /// Unique together with `source`.
    #[serde(borrow)]
    pub id: Cow<'a, str>,
    /// `/trow/<cluster ID>`.
    #[serde(borrow)]
    pub source: Cow<'a, str>,
    /// The record type, such as `io.trow.image.pushed`.
    #[serde(borrow, rename = "type")]
    pub kind: Cow<'a, str>,
    /// The time in UTC, with a fixed width so that string order equals chronological order.
    #[serde(borrow)]
    pub time: Cow<'a, str>,
    /// The affected object, such as an image.
    #[serde(borrow, default, skip_serializing_if = "str::is_empty")]
    pub subject: Cow<'a, str>,
    /// The details of the event.
    #[serde(borrow)]
    pub data: RecordData<'a>,
}

/// The details of a record. See `docs/reference/audit-records.md`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct RecordData<'a> {
    /// The actor, or `system` for automatic actions.
    #[serde(borrow, skip_serializing_if = "str::is_empty")]
    pub who: Cow<'a, str>,
    /// The name of the personal access token that the actor used.
    #[serde(borrow, skip_serializing_if = "str::is_empty")]
    pub token: Cow<'a, str>,
    /// The client's IP address.
    #[serde(borrow, skip_serializing_if = "str::is_empty")]
    pub from: Cow<'a, str>,
    /// The client's user agent.
    #[serde(borrow, skip_serializing_if = "str::is_empty")]
    pub agent: Cow<'a, str>,
    /// The node that served the request.
    #[serde(borrow, skip_serializing_if = "str::is_empty")]
    pub node: Cow<'a, str>,
    /// The request ID.
    #[serde(borrow, skip_serializing_if = "str::is_empty")]
    pub request: Cow<'a, str>,
    /// `done`, `denied`, `warned`, `audited` or `unknown`.
    #[serde(borrow, skip_serializing_if = "str::is_empty")]
    pub outcome: Cow<'a, str>,
    /// The kind of change, such as `untagged`.
    #[serde(borrow, skip_serializing_if = "str::is_empty")]
    pub action: Cow<'a, str>,
    /// The registry host name that the client used.
    #[serde(borrow, skip_serializing_if = "str::is_empty")]
    pub registry: Cow<'a, str>,
    /// The affected repository.
    #[serde(borrow, skip_serializing_if = "str::is_empty")]
    pub repository: Cow<'a, str>,
    /// The affected tag.
    #[serde(borrow, skip_serializing_if = "str::is_empty")]
    pub tag: Cow<'a, str>,
    /// The digest of the affected manifest.
    #[serde(borrow, skip_serializing_if = "str::is_empty")]
    pub digest: Cow<'a, str>,
    /// The media type of the affected manifest.
    #[serde(borrow, skip_serializing_if = "str::is_empty")]
    pub media_type: Cow<'a, str>,
    /// The `artifactType` of the affected manifest, or the media type of its config.
    #[serde(borrow, skip_serializing_if = "str::is_empty")]
    pub artifact_type: Cow<'a, str>,
    /// The digest of the image that the affected manifest is attached to, for example as a signature.
    #[serde(borrow, skip_serializing_if = "str::is_empty")]
    pub subject: Cow<'a, str>,
    /// The groups of a robot account after the change.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub groups: Option<Vec<String>>,
    /// The image reference in an admission review.
    #[serde(borrow, skip_serializing_if = "str::is_empty")]
    pub image: Cow<'a, str>,
    /// The affected cluster member.
    #[serde(borrow, skip_serializing_if = "str::is_empty")]
    pub member: Cow<'a, str>,
    /// The reason for a denial or gap, or the details of a change.
    #[serde(borrow, skip_serializing_if = "str::is_empty")]
    pub reason: Cow<'a, str>,
    /// The Kubernetes namespace of an admission review.
    #[serde(borrow, skip_serializing_if = "str::is_empty")]
    pub namespace: Cow<'a, str>,
    /// The Kubernetes object under review.
    #[serde(borrow, skip_serializing_if = "str::is_empty")]
    pub object: Cow<'a, str>,
    /// The container that uses the image.
    #[serde(borrow, skip_serializing_if = "str::is_empty")]
    pub container: Cow<'a, str>,
    /// The image policy rule that decided.
    #[serde(borrow, skip_serializing_if = "str::is_empty")]
    pub rule: Cow<'a, str>,
    /// The machine-readable reason for an admission denial.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub denial: Option<Denial>,
    /// The reason for an admission denial, as a message.
    #[serde(borrow, skip_serializing_if = "str::is_empty")]
    pub why: Cow<'a, str>,
    /// The mode of the image policy.
    #[serde(borrow, skip_serializing_if = "str::is_empty")]
    pub mode: Cow<'a, str>,
    /// The number of repeated denials that the record represents.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub count: Option<u64>,
    /// The policy revision.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub revision: Option<u64>,
    /// The first entry that a gap covers. The last is `log_id`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub first_log_id: Option<u64>,
    /// The index of the change in the Raft log. For a gap, the last missing index.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub log_id: Option<u64>,
    /// The number of records for the entry, if more than one. Used to detect an entry truncated by a crash.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub parts: Option<u64>,
}

impl<'a> RecordData<'a> {
    /// Returns the details of an `action` on `subject`.
    pub fn of_action(subject: Cow<'a, str>, action: &'a str) -> Self {
        let repository = if action == FREED { subject } else { "".into() };
        RecordData { action: action.into(), repository, ..RecordData::default() }
    }

    /// Returns the repository with its tag, or with its digest if there is no tag.
    fn image_name(&self) -> Option<String> {
        match (&*self.repository, &*self.tag, &*self.digest) {
            ("", ..) => None,
            (repository, "", "") => Some(repository.to_owned()),
            (repository, "", digest) => Some([repository, "@", digest].concat()),
            (repository, tag, _) => Some([repository, ":", tag].concat()),
        }
    }
}

impl<'a> AuditRecord<'a> {
    /// Creates a record without a subject. `time` is in milliseconds since the Unix epoch.
    pub fn new(cluster: ClusterId, id: String, kind: &'a str, time: u64, data: RecordData<'a>) -> Self {
        AuditRecord {
            specversion: "1.0".into(),
            id: id.into(),
            source: format!("/trow/{cluster}").into(),
            kind: kind.into(),
            time: timestamp(time).into(),
            subject: "".into(),
            data,
        }
    }

    /// Creates a gap for missing records that were local to `node`.
    pub fn gap(cluster: ClusterId, node: &'a str, time: u64, reason: String) -> Self {
        let data = RecordData { node: node.into(), reason: reason.into(), ..RecordData::default() };
        AuditRecord::new(cluster, format!("gap.{:016x}", rand::random::<u64>()), kind::GAP, time, data)
    }

    /// Creates a gap for the changes of the log entries after `after`, up to and including `through`.
    pub fn gap_in_log(cluster: ClusterId, (after, through): (u64, u64), time: u64, reason: &'a str) -> Self {
        let first = after.saturating_add(1);
        let (first_log_id, log_id) = (Some(first), Some(through));
        let data = RecordData { reason: reason.into(), first_log_id, log_id, ..RecordData::default() };
        AuditRecord::new(cluster, format!("gap.{first}-{through}"), kind::GAP, time, data)
    }

    /// Sets the subject to the image in the record's details, if any.
    pub fn with_image_subject(mut self) -> Self {
        if let Some(image) = self.data.image_name() {
            self.subject = image.into();
        }
        self
    }

    /// Parses a record, or returns `None` if it is corrupt.
    pub fn parse(text: &'a [u8]) -> Option<Self> {
        serde_json::from_slice(text).ok()
    }

    /// Appends the record as JSON, followed by a newline.
    pub fn write(&self, to: &mut Vec<u8>) {
        serde_json::to_writer(&mut *to, self).expect("texts and numbers are JSON");
        to.push(b'\n');
    }

    /// Returns the record as JSON, without a newline.
    pub fn to_json(&self) -> String {
        serde_json::to_string(self).expect("texts and numbers are JSON")
    }

    /// Returns the record's time in milliseconds since the Unix epoch.
    pub fn millis(&self) -> u64 {
        humantime::parse_rfc3339(&self.time).map_or(0, millis)
    }
}
