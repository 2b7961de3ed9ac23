//! One line of the trail: a CloudEvent in JSON. What is empty is left out.

use std::borrow::Cow;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use serde::{Deserialize, Serialize};
use trow_api_policy::image_policy::Denial;
use trow_raft_types::ClusterId;

/// What the `type` of every line begins with.
pub const PREFIX: &str = "io.trow.";
/// The last millisecond that RFC 3339 can write.
const TIME_MAX: u64 = 253_402_300_799_999;

/// The types of lines.
pub mod kind {
    pub const PUSHED: &str = "io.trow.image.pushed";
    pub const DELETED: &str = "io.trow.image.deleted";
    pub const ACCESS: &str = "io.trow.access.changed";
    pub const POLICY: &str = "io.trow.policy.changed";
    pub const RETENTION: &str = "io.trow.retention.changed";
    pub const ROBOT: &str = "io.trow.robot.changed";
    pub const MEMBER: &str = "io.trow.member.changed";
    pub const CACHE: &str = "io.trow.cache.changed";
    pub const PULLED: &str = "io.trow.image.pulled";
    pub const LOGGED_IN: &str = "io.trow.login.done";
    pub const LOGIN_FAILED: &str = "io.trow.login.failed";
    pub const DENIED: &str = "io.trow.access.denied";
    pub const ADMISSION_DENIED: &str = "io.trow.admission.denied";
    pub const GAP: &str = "io.trow.audit.gap";

    /// Those that every node writes.
    pub const CHANGES: &[&str] = &[PUSHED, DELETED, ACCESS, POLICY, RETENTION, ROBOT, MEMBER, CACHE];
    /// Those that the node writes which answered.
    pub const REQUESTS: &[&str] = &[PULLED, LOGGED_IN, LOGIN_FAILED, DENIED, ADMISSION_DENIED];
}

/// A line. Fields that a later version adds are passed over.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Line<'a> {
    #[serde(borrow)]
    pub specversion: Cow<'a, str>,
    /// Unique together with `source`.
    #[serde(borrow)]
    pub id: Cow<'a, str>,
    #[serde(borrow)]
    pub source: Cow<'a, str>,
    #[serde(borrow, rename = "type")]
    pub kind: Cow<'a, str>,
    /// In UTC and of one length, so that these texts are ordered as the times are.
    #[serde(borrow)]
    pub time: Cow<'a, str>,
    #[serde(borrow, default, skip_serializing_if = "str::is_empty")]
    pub subject: Cow<'a, str>,
    #[serde(borrow)]
    pub data: Data<'a>,
}

/// The details of a line; `docs/reference/audit-records.md` explains them.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Data<'a> {
    #[serde(borrow, skip_serializing_if = "str::is_empty")]
    pub who: Cow<'a, str>,
    #[serde(borrow, skip_serializing_if = "str::is_empty")]
    pub from: Cow<'a, str>,
    #[serde(borrow, skip_serializing_if = "str::is_empty")]
    pub agent: Cow<'a, str>,
    #[serde(borrow, skip_serializing_if = "str::is_empty")]
    pub node: Cow<'a, str>,
    #[serde(borrow, skip_serializing_if = "str::is_empty")]
    pub request: Cow<'a, str>,
    #[serde(borrow, skip_serializing_if = "str::is_empty")]
    pub outcome: Cow<'a, str>,
    #[serde(borrow, skip_serializing_if = "str::is_empty")]
    pub action: Cow<'a, str>,
    #[serde(borrow, skip_serializing_if = "str::is_empty")]
    pub registry: Cow<'a, str>,
    #[serde(borrow, skip_serializing_if = "str::is_empty")]
    pub repository: Cow<'a, str>,
    #[serde(borrow, skip_serializing_if = "str::is_empty")]
    pub tag: Cow<'a, str>,
    #[serde(borrow, skip_serializing_if = "str::is_empty")]
    pub digest: Cow<'a, str>,
    #[serde(borrow, skip_serializing_if = "str::is_empty")]
    pub image: Cow<'a, str>,
    #[serde(borrow, skip_serializing_if = "str::is_empty")]
    pub member: Cow<'a, str>,
    #[serde(borrow, skip_serializing_if = "str::is_empty")]
    pub reason: Cow<'a, str>,
    #[serde(borrow, skip_serializing_if = "str::is_empty")]
    pub namespace: Cow<'a, str>,
    #[serde(borrow, skip_serializing_if = "str::is_empty")]
    pub object: Cow<'a, str>,
    #[serde(borrow, skip_serializing_if = "str::is_empty")]
    pub container: Cow<'a, str>,
    #[serde(borrow, skip_serializing_if = "str::is_empty")]
    pub rule: Cow<'a, str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub denial: Option<Denial>,
    #[serde(borrow, skip_serializing_if = "str::is_empty")]
    pub why: Cow<'a, str>,
    #[serde(borrow, skip_serializing_if = "str::is_empty")]
    pub mode: Cow<'a, str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub count: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub revision: Option<u64>,
    /// With `log_id`, the entries that a gap stands for.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub first_log_id: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub log_id: Option<u64>,
    /// How many lines the entry has, if more than one. It shows an entry that a crash has cut short.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub parts: Option<u64>,
}

