//! Events reach an event sink despite its temporary failure and the loss of the leader.

use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, Mutex};

use anyhow::{Context, Result, ensure};
use chaos_tests::cluster::Plan;
use chaos_tests::metrics;
use chaos_tests::report::scenario;
use chaos_tests::test_cluster::{LIMIT, TestCluster, WAIT_LIMIT};
use chaos_tests::wait::until;
use serde_json::Value;
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::{TcpListener, TcpStream};

const SECRET: &str = "the-secret";
const PATH: &str = "/hook/the-path";

#[derive(Default)]
struct Receiver {
    is_failing: AtomicBool,
    rejects_candidates: AtomicBool,
    has_seen_token: AtomicBool,
    /// The events that it has taken.
    taken: Mutex<Vec<Value>>,
}

impl Receiver {
    /// It, and the settings that name it.
    async fn start(name: &str, secret_file: &std::path::Path) -> Result<(Arc<Receiver>, String)> {
        let (listener, receiver) = (TcpListener::bind("127.0.0.1:0").await?, Arc::new(Receiver::default()));
        let (address, serving) = (listener.local_addr()?, receiver.clone());
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                // A sender may be killed in the middle.
                let _ = serving.respond(stream).await;
            }
        });
        Ok((
            receiver,
            format!("[events.{name}]\nurl = \"http://{address}{PATH}\"\nsecret_file = {secret_file:?}\n"),
        ))
    }

    async fn respond(&self, stream: TcpStream) -> Result<()> {
        let (mut stream, mut head) = (BufReader::new(stream), String::new());
        while !head.ends_with("\r\n\r\n") {
            ensure!(stream.read_line(&mut head).await? > 0, "the request ends early");
        }
        let length =
            head.lines().find_map(|line| line.strip_prefix("content-length: ")).context("a length")?;
        let mut body = vec![0; length.parse()?];
        stream.read_exact(&mut body).await?;
        self.has_seen_token.fetch_or(head.contains(&format!("authorization: Bearer {SECRET}\r\n")), Relaxed);
        let takes = head.contains("x-signature: sha256=") && !self.is_failing.load(Relaxed);
        if self.rejects_candidates.load(Relaxed) && String::from_utf8_lossy(&body).contains("\"tag\":\"rc") {
            return Ok(stream
                .write_all(b"HTTP/1.1 500 Internal Server Error\r\nconnection: close\r\n\r\n")
                .await?);
        }
        if takes {
            self.taken.lock().unwrap().push(serde_json::from_slice(&body)?);
        }
        let status = if takes { "204 No Content" } else { "503 Service Unavailable" };
        Ok(stream.write_all(format!("HTTP/1.1 {status}\r\nconnection: close\r\n\r\n").as_bytes()).await?)
    }

    fn tags(&self) -> Vec<String> {
        let taken = self.taken.lock().unwrap();
        taken.iter().map(|event| event["data"]["tag"].as_str().unwrap_or_default().to_owned()).collect()
    }

    async fn until_it_has(&self, tag: &str) -> Result<()> {
        until("the event arrives", WAIT_LIMIT, async || Ok(self.tags().iter().any(|has| has == tag)))
            .await
            .map(drop)
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn events_come_in_order_and_at_least_once_when_receiver_and_leader_fail() {
    scenario("events", LIMIT, run()).await;
}

async fn run() -> Result<()> {
    let secret = tempfile::NamedTempFile::new()?;
    std::fs::write(&secret, SECRET)?;
    let (flaky, first) = Receiver::start("flaky", secret.path()).await?;
    let (steady, second) = Receiver::start("steady", secret.path()).await?;
    let (late, third) = Receiver::start("late", secret.path()).await?;
    let mut fixture = TestCluster::start(Plan::of(3).config(&format!("{first}{second}"))).await?;
    fixture.push("app", "1").await?;
    flaky.until_it_has("1").await?;
    flaky.is_failing.store(true, Relaxed);
    fixture.push("app", "2").await?;
    fixture.push("app", "3").await?;
    steady.until_it_has("3").await?;
    let leader = fixture.cluster.leader(WAIT_LIMIT).await?;
    let read =
        async |name, labels: &[&str]| metrics::read(&fixture.cluster.nodes[leader], name, labels).await;
    until("a failure is counted", WAIT_LIMIT, async || {
        Ok(read("trow_events_failures_total", &["flaky"]).await? > 0.0)
    })
    .await?;
    ensure!(read("trow_events_waiting_since_timestamp_seconds", &["flaky"]).await? > 0.0, "nothing waits");
    // Once the blobs have their copies, the next entry is the one with the positions.
    fixture.cluster.settled(WAIT_LIMIT).await?;
    let applied = read("trow_raft_applied_index", &[]).await?;
    until("positions are agreed", WAIT_LIMIT, async || {
        Ok(read("trow_raft_applied_index", &[]).await? > applied)
    })
    .await?;

    fixture.cluster.nodes[leader].kill();
    flaky.is_failing.store(false, Relaxed);
    flaky.until_it_has("3").await?;
    ensure!(
        flaky.tags() == ["1", "2", "3"],
        "the new leader does not go on where the old one was: {:?}",
        flaky.tags()
    );

    fixture.cluster.nodes.iter_mut().for_each(|node| node.kill());
    std::fs::write(fixture.cluster.root().join("trow.toml"), format!("{first}{second}{third}"))?;
    fixture.cluster.start_all().await?;
    fixture.push("app", "4").await?;
    for receiver in [&flaky, &steady, &late] {
        receiver.until_it_has("4").await?;
    }
    ensure!(late.tags() == ["4"], "a new receiver is sent what was before it: {:?}", late.tags());
    let trail = fixture.expect_exit(0, "audit --type image.pushed --output json").await?;
    for event in [&flaky, &steady].iter().flat_map(|receiver| receiver.taken.lock().unwrap().clone()) {
        ensure!(trail.contains(&event.to_string()), "{event} is not as in the trail");
    }
    for node in &fixture.cluster.nodes {
        let log = std::fs::read_to_string(&node.log)?;
        ensure!(!log.contains(SECRET) && !log.contains(PATH), "{} logs a secret", node.name);
    }
    fixture.done()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_next_leader_retries_events_that_were_set_aside_and_no_others() {
    scenario("events-aside", LIMIT, set_aside()).await;
}

async fn set_aside() -> Result<()> {
    let secret = tempfile::NamedTempFile::new()?;
    std::fs::write(&secret, SECRET)?;
    let (sink, settings) = Receiver::start("picky", secret.path()).await?;
    let settings = format!("{settings}tags = ['rc*', '1']\ntoken_file = {:?}\n", secret.path());
    let mut fixture =
        TestCluster::start(Plan::of(3).config(&settings).env("TROW_LOG", "info,trow_audit=debug")).await?;
    sink.rejects_candidates.store(true, Relaxed);
    for tag in ["rc1", "filtered", "rc2", "1"] {
        fixture.push("app", tag).await?;
    }
    sink.until_it_has("1").await?;
    fixture.cluster.settled(WAIT_LIMIT).await?;
    let leader = fixture.cluster.leader(WAIT_LIMIT).await?;
    let read =
        async |name, labels: &[&str]| metrics::read(&fixture.cluster.nodes[leader], name, labels).await;
    ensure!(read("trow_events_set_aside", &["picky"]).await? == 2.0, "the events are not counted");
    let accepted = sink.taken.lock().unwrap()[0]["data"]["log_id"].as_u64();
    let position = |line: &str| {
        let (_, last) = line.split_once("committed event delivery positions")?.1.split_once("last=")?;
        last.split_whitespace().next()?.parse::<u64>().ok()
    };
    until("the position is committed", WAIT_LIMIT, async || {
        Ok(std::fs::read_to_string(&fixture.cluster.nodes[leader].log)?.lines().filter_map(position).max()
            >= accepted)
    })
    .await?;

    fixture.cluster.nodes[leader].kill();
    sink.rejects_candidates.store(false, Relaxed);
    sink.until_it_has("rc2").await?;
    ensure!(sink.tags() == ["1", "rc1", "rc2"], "{:?}", sink.tags());
    ensure!(sink.has_seen_token.load(Relaxed), "the bearer token was not sent");
    let event = sink.taken.lock().unwrap()[0].clone();
    ensure!(event["data"]["media_type"] == chaos_tests::image::MANIFEST, "{event}");
    fixture.done()
}
