//! Builds request records and queues them until they are written. Every pull runs this code.

use std::borrow::Cow;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;
use trow_api_admin::audit::record::{AuditRecord, RecordData, kind};
use trow_api_admin::text::truncate;
use trow_api_oci::audit::{DeniedObject, RequestEvent, RequestKind};
use trow_api_oci::http::request_id;
use trow_api_policy::image_policy::Mode;
use trow_raft_types::ClusterId;
use trow_raft_types::clock;

use super::queued_pull;
use super::repeats::Repeats;
use crate::queued_pull::NAME_MAX;

/// The length limits for client-supplied strings, in bytes.
const HEADER_MAX: usize = 160;
const REASON_MAX: usize = 512;
/// The queue's capacity in bytes, about 70,000 pulls. Formatting them takes about twice as much memory.
pub(crate) const QUEUE_MAX: usize = 16 << 20;
/// An upper bound on the length of a record.
const RECORD_MAX: usize = 32 << 10;
/// The number of queued bytes at which the writer is woken.
const WAKE_THRESHOLD: usize = 256 << 10;

pub(crate) struct RequestQueue {
    node: String,
    /// Starts at a random value, so that IDs differ between nodes and between restarts.
    next_id: AtomicU64,
    /// The queued records, and the number dropped because the queue was full.
    queued: Mutex<(Vec<u8>, u64)>,
    /// Empty buffers for reuse: one for the next queue, and one for its formatted text.
    spare: Mutex<(Vec<u8>, Vec<u8>)>,
    repeats: Mutex<Repeats>,
}

impl RequestQueue {
    pub(crate) fn new(node: &str) -> RequestQueue {
        let (node, next_id) = (node.to_owned(), AtomicU64::new(rand::random()));
        RequestQueue {
            node,
            next_id,
            queued: Mutex::default(),
            spare: Mutex::default(),
            repeats: Mutex::default(),
        }
    }

    pub(crate) fn node(&self) -> &str {
        &self.node
    }

    /// Queues a record for `event`. Returns whether the writer should be woken.
    pub(crate) fn record(&self, cluster: ClusterId, event: &RequestEvent<'_>, now: u64) -> bool {
        let request = request_id::current().map(|id| id.to_header());
        let request = request.as_ref().and_then(|id| id.to_str().ok()).unwrap_or_default();
        if event.kind == RequestKind::Pulled {
            let id = self.next_id.fetch_add(1, Ordering::Relaxed);
            return self.push_with(|to| queued_pull::encode(to, [cluster.0, id, now], request, event));
        }
        let (kind, data) = describe(event, &self.node);
        let mut line = AuditRecord::new(cluster, self.id(), kind, now, data).with_image_subject();
        if let Some(reviewed) = event.denied_object {
            describe_review(&mut line, &reviewed);
        }
        if let Some((subject, action)) = event.change {
            line.subject = truncate(subject, NAME_MAX);
            let RecordData { action, repository, .. } = RecordData::of_action(line.subject.clone(), action);
            (line.data.action, line.data.repository) = (action, repository);
        } else if event.kind != RequestKind::LoggedIn {
            let record = AuditRecord { id: "".into(), time: "".into(), ..line.clone() }.to_json();
            if self.repeats.lock().count(record, now) {
                return false;
            }
        }
        line.data.request = request.into();
        self.push(&line)
    }

    /// Queues a record with a `count` for each repeated denial whose window has expired at `now`.
    pub(crate) fn flush_repeats(&self, cluster: ClusterId, now: u64) {
        let ended = self.repeats.lock().expire(now);
        for (record, count) in ended {
            let Some(AuditRecord { kind, subject, data, .. }) = AuditRecord::parse(record.as_bytes()) else {
                continue;
            };
            let data = RecordData { count: Some(count), ..data };
            self.push(&AuditRecord {
                kind,
                subject,
                ..AuditRecord::new(cluster, self.id(), "", clock::now(), data)
            });
        }
    }

    /// Queues a record. Returns whether the writer should be woken.
    pub(crate) fn push(&self, line: &AuditRecord<'_>) -> bool {
        let mut text = Vec::with_capacity(640);
        line.write(&mut text);
        self.push_with(|to| to.extend_from_slice(&text))
    }

    fn push_with(&self, append: impl FnOnce(&mut Vec<u8>)) -> bool {
        let (lines, dropped) = &mut *self.queued.lock();
        let before = lines.len();
        if before + RECORD_MAX <= QUEUE_MAX {
            append(lines);
        } else {
            *dropped += 1;
        }
        before < WAKE_THRESHOLD && lines.len() >= WAKE_THRESHOLD
    }

