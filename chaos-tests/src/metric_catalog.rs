//! Every metric that a node exports, with its type, its labels and whether its value changes.
//!
//! Tests compare this list with real scrapes in both directions, and with the dashboard, the alerts and their runbooks.
//! No label has a value that a client can choose.

use std::collections::BTreeMap;

/// The allowed values of a label.
#[derive(Clone, Copy, Debug)]
pub enum Values {
    /// One of these.
    OneOf(&'static [&'static str]),
    /// A number, such as a status or a bucket's bound.
    Number,
    /// Build information.
    Build,
    /// An upstream registry: the configured ones, and a bounded number of others.
    Host,
    /// The name of a configured webhook endpoint.
    Receiver,
    /// A policy rule: one of a few kinds, or a bounded index into the allow or deny list.
    Rule,
    /// The name of a robot account, which only administrators choose.
    Robot,
    /// The name of a replication rule, which only administrators choose.
    ReplicationRule,
    /// The name of an OIDC provider in the access policy.
    Issuer,
    /// The name of a trust root, which only administrators choose.
    TrustRoot,
    /// The zone of a member.
    Zone,
}

/// Whether the test must observe a metric change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Changes {
    /// The scenario makes it change.
    Here,
    /// It describes the process, and is constant.
    Never,
    /// It changes only in a situation that the scenario does not create, such as a full disk. Another test sees it
    /// change.
    Elsewhere,
}

/// One family of metrics.
#[derive(Clone, Copy, Debug)]
pub struct Metric {
    /// The family's name, without `_total`, as in the scrape's metadata.
    pub name: &'static str,
    /// `counter`, `gauge`, `histogram`, `info`.
    pub kind: &'static str,
    /// Its labels, apart from a histogram's `le`.
    pub labels: &'static [(&'static str, Values)],
    /// Whether the test must observe it change.
    pub changes: Changes,
}

use Changes::{Elsewhere, Here, Never};
use Values::{Build, Host, Issuer, Number, OneOf, Receiver, ReplicationRule, Robot, Rule, TrustRoot, Zone};

const fn metric(
    kind: &'static str,
    name: &'static str,
    labels: &'static [(&'static str, Values)],
    changes: Changes,
) -> Metric {
    Metric { name, kind, labels, changes }
}

const ROUTES: Values = OneOf(&[
    "base",
    "catalog",
    "extensions",
    "token",
    "blob",
    "uploads",
    "upload",
    "manifest",
    "tags",
    "referrers",
    "admin",
    "console",
    "validate",
    "mutate",
    "other",
]);
const VERDICTS: Values = OneOf(&["allow", "deny", "warn", "audit"]);
const METHODS: Values = OneOf(&["GET", "HEAD", "POST", "PUT", "PATCH", "DELETE", "OPTIONS", "other"]);
const WAYS: Values = OneOf(&["in", "out"]);
const PROBLEMS: Values = OneOf(&[
    "deletion_failed",
    "htpasswd_invalid",
    "links_broken",
    "log_diverged",
    "stop_delayed",
    "store_failed",
    "log_corrupt",
    "log_entries_lost",
    "log_incomplete",
    "overlooked_node",
    "scrub_aborted",
    "second_cluster",
    "unreadable_blobs",
    "unrecovered_changes",
]);
const WARNINGS: Values = OneOf(&[
    "clock_skew",
    "event_sink_unreachable",
    "images_in_use_evicted",
    "kubernetes_error",
    "kubernetes_unreachable",
    "oidc_unreachable",
    "peer_unreachable",
    "release_dates_unavailable",
    "remote_unreachable",
    "upstream_auth_file",
    "upstream_credentials_rejected",
    "upstream_rate_limited",
    "upstream_unreachable",
    "webhook_missing",
]);
const TRAILS: Values = OneOf(&["changes", "requests"]);
const FATES: Values = OneOf(&["due", "undo", "waiting", "shared"]);
const OUTCOMES: Values = OneOf(&["done", "refused", "too_large", "busy", "no_leader", "unknown"]);

