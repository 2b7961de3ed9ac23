//! Validates the constraints between settings, and the files that they refer to. Each violation is reported with
//! the setting to change.

use std::time::Duration;

use trow_api_admin::pod_name::ordinal;
use trow_api_policy::duration::{self, InvalidDuration};
use trow_auth::{sso, users};
use trow_kubernetes::Webhooks;
use trow_raft_types::limits::VOTERS_MAX;

use super::address::{is_host, is_host_port};
use super::reader::Reader;
use super::tree::{Auth, Config};
use super::upstream;
use crate::tls::certificate;
use crate::webhook_tls;

/// The maximum replication factor.
const FACTOR_MAX: u32 = 9;
/// The maximum length of a node name.
const NAME_MAX: usize = 63;
/// The maximum length of a zone. Kubernetes node names can be this long, and the chart uses them as zones.
const ZONE_MAX: usize = 253;
/// The minimum time for a graceful shutdown. See `node/src/run/stop.rs`.
const STOP_MIN: Duration = Duration::from_secs(15);
/// The maximum time between two rechecks of a single sign-on user.
const RECHECK_INTERVAL_MAX: Duration = Duration::from_secs(30 * 24 * 3600);

/// The durations that may be months, so that `m` is not clearly minutes.
const PERIODS: [&str; 6] = [
    "gc.grace",
    "cluster.rollback_window",
    "audit.keep",
    "scrub.interval",
    "auth.sso.max_login_age",
    "auth.sso.max_token_ttl",
];

/// Checks all constraints.
pub(super) fn all(config: &Config, r: &mut Reader) {
    cluster(config, r);
    listeners(config, r);
    timers(config, r);
    files(config, r);
    if !(1..=FACTOR_MAX).contains(&config.factor) {
        r.problem("replication.factor", format!("expected 1 to {FACTOR_MAX} replicas"));
    }
    for (key, limit) in [
        ("uploads.max_sessions", config.uploads.max_sessions),
        ("uploads.max_bytes", config.uploads.max_bytes.0),
    ] {
        if limit == 0 {
            r.problem(key, "must be more than 0, or nothing can be pushed");
        }
    }
    upstream::check(&config.upstream, &config.server.hostnames, r);
    if config.cache.low >= config.cache.high {
        r.problem("cache.low_watermark", "must be below cache.high_watermark");
    }
    names(config, r);
    tokens(&config.auth, r);
    super::remote::check(&config.remotes, r);
    super::audit::check(&config.events, r);
    kubernetes(config, r);
}

fn tokens(auth: &Auth, r: &mut Reader) {
    if auth.token_ttl.is_zero() {
        r.problem("auth.token_ttl", "must be more than 0s, or tokens expire immediately");
    }
    if auth.session_ttl.is_zero() {
        r.problem("auth.session_ttl", "must be more than 0s, or sessions expire immediately");
    }
    if !(Duration::from_secs(1)..=RECHECK_INTERVAL_MAX).contains(&auth.sso.recheck_interval) {
        r.problem("auth.sso.recheck_interval", "expected 1s to 30d");
    } else if auth.sso.grace < auth.sso.recheck_interval * 2 {
        r.problem(
            "auth.sso.grace",
            "must be at least twice auth.sso.recheck_interval, or access ends between two rechecks",
        );
    }
    if auth.sso.max_login_age.is_some_and(|age| age.is_zero()) {
        r.problem("auth.sso.max_login_age", "must be more than 0s: for the default, remove the setting");
    }
    if auth.max_token_ttl.is_zero() {
        r.problem("auth.sso.max_token_ttl", "must be more than 0s, or tokens expire immediately");
    }
    for (key, realms) in [("auth.realm", auth.realm.as_slice()), ("auth.extra_realms", &auth.extra_realms)] {
        if realms.iter().any(|realm| !realm.path().ends_with("/v2/token")) {
            r.problem(
                key,
                "expected the external URL of /v2/token, such as https://registry.example.com/v2/token",
            );
        }
    }
}

