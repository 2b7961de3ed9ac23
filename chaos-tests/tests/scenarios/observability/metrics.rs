//! Every metric matches the catalog, and changes during a series of faults.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use chaos_tests::client::{Client, location};
use chaos_tests::cluster::{Cluster, Plan};
use chaos_tests::content::Content;
use chaos_tests::fault::{Corruption, damage};
use chaos_tests::image::{Image, MANIFEST};
use chaos_tests::issuer::UserAgent;
use chaos_tests::issuer::{Algorithm, Behaviour, Issuer};
use chaos_tests::lagging_follower;
use chaos_tests::metric_catalog::METRICS;
use chaos_tests::process::Node;
use chaos_tests::report::scenario;
use chaos_tests::scan::{Artifact, LOG4SHELL, Scanner};
use chaos_tests::upstream::{Effect, Hold, Kind, Rule, Upstream};
use chaos_tests::webhook::{Decision, Webhook};
use rcgen::{CertificateParams, KeyPair};
use reqwest::Method;
use trow_raft_types::Digest;

use super::watch::Watch;
use crate::replication::rules::{add, with_mock};
use crate::sso::fixture as sso;

const REPO: &str = "seen/image";
const INDEX: &str = "application/vnd.oci.image.index.v1+json";
/// Two copies on three nodes, so that a blob can be where it does not belong; a grace so short that
/// repair begins while a node is away, and a rate so low that it is seen; a log so short that it is
/// cut, and who was away is sent the state.
const CONFIG: &str = "replication.factor = 2\nrepair.grace = \"2s\"\nrepair.rate = \"2MiB/s\"\n\
     uploads.max_bytes = \"64MiB\"\nraft.log_limit = \"1MiB\"\ncache.high = \"100%\"\ncache.low = \"99%\"\n\
     gc.interval = \"1s\"\n";
const LIMIT: Duration = Duration::from_secs(60);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_metric_is_listed_and_none_is_constant() {
    scenario("metrics", Duration::from_secs(240), run()).await;
}

#[test]
fn metrics_are_named_as_prometheus_asks() {
    let plain = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '_';
    for (index, metric) in METRICS.iter().enumerate() {
        let name = metric.name;
        assert!(METRICS[..index].iter().all(|other| other.name != name), "{name} is listed twice");
        assert!(name.chars().all(plain), "{name}");
        assert!(name.starts_with("trow_") || name.starts_with("process_"), "{name} does not say whose it is");
        assert!(!name.ends_with("_total") && !name.ends_with("_info"), "{name}: the kind brings the suffix");
        for unit in ["_ms", "_millis", "_milliseconds", "_minutes", "_kib", "_mib", "_kilobytes", "_percent"]
        {
            assert!(!name.contains(unit), "{name} is in no base unit");
        }
        assert!(metric.kind != "histogram" || name.ends_with("_seconds"), "{name} has no unit");
        for (label, _) in metric.labels {
            assert!(label.chars().all(plain) && *label != "le", "{name}: {label}");
        }
    }
}

async fn run() -> Result<()> {
    let mut watch = Watch::default();
    let upstream = Upstream::start().await?;
    // A receiver has its metrics even if it is sent nothing.
    let receiver = std::net::TcpListener::bind("127.0.0.1:0")?;
    let events = format!("[events.idle]\nurl = \"http://{}\"\nrepos = [\"none\"]", receiver.local_addr()?);
    let config = format!("{CONFIG}{}\n{events}", upstream.settings("docker.io"));
    let mut cluster = Cluster::prepare(Plan::of(3).config(&config)).await?;
    watch.nodes_of(&cluster);
    for node in &mut cluster.nodes {
        let mut webhook: SocketAddr = node.ops.parse()?;
        webhook.set_port(webhook.port() + 1);
        node.command.extend(["--webhook-listen".to_owned(), webhook.to_string()]);
    }
    cluster.start_all().await?;
    let nodes = cluster.clients();
    let mut pushed = Vec::new();
    for (index, client) in nodes.iter().cycle().take(6).enumerate() {
        let image = Image::random(&[300_000, 1_500_000]);
        ensure!(image.push(client, REPO, &format!("v{index}")).await?.status == 201, "push {index}");
        pushed.push(image);
    }
    read_and_delete(&cluster, &nodes, &pushed).await?;
    pull_through(&upstream, &nodes[0], &watch).await?;
    another_authority(&cluster, &watch).await?;
    a_robot_gets_more_time(&cluster, &watch).await?;
    let token = nodes[0].start_upload(REPO).await?;
    let open = location(&token).context("an upload")?;
    ensure!(nodes[0].patch(&open, Content::random(1 << 20)).await?.status == 202, "a chunk");
    watch.until("trow_upload_bytes", "", |bytes| bytes > 0.0).await?;
    cluster.settled(LIMIT).await?;

    a_backup_succeeds(&cluster, &watch).await?;
    garbage_goes(&cluster, &nodes[0], &watch).await?;
    lose_the_leader(&mut cluster, &watch).await?;
    one_is_damaged(&cluster, &nodes, &pushed[1], &watch).await?;
    cluster.admin.run(&cluster.nodes[0].client, &["scrub"]).await?;
    watch.once("trow_scrub_ended_timestamp_seconds").await?;
    all_is_lost(&mut cluster, &pushed[2].blobs[1].0, &watch).await?;
    issuer_comes_back(&mut watch).await?;
    an_image_is_scanned(&mut watch).await?;
    a_policy_uses_a_trust_root(&mut watch).await?;
    a_registry_is_migrated(&mut watch).await?;
    the_only_log_is_rebuilt(&mut watch).await?;
    let speaks_tls = certificate_changes(&mut watch).await?;
    watch.check()?;
    speaks_tls.done();
    cluster.done();
    Ok(())
}