    /// Passes the queued records to `write`, with the number dropped after them. The buffers are reused.
    pub(crate) fn take(&self, write: impl FnOnce(&[u8], u64)) {
        let (spare, text) = &mut *self.spare.lock();
        let (mut lines, dropped) = std::mem::replace(&mut *self.queued.lock(), (std::mem::take(spare), 0));
        self.format(&lines, text);
        write(text, dropped);
        text.clear();
        text.shrink_to(4 * WAKE_THRESHOLD);
        lines.clear();
        lines.shrink_to(2 * WAKE_THRESHOLD);
        *spare = lines;
    }

    /// Formats the encoded pulls in `queued`, and copies the other records, which are already JSON.
    fn format(&self, mut queued: &[u8], text: &mut Vec<u8>) {
        while !queued.is_empty() {
            if let Some(([cluster, id, time], request, event)) = queued_pull::decode(&mut queued) {
                let data = RecordData { request: request.into(), ..describe(&event, &self.node).1 };
                AuditRecord::new(ClusterId(cluster), format!("{id:016x}"), kind::PULLED, time, data)
                    .with_image_subject()
                    .write(text);
            } else {
                let end = memchr::memchr(b'\n', queued).map_or(queued.len(), |at| at + 1);
                text.extend_from_slice(&queued[..end]);
                queued = &queued[end..];
            }
        }
    }

    fn id(&self) -> String {
        format!("{:016x}", self.next_id.fetch_add(1, Ordering::Relaxed))
    }
}

fn describe<'a>(event: &RequestEvent<'a>, node: &'a str) -> (&'static str, RecordData<'a>) {
    let (kind, outcome) = match (event.kind, event.denied_object.map(|reviewed| reviewed.mode())) {
        (RequestKind::Pulled, _) => (kind::PULLED, "done"),
        (RequestKind::LoggedIn, _) => (kind::LOGGED_IN, "done"),
        (RequestKind::UserChanged, _) => (kind::USER, "done"),
        (RequestKind::AdminAction { is_done }, _) => (kind::ADMIN, if is_done { "done" } else { "unknown" }),
        (RequestKind::LoginFailed, _) => (kind::LOGIN_FAILED, "denied"),
        (RequestKind::Denied, _) => (kind::DENIED, "denied"),
        (RequestKind::AdmissionDenied, None | Some(Mode::Enforce)) => (kind::ADMISSION_DENIED, "denied"),
        (RequestKind::AdmissionDenied, Some(Mode::Warn)) => (kind::ADMISSION_DENIED, "warned"),
        (RequestKind::AdmissionDenied, Some(Mode::Audit)) => (kind::ADMISSION_DENIED, "audited"),
    };
    let text = |text: Option<&'a str>, max| truncate(text.unwrap_or_default(), max);
    let is_dry_run = event.denied_object.is_some_and(|reviewed| reviewed.is_dry_run);
    let data = RecordData {
        who: text(event.actor, NAME_MAX),
        token: text(event.token, HEADER_MAX),
        from: event.client_ip.map_or(Cow::Borrowed(""), |from| from.to_string().into()),
        agent: text(event.user_agent, HEADER_MAX),
        node: node.into(),
        outcome: outcome.into(),
        action: if is_dry_run { "dry-run" } else { "" }.into(),
        registry: text(event.registry, HEADER_MAX),
        repository: text(event.repository, NAME_MAX),
        tag: text(event.tag, HEADER_MAX),
        digest: text(event.digest, HEADER_MAX),
        reason: text(event.reason, REASON_MAX),
        ..RecordData::default()
    };
    (kind, data)
}

/// Adds the details of an admission review.
fn describe_review<'a>(line: &mut AuditRecord<'a>, reviewed: &DeniedObject<'a>) {
    let DeniedObject { kind, namespace, name, image: judged, .. } = *reviewed;
    let owned = |text: String| Cow::Owned(truncate(&text, NAME_MAX).into_owned());
    line.subject = owned(format!("{kind} {namespace}/{name}"));
    let data = &mut line.data;
    (data.namespace, data.object) = (truncate(namespace, HEADER_MAX), owned(format!("{kind} {name}")));
    data.mode = reviewed.mode().as_str().into();
    if let Some(judged) = judged {
        (data.container, data.image) =
            (truncate(judged.container, HEADER_MAX), truncate(&judged.decision.image, NAME_MAX));
        (data.rule, data.why) =
            (owned(judged.decision.rule.to_string()), truncate(&judged.decision.why, REASON_MAX));
        data.denial = judged.decision.denial;
        data.revision = judged.revision;
    }
}