/// All metrics, grouped by subject.
pub const METRICS: &[Metric] = &[
    metric(
        "counter",
        "trow_http_requests",
        &[("route", ROUTES), ("method", METHODS), ("code", Number)],
        Here,
    ),
    metric("histogram", "trow_http_request_seconds", &[("route", ROUTES), ("method", METHODS)], Here),
    metric("counter", "trow_blob_bytes", &[("direction", WAYS)], Here),
    metric("gauge", "trow_raft_term", &[], Here),
    metric("gauge", "trow_raft_applied_index", &[], Here),
    metric("gauge", "trow_raft_commit_index", &[], Here),
    metric("counter", "trow_raft_applied_entries", &[], Here),
    metric("counter", "trow_raft_apply_seconds", &[], Here),
    metric("gauge", "trow_raft_is_leader", &[], Here),
    metric("gauge", "trow_raft_quorum", &[], Here),
    metric("counter", "trow_raft_elections", &[], Here),
    metric("counter", "trow_raft_proposals", &[("outcome", OUTCOMES)], Here),
    metric("histogram", "trow_raft_proposal_seconds", &[], Here),
    metric("counter", "trow_raft_reads", &[], Here),
    metric("counter", "trow_raft_read_rounds", &[("result", OneOf(&["confirmed", "failed"]))], Here),
    metric("gauge", "trow_raft_log_bytes", &[], Here),
    metric("gauge", "trow_raft_purged_index", &[], Here),
    metric("counter", "trow_raft_log_fsyncs", &[], Here),
    metric("histogram", "trow_raft_log_fsync_seconds", &[], Here),
    metric("histogram", "trow_raft_checkpoint_seconds", &[], Here),
    metric("counter", "trow_raft_snapshots", &[("direction", WAYS)], Here),
    metric("counter", "trow_raft_snapshot_bytes", &[("direction", WAYS)], Here),
    metric("counter", "trow_raft_installs", &[], Here),
    metric("gauge", "trow_members", &[("state", OneOf(&["up", "down", "joining", "draining"]))], Here),
    metric("gauge", "trow_node_problem", &[("kind", PROBLEMS)], Elsewhere),
    metric("gauge", "trow_node_warning", &[("kind", WARNINGS)], Elsewhere),
    metric("gauge", "trow_backup_last_success_timestamp_seconds", &[], Here),
    metric("gauge", "trow_shared_zones", &[], Elsewhere),
    metric("gauge", "trow_partitions", &[("state", OneOf(&["ready", "moving"]))], Here),
    metric("gauge", "trow_durable_blobs", &[], Here),
    metric("gauge", "trow_durable_blob_bytes", &[], Here),
    metric("gauge", "trow_under_replicated_blobs", &[], Here),
    metric("gauge", "trow_uncounted_partitions", &[], Elsewhere),
    metric("gauge", "trow_away_blobs", &[], Here),
    metric("gauge", "trow_lost_blobs", &[], Here),
    metric("counter", "trow_damaged_blobs", &[], Here),
    metric("counter", "trow_scrub_bytes", &[], Here),
    metric("gauge", "trow_scrub_ended_timestamp_seconds", &[], Here),
    metric("gauge", "trow_scrub_state_wrong", &[], Elsewhere),
    metric("counter", "trow_gc_reclaimed_blobs", &[], Here),
    metric("counter", "trow_gc_reclaimed_bytes", &[], Here),
    metric("gauge", "trow_gc_unused_blobs", &[("fate", FATES)], Here),
    metric("gauge", "trow_gc_unused_bytes", &[("fate", FATES)], Here),
    metric("gauge", "trow_gc_unknown_files", &[], Elsewhere),
    metric("gauge", "trow_gc_unknown_bytes", &[], Elsewhere),
    metric("gauge", "trow_quarantined_files", &[], Here),
    metric("gauge", "trow_quarantined_bytes", &[], Here),
    metric("gauge", "trow_unreadable_blobs", &[], Elsewhere),
    metric("counter", "trow_blob_read_errors", &[], Elsewhere),
    metric("gauge", "trow_disk_inodes", &[("kind", OneOf(&["total", "free"]))], Elsewhere),
    metric("gauge", "trow_disk_slow", &[], Elsewhere),
    metric("gauge", "trow_repair_queue_blobs", &[], Here),
    metric("counter", "trow_repair_fetches", &[("result", OneOf(&["done", "failed"]))], Here),
    metric("counter", "trow_repair_bytes", &[], Here),
    metric(
        "counter",
        "trow_hot_cache_reads",
        &[("cache", OneOf(&["manifest", "blob", "chunk"])), ("result", OneOf(&["hit", "miss"]))],
        Here,
    ),
    metric("gauge", "trow_hot_cache_bytes", &[("cache", OneOf(&["manifest", "blob", "chunk"]))], Here),
    metric("gauge", "trow_uploads", &[("role", OneOf(&["home", "mirror"]))], Here),
    metric("gauge", "trow_upload_bytes", &[], Here),
    metric("gauge", "trow_uploads_used_ratio", &[], Here),
    metric("gauge", "trow_cache_bytes", &[], Here),
    metric(
        "counter",
        "trow_cache_tag_checks",
        &[("result", OneOf(&["same", "moved", "gone", "failed"]))],
        Here,
    ),
    metric(
        "counter",
        "trow_cache_manifest_answers",
        &[("result", OneOf(&["given", "stale", "missing", "refused", "unavailable"]))],
        Here,
    ),
    metric("gauge", "trow_cache_fills_in_flight", &[], Here),
    metric("counter", "trow_cache_fills", &[("result", OneOf(&["kept", "passed", "failed"]))], Here),
    metric(
        "counter",
        "trow_cache_blob_reads",
        &[("source", OneOf(&["here", "shared", "fill", "straight", "durable", "peer"]))],
        Here,
    ),
    metric("counter", "trow_cache_records", &[("result", OneOf(&["recorded", "dropped", "failed"]))], Here),
    metric(
        "counter",
        "trow_upstream_requests",
        &[
            ("host", Host),
            ("method", OneOf(&["GET", "HEAD"])),
            (
                "kind",
                OneOf(&[
                    "manifest",
                    "blob",
                    "token",
                    "tags",
                    "referrers",
                    "release_date",
                    "trust_root",
                    "probe",
                ]),
            ),
            ("code", Number),
        ],
        Here,
    ),
    metric("gauge", "trow_upstream_requests_in_flight", &[("host", Host)], Here),
    metric("gauge", "trow_upstream_ratelimit_limit", &[("host", Host)], Here),
    metric("gauge", "trow_upstream_ratelimit_remaining", &[("host", Host)], Here),
    metric("counter", "trow_cache_evicted_blobs", &[], Elsewhere),
    metric("counter", "trow_cache_evicted_bytes", &[], Elsewhere),
    metric("gauge", "trow_disk_bytes", &[("kind", OneOf(&["total", "free", "blobs"]))], Here),
    metric(
        "counter",
        "trow_peer_bytes",
        &[("kind", OneOf(&["raft", "control", "blob"])), ("direction", WAYS)],
        Here,
    ),
    metric("counter", "trow_peer_zone_bytes", &[("zone", Zone), ("direction", WAYS)], Here),
    metric(
        "counter",
        "trow_read_cache_requests",
        &[("result", OneOf(&["hit", "shared", "miss", "bypass"]))],
        Elsewhere,
    ),
    metric("counter", "trow_read_cache_evictions", &[("reason", OneOf(&["space", "corrupt"]))], Elsewhere),
    metric("gauge", "trow_read_cache_bytes", &[], Elsewhere),
    metric("gauge", "trow_read_cache_capacity_bytes", &[], Never),
    metric("gauge", "trow_read_cache_fills_in_flight", &[], Elsewhere),
    metric("gauge", "trow_issuer_keys", &[("issuer", Issuer)], Here),
    metric("gauge", "trow_issuer_keys_age_seconds", &[("issuer", Issuer)], Here),
    metric("counter", "trow_issuer_fetch_failures", &[("issuer", Issuer)], Here),
    metric("counter", "trow_sso_logins", &[("result", OneOf(&["ok", "rejected", "unavailable"]))], Here),
    metric("counter", "trow_sso_rechecks", &[("result", OneOf(&["ok", "rejected", "outage"]))], Here),
    metric(
        "gauge",
        "trow_sso_users",
        &[("state", OneOf(&["active", "expired", "suspended", "blocked"]))],
        Here,
    ),
    metric("gauge", "trow_sso_rechecks_failing", &[], Here),
    metric("gauge", "trow_sso_users_mass_suspended", &[], Elsewhere),
    metric("gauge", "trow_sso_users_unchecked", &[], Elsewhere),
    metric("gauge", "trow_robot_secrets_exposed", &[], Elsewhere),
    metric("gauge", "trow_scoped_robot_expiry_timestamp_seconds", &[("robot", Robot)], Here),
    metric("gauge", "trow_scoped_robots", &[("state", OneOf(&["valid", "expiring", "expired"]))], Here),
    metric(
        "gauge",
        "trow_cache_images_in_use",
        &[("state", OneOf(&["complete", "incomplete", "unknown"]))],
        Elsewhere,
    ),
    metric("gauge", "trow_cooldown_digests", &[], Elsewhere),
    metric("gauge", "trow_trust_root_age_seconds", &[("root", TrustRoot)], Elsewhere),
    metric(
        "counter",
        "trow_signature_verifications",
        &[("result", OneOf(&["signed", "unsigned", "unknown"]))],
        Elsewhere,
    ),
    metric("counter", "trow_scan_results", &[("result", OneOf(&["scanned", "failed", "rejected"]))], Here),
    metric("gauge", "trow_scan_queue", &[], Here),
    metric("gauge", "trow_scan_worker_timestamp_seconds", &[], Here),
    metric("gauge", "trow_scan_database_timestamp_seconds", &[], Here),
    metric(
        "gauge",
        "trow_scan_running_images",
        &[("state", OneOf(&["not_scanned", "critical", "high", "incomplete", "lower", "clean"]))],
        Elsewhere,
    ),
    metric(
        "gauge",
        "trow_scan_idle_images",
        &[("state", OneOf(&["not_scanned", "critical", "high", "incomplete", "lower", "clean"]))],
        Elsewhere,
    ),
    metric("counter", "trow_audit_lines", &[("kind", TRAILS)], Here),
    metric("counter", "trow_audit_lost_lines", &[("kind", TRAILS)], Elsewhere),
    metric("gauge", "trow_audit_bytes", &[("kind", TRAILS)], Here),
    metric("counter", "trow_events_sent", &[("receiver", Receiver)], Elsewhere),
    metric("counter", "trow_events_failures", &[("receiver", Receiver)], Elsewhere),
    metric("counter", "trow_events_gaps", &[("receiver", Receiver)], Elsewhere),
    metric("gauge", "trow_events_set_aside", &[("receiver", Receiver)], Elsewhere),
    metric("gauge", "trow_events_waiting_since_timestamp_seconds", &[("receiver", Receiver)], Elsewhere),
    metric("gauge", "trow_kubernetes_silent_since_timestamp_seconds", &[], Elsewhere),
    metric("gauge", "trow_replication_lag_seconds", &[("rule", ReplicationRule)], Elsewhere),
    metric("gauge", "trow_replication_max_lag_seconds", &[("rule", ReplicationRule)], Elsewhere),
    metric("gauge", "trow_replication_rule_held", &[("rule", ReplicationRule)], Elsewhere),
    metric(
        "gauge",
        "trow_replication_queue",
        &[("rule", ReplicationRule), ("state", OneOf(&["waiting", "failed"]))],
        Elsewhere,
    ),
    metric("counter", "trow_replication_bytes", &[("rule", ReplicationRule)], Elsewhere),
    metric("counter", "trow_replication_conflicts", &[("rule", ReplicationRule)], Elsewhere),
    metric(
        "counter",
        "trow_replication_relayed",
        &[("result", OneOf(&["served", "not_found", "failed"]))],
        Elsewhere,
    ),
    // These two change only on Kubernetes, as in the server's `run::tests::declaration`.
    metric("gauge", "trow_declaration_failed", &[], Elsewhere),
    metric("gauge", "trow_declaration_overridden_policies", &[], Elsewhere),
    metric("gauge", "trow_robot_expiry_timestamp_seconds", &[("robot", Robot)], Here),
    metric("gauge", "trow_tls_certificate_expiry_timestamp_seconds", &[], Here),
    metric("counter", "trow_admission_decisions", &[("verdict", VERDICTS), ("rule", Rule)], Here),
    metric(
        "histogram",
        "trow_admission_review_seconds",
        &[("webhook", OneOf(&["validate", "mutate"]))],
        Here,
    ),
    metric("gauge", "trow_webhook_certificate_expiry_timestamp_seconds", &[], Here),
    metric("gauge", "trow_webhook_ca_expiry_timestamp_seconds", &[], Here),
    metric("gauge", "trow_peer_certificate_expiry_timestamp_seconds", &[], Here),
    metric("info", "trow_build", &[("version", Build), ("revision", Build)], Never),
    metric("counter", "process_cpu_seconds", &[], Here),
    metric("gauge", "process_resident_memory_bytes", &[], Here),
    metric("gauge", "process_virtual_memory_bytes", &[], Here),
    metric("gauge", "process_threads", &[], Here),
    metric("gauge", "process_open_fds", &[], Here),
    metric("gauge", "process_max_fds", &[], Never),
    metric("gauge", "process_start_time_seconds", &[], Here),
];