fn cluster(config: &Config, r: &mut Reader) {
    let cluster = &config.cluster;
    for (key, value, least, most) in
        [("cluster.name", &cluster.name, 1, NAME_MAX), ("cluster.zone", &cluster.zone, 0, ZONE_MAX)]
    {
        let word = |c: char| c.is_ascii_alphanumeric() || matches!(c, '.' | '-' | '_');
        if !(least..=most).contains(&value.len()) || !value.chars().all(word) {
            r.problem(key, format!("{value:?} must be {least} to {most} letters, digits, '.', '-' or '_'"));
        }
    }
    let expect = cluster.bootstrap_expect;
    if expect.is_some_and(|n| n == 0 || n > VOTERS_MAX as u64) {
        let why = format!("expected 1 to {VOTERS_MAX}: start any further nodes without this setting");
        r.problem("cluster.bootstrap_expect", why);
    }
    if expect.is_some_and(|n| n > 1) && cluster.join.is_empty() {
        r.problem(
            "cluster.join",
            "required with cluster.bootstrap_expect: list the addresses of the other nodes",
        );
    }
    for address in &cluster.join {
        if !is_host_port(address) {
            r.problem("cluster.join", format!("expected host:port, not {address:?}"));
        }
    }
    for (name, address) in &cluster.dial {
        if !is_host_port(address) {
            r.problem(format!("cluster.dial.{name}"), format!("expected host:port, not {address:?}"));
        }
    }
    match &cluster.peer_advertise {
        Some(address) if !is_host_port(address) => {
            r.problem("cluster.peer_advertise", format!("expected host:port, not {address:?}"));
        }
        None if cluster.peer_listen.ip().is_unspecified() => {
            let why = format!(
                "required because cluster.peer_listen is {}: set the host:port at which other nodes reach this one",
                cluster.peer_listen
            );
            r.problem("cluster.peer_advertise", why);
        }
        _ => {}
    }
    let alone = cluster.join.is_empty();
    // In Kubernetes the node gets the directory from a Secret.
    let comes_later = !config.kubernetes.statefulset.is_empty() && config.has_own_cluster_dir();
    if !alone && !comes_later && !cluster.dir.join("ca.crt").exists() {
        let why = format!(
            "{} is not a cluster directory, and joining requires one: copy it from another node, or create one for \
             all nodes with `trow cluster init --out DIR`",
            cluster.dir.display()
        );
        r.problem("cluster.dir", why);
    }
}

fn listeners(config: &Config, r: &mut Reader) {
    let listen = config.server.listen;
    if config.auth.anonymous_push && !config.auth.anonymous_pull {
        let why = "anonymous push requires anonymous pull: set this to true, or auth.anonymous_push to false";
        r.problem("auth.anonymous_pull", why);
    }
    let mut taken = vec![("server.listen", listen)];
    let mut others =
        vec![("cluster.peer_listen", config.cluster.peer_listen), ("ops.listen", config.ops_listen)];
    others.extend(config.webhook.listen.map(|address| ("webhook.listen", address)));
    for (key, address) in others {
        let clash = taken.iter().find(|(_, other)| *other == address && address.port() != 0);
        if let Some((other, _)) = clash {
            r.problem(key, format!("{address} is already used by {other}"));
        }
        taken.push((key, address));
    }
}

fn timers(config: &Config, r: &mut Reader) {
    let is_ambiguous = |(key, text): &(&str, &str)| PERIODS.contains(key) && duration::is_ambiguous(text);
    let ambiguous: Vec<String> = r.texts().filter(is_ambiguous).map(|(key, _)| key.to_owned()).collect();
    for key in ambiguous {
        r.problem(&key, InvalidDuration::Ambiguous.to_string());
    }
    if config.server.shutdown_timeout < STOP_MIN {
        let why = "must be at least 15s: the last 10s of a shutdown are reserved for handing over leadership and uploads";
        r.problem("server.shutdown_timeout", why);
    }
    let raft = &config.raft;
    if raft.heartbeat < Duration::from_millis(10) {
        r.problem("raft.heartbeat", "must be at least 10ms");
    } else if raft.election.start < raft.heartbeat * 2 {
        let why = "must start at twice raft.heartbeat or more, or one late heartbeat triggers an election";
        r.problem("raft.election", why);
    }
    if raft.log_limit.0 < 1 << 20 {
        r.problem("raft.log_limit", "must be at least 1MiB");
    }
    if raft.cache_size.0 < 1 << 20 {
        r.problem("raft.cache_size", "must be at least 1MiB");
    }
    if config.gc_grace.is_zero() {
        r.problem(
            "gc.grace",
            "must be more than 0s, or a blob could be deleted before its manifest is pushed",
        );
    }
    if config.uploads.expiry.is_zero() {
        r.problem("uploads.expiry", "must be more than 0s, or no upload can be finished");
    }
}