impl Data<'_> {
    /// The repository with the tag, or else the digest.
    fn image_name(&self) -> Option<String> {
        match (&*self.repository, &*self.tag, &*self.digest) {
            ("", ..) => None,
            (repository, "", "") => Some(repository.to_owned()),
            (repository, "", digest) => Some([repository, "@", digest].concat()),
            (repository, tag, _) => Some([repository, ":", tag].concat()),
        }
    }
}

impl<'a> Line<'a> {
    /// A line without a subject. `time` is in milliseconds since 1970.
    pub fn new(cluster: ClusterId, id: String, kind: &'static str, time: u64, data: Data<'a>) -> Self {
        Line {
            specversion: "1.0".into(),
            id: id.into(),
            source: format!("/trow/{cluster}").into(),
            kind: kind.into(),
            time: timestamp(time).into(),
            subject: "".into(),
            data,
        }
    }

    /// Says that something is missing which only `node` knew.
    pub fn gap(cluster: ClusterId, node: &'a str, time: u64, reason: String) -> Self {
        let data = Data { node: node.into(), reason: reason.into(), ..Data::default() };
        Line::new(cluster, format!("gap.{:016x}", rand::random::<u64>()), kind::GAP, time, data)
    }

    /// Says that the changes of the log entries after `after`, up to `through`, are missing.
    pub fn gap_in_log(cluster: ClusterId, (after, through): (u64, u64), time: u64, reason: &'a str) -> Self {
        let first = after.saturating_add(1);
        let (first_log_id, log_id) = (Some(first), Some(through));
        let data = Data { reason: reason.into(), first_log_id, log_id, ..Data::default() };
        Line::new(cluster, format!("gap.{first}-{through}"), kind::GAP, time, data)
    }

    /// Makes the image in its details the subject, if there is one.
    pub fn about_image(mut self) -> Self {
        if let Some(image) = self.data.image_name() {
            self.subject = image.into();
        }
        self
    }

    /// None if it is damaged.
    pub fn parse(text: &'a [u8]) -> Option<Self> {
        serde_json::from_slice(text).ok()
    }

    /// Appends it, with its newline.
    pub fn write(&self, to: &mut Vec<u8>) {
        serde_json::to_writer(&mut *to, self).expect("texts and numbers are JSON");
        to.push(b'\n');
    }

    /// Without a newline.
    pub fn to_json(&self) -> String {
        serde_json::to_string(self).expect("texts and numbers are JSON")
    }

    /// Its time in milliseconds since 1970.
    pub fn millis(&self) -> u64 {
        humantime::parse_rfc3339(&self.time).map_or(0, millis)
    }
}

/// The wall clock in milliseconds since 1970.
pub fn now() -> u64 {
    millis(SystemTime::now())
}

/// In milliseconds since 1970.
pub fn millis(time: SystemTime) -> u64 {
    time.duration_since(UNIX_EPOCH).map_or(0, |since| since.as_millis() as u64)
}

/// Milliseconds since 1970, as a line has them.
pub fn timestamp(millis: u64) -> String {
    let time = UNIX_EPOCH + Duration::from_millis(millis.min(TIME_MAX));
    humantime::format_rfc3339_millis(time).to_string()
}

/// At most `max` bytes of a client's text.
pub fn cut(text: &str, max: usize) -> Cow<'_, str> {
    text[..text.floor_char_boundary(max)].into()
}