/// Images of another registry, whose limit and what is left of it change.
async fn pull_through(upstream: &Upstream, client: &Client, watch: &Watch) -> Result<()> {
    for (limit, left) in [(100, 7), (200, 6)] {
        let (image, hold) = (Image::random(&[1_000_000]), Hold::default());
        let tag = format!("v{limit}");
        upstream.add("library/app", &tag, &image);
        upstream.clear_rules();
        upstream.rule(Rule::new(Effect::Header("ratelimit-limit", format!("{limit};w=21600"))));
        upstream.rule(Rule::new(Effect::Header("ratelimit-remaining", format!("{left};w=21600"))));
        upstream.rule(Rule::new(Effect::StallAfter(1000, hold.clone())).kind(Kind::Blob));
        let repo = "f/docker.io/library/app";
        ensure!(client.manifest(repo, &tag).await?.body == image.manifest, "the manifest of {tag}");
        // One node fetches all manifests of a repository, and it must be scraped in both rounds. Any node may
        // fetch the layer, and would then end the wait early by reporting the same values.
        for (name, value) in [("limit", limit), ("remaining", left)] {
            let name = format!("trow_upstream_ratelimit_{name}");
            watch.until(&name, "", |seen| seen == f64::from(value)).await?;
        }
        let layer = image.blobs[1].0;
        let (pulled, seen) = tokio::join!(client.pull_blob(repo, &layer), async {
            let fill = watch.until("trow_cache_fills_in_flight", "", |fills| fills > 0.0);
            let request = watch.until("trow_upstream_requests_in_flight", "", |requests| requests > 0.0);
            let seen = tokio::try_join!(fill, request);
            hold.release();
            seen
        });
        ensure!(pulled?.digest == layer, "the layer of {tag}");
        seen?;
        watch.once("trow_cache_bytes").await?;
    }
    Ok(())
}

/// One tag is relayed and then copied, and another is a conflict.
async fn a_registry_is_migrated(watch: &mut Watch) -> Result<()> {
    let (old, fixture) = with_mock(1).await?;
    watch.nodes_of(&fixture.cluster);
    let [relayed, _] = ["relayed", "both"].map(|tag| add(&old, REPO, tag));
    fixture.set_rule("mode: migrate, paused: true, max_lag: 1h").await?;
    fixture.push(REPO, "both").await?;
    fixture.pulls(REPO, "relayed", &relayed).await?;
    for name in ["relayed_total", "queue", "lag_seconds"] {
        watch.once(&format!("trow_replication_{name}")).await?;
    }
    watch.until("trow_replication_max_lag_seconds", "move", |seconds| seconds == 3600.0).await?;
    fixture.set_rule("mode: migrate").await?;
    watch.once("trow_replication_bytes_total").await?;
    watch.once("trow_replication_conflicts_total").await?;
    fixture.done()
}

async fn a_backup_succeeds(cluster: &Cluster, watch: &Watch) -> Result<()> {
    let dir = cluster.root().join("backups").display().to_string();
    ensure!(cluster.admin.run(&cluster.nodes[0].client, &["backup", &dir]).await?.0 == 0, "the backup");
    watch.once("trow_backup_last_success_timestamp_seconds").await
}