impl Metric {
    /// Returns the names of its samples, as used in queries.
    pub fn samples(&self) -> Vec<String> {
        let suffixes: &[&str] = match self.kind {
            "counter" => &["_total"],
            "info" => &["_info"],
            "histogram" => &["_bucket", "_sum", "_count"],
            _ => &[""],
        };
        suffixes.iter().map(|suffix| format!("{}{suffix}", self.name)).collect()
    }

    /// Validates the labels of a sample, and returns the first problem.
    pub fn judge(&self, labels: &BTreeMap<String, String>) -> Option<String> {
        let histogram = [("le", Number)];
        let more = if self.kind == "histogram" { &histogram[..] } else { &[] };
        let allowed: BTreeMap<&str, Values> = self.labels.iter().chain(more).copied().collect();
        let strange = labels.iter().find(|(key, value)| match allowed.get(key.as_str()) {
            Some(OneOf(values)) => !values.contains(&value.as_str()),
            Some(Number) => value.parse::<f64>().is_err(),
            Some(Build | Host | Issuer | Receiver | TrustRoot) => value.is_empty(),
            Some(Zone) => false,
            Some(Rule) => !is_rule(value),
            Some(ReplicationRule) => value.is_empty(),
            Some(Robot) => !value.starts_with("robot+"),
            None => true,
        });
        if let Some((key, value)) = strange {
            return Some(format!("{} has {key}={value:?}", self.name));
        }
        let missing = self.labels.iter().find(|(key, _)| !labels.contains_key(*key));
        missing.map(|(key, _)| format!("{} lacks the label {key}", self.name))
    }
}

/// Whether `value` is a list entry such as `allow[0]`, or one of the other kinds of rule.
fn is_rule(value: &str) -> bool {
    let kinds = ["default", "forbidTags", "requireDigest", "notSet", "unreadable", "noQuorum"];
    let place = ["allow[", "deny["].iter().find_map(|list| value.strip_prefix(list)?.strip_suffix(']'));
    kinds.contains(&value) || place.is_some_and(|n| n.trim_end_matches('+').parse::<u32>().is_ok())
}