fn files(config: &Config, r: &mut Reader) {
    for tls in [&config.server.tls, &config.webhook.tls] {
        if let Some(Err(error)) = tls.as_ref().map(certificate::read) {
            error.0.into_iter().for_each(|problem| r.problem(problem.setting, problem.why));
        }
    }
    if let Some(Err(problems)) = config.auth.htpasswd.as_deref().map(users::read) {
        problems.into_iter().for_each(|why| r.problem("auth.htpasswd", why));
    }
    if let Some(Err(why)) = config.auth.sso.client_secret_file.as_deref().map(sso::read_client_secret) {
        r.problem("auth.sso.client_secret_file", why);
    }
    if let Some(Err(why)) = config.webhook.client_ca.as_deref().map(webhook_tls::check_client_ca) {
        r.problem("webhook.client_ca", why);
    }
    let data = &config.data_dir;
    if data.exists() && !data.is_dir() {
        r.problem("data_dir", format!("{} is not a directory", data.display()));
    }
}

fn kubernetes(config: &Config, r: &mut Reader) {
    let ours = &config.kubernetes;
    if config.retention_running && ours.statefulset.is_empty() {
        r.problem(
            "retention.running",
            "requires kubernetes.statefulset: only nodes in Kubernetes can track images in use",
        );
    }
    if config.cache.warm_running && !config.retention_running {
        r.problem("cache.warm_running", "requires retention.running, which tracks the images in use");
    }
    if ours.statefulset.is_empty() {
        if ours.webhooks.is_some() {
            r.problem("kubernetes.webhooks", "requires kubernetes.statefulset");
        }
        return;
    }
    let label = |text: &str| is_host(text) && !text.contains(['.', '_']) && text == text.to_lowercase();
    for (key, name) in
        [("kubernetes.statefulset", &ours.statefulset), ("kubernetes.namespace", &ours.namespace)]
    {
        if !name.is_empty() && !label(name) {
            r.problem(key, format!("expected a name such as \"trow\", not {name:?}"));
        }
    }
    if !ours.pod.is_empty() && ordinal(&ours.statefulset, &ours.pod).is_none() {
        let why = format!(
            "the Pods of the StatefulSet {0} are {0}-0, {0}-1 and so on, not {1:?}",
            ours.statefulset, ours.pod
        );
        r.problem("kubernetes.pod", why);
    }
    if config.cluster.bootstrap_expect.is_some() {
        let why =
            "cannot be used with kubernetes.statefulset: the StatefulSet determines the initial cluster size";
        r.problem("cluster.bootstrap_expect", why);
    }
    if ours.webhooks.is_some() && config.webhook.listen.is_none() {
        r.problem("webhook.listen", "required with kubernetes.webhooks");
    }
    if let Some(Err(why)) = ours.webhooks.as_deref().map(Webhooks::read) {
        r.problem("kubernetes.webhooks", why);
    }
}

/// Checks the names by which clients reach this node.
pub(super) fn names(config: &Config, r: &mut Reader) {
    let webhook = &config.webhook;
    for (key, names) in
        [("server.hostnames", &config.server.hostnames), ("webhook.hostnames", &webhook.hostnames)]
    {
        for name in names.iter().filter(|name| !is_host(name) && !is_host_port(name)) {
            r.problem(key, format!("expected a host name, not {name:?}"));
        }
    }
    let label = |text: &str| !text.is_empty() && is_host(text) && !text.contains('.');
    if !webhook.service.split_once('.').is_some_and(|(service, space)| label(service) && label(space)) {
        let why = format!("expected <service>.<namespace>, not {:?}", webhook.service);
        r.problem("webhook.service", why);
    }
    if webhook.client_names.iter().any(String::is_empty) {
        r.problem("webhook.client_names", "a name is empty");
    }
    if !webhook.client_names.is_empty() && webhook.client_ca.is_none() {
        let why = "requires webhook.client_ca, which enables client certificate verification";
        r.problem("webhook.client_names", why);
    }
    if webhook.max_staleness.is_some_and(|limit| limit.is_zero()) {
        r.problem("webhook.max_staleness", "must be more than 0s, or Pods are denied during every election");
    }
}