/// A problem has a sample only while it lasts. This one lasts until the next restart.
async fn the_only_log_is_rebuilt(watch: &mut Watch) -> Result<()> {
    let mut cluster = Cluster::start(Plan::of(1)).await?;
    watch.nodes_of(&cluster);
    let node = &mut cluster.nodes[0];
    node.signal(rustix::process::Signal::TERM);
    node.wait(LIMIT)?;
    std::fs::remove_file(node.data_dir.join("raft/log.redb"))?;
    node.command.push("--repair-log".to_owned());
    node.start()?;
    watch.until("trow_node_problem", "log_entries_lost", |value| value > 0.0).await?;
    cluster.done();
    Ok(())
}

async fn a_robot_gets_more_time(cluster: &Cluster, watch: &Watch) -> Result<()> {
    for (verb, days) in [("create", 1), ("rotate", 1000)] {
        let words = ["robot", verb, "ci", "--expires", &format!("{days}d")];
        ensure!(cluster.admin.run(&cluster.nodes[0].client, &words).await?.0 == 0, "robot {verb}");
        let soon = std::time::UNIX_EPOCH.elapsed()?.as_secs_f64() + f64::from(days - 1) * 86_400.0;
        watch.until("trow_robot_expiry_timestamp_seconds", "", |end| end > soon).await?;
    }
    Ok(())
}

/// The webhook's certificates come of another authority.
async fn another_authority(cluster: &Cluster, watch: &Watch) -> Result<()> {
    for name in ["certificate", "ca"] {
        watch.once(&format!("trow_webhook_{name}_expiry_timestamp_seconds")).await?;
    }
    let server = &cluster.nodes[0].client;
    let (_, bundle, _) = cluster.admin.run(server, &["webhook", "ca"]).await?;
    let mut webhook: SocketAddr = cluster.nodes[0].ops.parse()?;
    webhook.set_port(webhook.port() + 1);
    let review = serde_json::json!({
        "apiVersion": "admission.k8s.io/v1", "kind": "AdmissionReview",
        "request": {
            "uid": "seen", "operation": "CREATE", "namespace": "default",
            "kind": { "group": "", "version": "v1", "kind": "Pod" },
            "resource": { "group": "", "version": "v1", "resource": "pods" },
            "object": { "apiVersion": "v1", "kind": "Pod", "spec": { "containers": [{ "name": "a", "image": "a" }] } },
        },
    });
    let verdict = Webhook::new(&webhook.to_string(), &bundle)?.validate(&review).await?;
    ensure!(verdict == Decision::Allowed, "there is no policy, and yet: {verdict:?}");
    let (code, _, why) = cluster.admin.run(server, &["webhook", "ca", "--replace"]).await?;
    ensure!(code == 0, "another authority: {why}");
    Ok(())
}

/// Every image through every node, a name that is not there, and a tag that goes.
async fn read_and_delete(cluster: &Cluster, nodes: &[Client], pushed: &[Image]) -> Result<()> {
    for client in nodes {
        for (index, image) in pushed.iter().enumerate() {
            let manifest = client.manifest(REPO, &format!("v{index}")).await?;
            ensure!(manifest.body == image.manifest, "v{index}: {manifest}");
            for (digest, _) in &image.blobs {
                ensure!(client.pull_blob(REPO, digest).await?.digest == *digest, "{digest}");
            }
        }
        ensure!(client.manifest(REPO, "missing").await?.status == 404, "a tag that is not there");
    }
    let token = std::fs::read_to_string(&cluster.admin.token_file)?;
    let gone = nodes[0].request(Method::DELETE, &format!("/v2/{REPO}/manifests/v0"));
    let gone = nodes[0].send("DELETE tag", gone.bearer_auth(token.trim())).await?;
    ensure!(gone.status == 202, "the delete: {gone}");
    Ok(())
}

/// An image is deleted, waits to be put back, and is reclaimed.
async fn garbage_goes(cluster: &Cluster, client: &Client, watch: &Watch) -> Result<()> {
    ensure!(Image::random(&[1000]).push(client, "garbage", "1").await?.status == 201, "a push of garbage");
    cluster.admin.run(&cluster.nodes[0].client, &["delete", "garbage"]).await?;
    watch.until("trow_gc_unused_blobs", "\"undo\"", |blobs| blobs == 2.0).await?;
    watch.until("trow_gc_unused_bytes", "\"undo\"", |bytes| bytes == 1064.0).await?;
    cluster.admin.run(&cluster.nodes[0].client, &["gc", "run", "--now"]).await?;
    watch.once("trow_gc_reclaimed_blobs_total").await?;
    watch.once("trow_gc_reclaimed_bytes_total").await
}

/// The leader goes for longer than the grace, while others are pushed to, and comes back.
async fn lose_the_leader(cluster: &mut Cluster, watch: &Watch) -> Result<()> {
    let leader = cluster.leader(LIMIT).await?;
    cluster.nodes[leader].kill();
    watch.until("trow_members", "\"down\"", |down| down == 1.0).await?;
    let left = cluster.clients();
    let until = std::time::Instant::now() + LIMIT;
    for index in 0..4 {
        let image = Image::random(&[1_000_000]);
        // While a new leader is elected an answer may be 503.
        while image.push(&left[index % 2], REPO, &format!("w{index}")).await?.status != 201 {
            ensure!(std::time::Instant::now() < until, "no push without the leader");
        }
    }
    for index in 0..8 {
        let response = left[index % 2].put_manifest(REPO, &format!("x{index}"), INDEX, padded()).await?;
        ensure!(response.status == 201, "a large manifest: {response}");
    }
    for name in ["trow_away_blobs", "trow_repair_queue_blobs"] {
        watch.once(name).await?;
    }
    // What it lacks is in no log any more, so that it is sent the state.
    lagging_follower::until_compacted(cluster, leader).await?;
    watch.until("trow_raft_purged_index", "", |index| index > 0.0).await?;
    cluster.nodes[leader].start()?;
    cluster.healthy(LIMIT).await?;
    watch.until("trow_raft_installs_total", "", |installs| installs > 0.0).await?;
    cluster.settled(LIMIT).await
}

/// An index of more than 500 KiB, whose like there is not.
fn padded() -> Bytes {
    let padding = Content::random(64).digest().to_string().repeat(8000);
    let annotations = serde_json::json!({ "padding": padding });
    serde_json::json!({ "schemaVersion": 2, "mediaType": INDEX, "manifests": [], "annotations": annotations })
        .to_string()
        .into()
}

/// A file goes bad, is noticed by a reader, and healed.
async fn one_is_damaged(cluster: &Cluster, nodes: &[Client], image: &Image, watch: &Watch) -> Result<()> {
    let digest = &image.blobs[2].0;
    let held = |node: &Node| node.stored_blobs().contains(&digest.hex());
    let at = cluster.nodes.iter().position(held).context("nobody holds the blob")?;
    damage(&file(&cluster.nodes[at], digest), Corruption::Flip(700_000))?;
    // The body may break off, or go on from another node.
    drop(nodes[at].pull_blob(REPO, digest).await);
    watch.until("trow_damaged_blobs_total", "", |damaged| damaged > 0.0).await?;
    cluster.settled(LIMIT).await
}

/// Nobody answers but one; then all come back without one blob.
async fn all_is_lost(cluster: &mut Cluster, digest: &Digest, watch: &Watch) -> Result<()> {
    cluster.nodes[0].kill();
    cluster.nodes[1].kill();
    watch.until("trow_raft_quorum", "", |quorum| quorum == 0.0).await?;
    let last = cluster.nodes[2].client();
    ensure!(last.manifest(REPO, "v1").await?.stale(), "a tag without a quorum");
    let refused = last.put_manifest(REPO, "v9", MANIFEST, Image::random(&[]).manifest).await?;
    ensure!(refused.status >= 400, "a write without a quorum: {refused}");
    cluster.nodes[2].kill();
    for node in &cluster.nodes {
        let file = file(node, digest);
        ensure!(!file.exists() || std::fs::remove_file(&file).is_ok(), "{}", file.display());
    }
    cluster.start_all().await?;
    watch.until("trow_lost_blobs", "", |lost| lost > 0.0).await
}

/// An image waits for a worker, which then starts.
async fn an_image_is_scanned(watch: &mut Watch) -> Result<()> {
    let registry = crate::scan::fixture::Registry::start(1).await?;
    watch.nodes_of(&registry.fixture.cluster);
    Artifact::image(&[])?.push(&registry.fixture.nodes[0], "team-a/app", "1").await?;
    watch.until("trow_scan_queue", "", |images| images > 0.0).await?;
    let _worker = registry.start_worker(&Scanner::fake(registry.fixture.cluster.root())?, &[LOG4SHELL])?;
    watch.until("trow_scan_results_total", "scanned", |results| results > 0.0).await?;
    watch.until("trow_scan_database_timestamp_seconds", "", |time| time > 0.0).await?;
    registry.fixture.done()
}

async fn a_policy_uses_a_trust_root(watch: &mut Watch) -> Result<()> {
    let cluster = Cluster::start(Plan::of(1).config("sigstore.refresh_interval = '0s'")).await?;
    watch.nodes_of(&cluster);
    let file = cluster.root().join("policy.yaml");
    std::fs::write(&file, "version: 1\nidentities: {ci: {issuer: https://i.test, subject: ci@example.com}}")?;
    let set = ["policy", "set", &file.display().to_string()];
    let (code, _, error) = cluster.admin.run(&cluster.nodes[0].client, &set).await?;
    ensure!(code == 0, "{error}");
    watch.until("trow_trust_root_age_seconds", "", |age| age > 0.0).await?;
    cluster.done();
    Ok(())
}

/// A node is told of an issuer that is down at first. Then a person logs in with it, and it fails again.
async fn issuer_comes_back(watch: &mut Watch) -> Result<()> {
    let dir = tempfile::tempdir()?;
    let plan = Plan::of(1).config(&sso::settings(dir.path(), "recheck_interval = '1s'")?);
    let (cluster, issuer) = (Cluster::start(plan).await?, Issuer::with(Algorithm::Es256).await?);
    watch.nodes_of(&cluster);
    issuer.set_behaviour(Behaviour::Down);
    let file = cluster.root().join("access.yaml");
    let console = format!("http://{}/ui/", cluster.nodes[0].client);
    std::fs::write(&file, sso::policy(&issuer, &console, ""))?;
    let set = ["access", "set", &file.display().to_string()];
    let (code, _, said) = cluster.admin.run(&cluster.nodes[0].client, &set).await?;
    ensure!(code == 0, "{said}");
    watch.until("trow_issuer_fetch_failures_total", "", |failures| failures > 1.0).await?;
    issuer.set_behaviour(Behaviour::Normal);
    watch.until("trow_issuer_keys_age_seconds", "", |age| age > 1.0).await?;
    issuer.people(|people| people.put("alice", &["a"]));
    let mut alice = UserAgent::logged_in(&console, "alice").await?;
    alice.post_for("teams/team-a?do=create", "name=ci&can=pull&repos=team-a/app", "trow_robot_").await?;
    // A secret is reported once it has less than 14 days left.
    for command in ["create soon --can pull --repos team-a/app", "rotate robot+team-a+soon"] {
        let (line, earliest) = (
            format!("robot {command} --expires 1209603s"),
            std::time::UNIX_EPOCH.elapsed()?.as_secs_f64() + 1_209_602.0,
        );
        let (code, _, said) =
            cluster.admin.run(&cluster.nodes[0].client, &Vec::from_iter(line.split(' '))).await?;
        ensure!(code == 0, "{said}");
        watch.until("trow_scoped_robot_expiry_timestamp_seconds", "", |end| end > earliest).await?;
    }
    issuer.set_behaviour(Behaviour::Down);
    watch.until("trow_sso_rechecks_failing", "", |users| users > 0.0).await?;
    cluster.done();
    Ok(())
}

/// A node with TLS for its clients is given another certificate.
async fn certificate_changes(watch: &mut Watch) -> Result<Cluster> {
    let mut cluster = Cluster::prepare(Plan::of(1)).await?;
    let [cert, key] = ["server.pem", "server.key"].map(|name| cluster.root().join(name));
    write_certificate(&cert, &key, 2040)?;
    let text = |path: &PathBuf| path.display().to_string();
    let flags = ["--tls-cert".to_owned(), text(&cert), "--tls-key".to_owned(), text(&key)];
    cluster.nodes[0].command.extend(flags);
    watch.nodes_of(&cluster);
    cluster.nodes[0].start()?;
    cluster.nodes[0].ready(LIMIT).await?;
    let name = "trow_tls_certificate_expiry_timestamp_seconds";
    watch.until(name, "", |expires| expires == 2_208_988_800.0).await?;
    write_certificate(&cert, &key, 2041)?;
    watch.until(name, "", |expires| expires == 2_240_611_200.0).await?;
    Ok(cluster)
}

/// One that counts until the beginning of `year`.
fn write_certificate(cert: &PathBuf, key: &PathBuf, year: i32) -> Result<()> {
    let pair = KeyPair::generate()?;
    let mut params = CertificateParams::new(vec!["localhost".to_owned()])?;
    params.not_after = rcgen::date_time_ymd(year, 1, 1);
    std::fs::write(cert, params.self_signed(&pair)?.pem())?;
    std::fs::write(key, pair.serialize_pem())?;
    Ok(())
}

fn file(node: &Node, digest: &Digest) -> PathBuf {
    let hex = digest.hex();
    node.data_dir.join("blobs/sha256").join(&hex[..2]).join(hex)
}
