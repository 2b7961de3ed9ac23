//! The audit log of three nodes, through the CLI.

use std::collections::BTreeSet;
use std::process::Stdio;

use anyhow::{Context, Result, ensure};
use chaos_tests::cluster::{Cluster, Plan};
use chaos_tests::report::scenario;
use chaos_tests::test_cluster::{LIMIT, TestCluster, WAIT_LIMIT};
use chaos_tests::wait::until;
use chaos_tests::webhook::Webhook;
use reqwest::Method;
use serde_json::Value;
use tokio::io::{AsyncBufReadExt as _, BufReader};

/// A Pod, as an API server sends it.
const REVIEW: &str = include_str!("../../../api/admission/tests/http/reviews/pod-create.json");

/// What `trow audit` prints with these flags.
async fn trail(fixture: &TestCluster, flags: &str) -> Result<Vec<Value>> {
    let said = fixture.expect_exit(0, format!("audit --output json {flags}").trim_end()).await?;
    let lines: Vec<Value> = said.lines().map(serde_json::from_str).collect::<Result<_, _>>()?;
    let ids: BTreeSet<_> = lines.iter().map(|line| format!("{}{}", line["source"], line["id"])).collect();
    ensure!(ids.len() == lines.len(), "an id is told twice:\n{said}");
    Ok(lines)
}

/// Type, subject and action of each line.
fn told(lines: &[Value]) -> Vec<String> {
    let words = |line: &Value| {
        [&line["type"], &line["subject"], &line["data"]["action"]]
            .map(|word| word.as_str().unwrap_or(""))
            .join(" ")
    };
    lines.iter().map(|line| words(line).replace("io.trow.", "").trim_end().to_owned()).collect()
}

fn has_gap(lines: &[Value], why: &str) -> bool {
    lines
        .iter()
        .any(|line| line["type"] == "io.trow.audit.gap" && line["data"]["reason"].to_string().contains(why))
}

/// What the node's files of changes have.
fn written(fixture: &TestCluster, node: usize) -> Result<String> {
    let files = std::fs::read_dir(fixture.cluster.nodes[node].data_dir.join("audit/changes"))?.flatten();
    let files: BTreeSet<_> = files
        .map(|file| file.path())
        .filter(|file| file.extension().is_some_and(|end| end == "jsonl"))
        .collect();
    Ok(files.iter().map(std::fs::read_to_string).collect::<Result<_, _>>()?)
}

async fn until_all_have_the_same(fixture: &TestCluster) -> Result<()> {
    let same = async || {
        Ok(written(fixture, 0)? == written(fixture, 1)? && written(fixture, 0)? == written(fixture, 2)?)
    };
    until("all nodes have the same changes", WAIT_LIMIT, same).await.map(drop)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn any_node_tells_who_did_what_through_every_node() {
    scenario("audit", LIMIT, async {
        let mut cluster = Cluster::prepare(Plan::of(3).config("[audit]\nstdout = true")).await?;
        let ops: std::net::SocketAddr = cluster.nodes[1].ops.parse()?;
        let webhook = format!("{}:{}", ops.ip(), ops.port() + 1);
        cluster.nodes[1].command.extend(["--webhook-listen".to_owned(), webhook.clone()]);
        cluster.start_all().await?;
        let fixture = TestCluster { nodes: cluster.clients(), cluster };
        images(&fixture).await?;
        refusals(&fixture, &webhook).await?;
        follow(&fixture).await?;
        until_all_have_the_same(&fixture).await?;
        let (changes, log) = (written(&fixture, 2)?, &fixture.cluster.nodes[2].log);
        let printed = async || {
            Ok(std::fs::read_to_string(log).map(|log| changes.lines().all(|line| log.contains(line)))?)
        };
        until("the changes are on standard output", WAIT_LIMIT, printed).await?;
        fixture.done()
    })
    .await;
}

async fn images(fixture: &TestCluster) -> Result<()> {
    let image = fixture.push("team/app", "v1").await?;
    image.push(&fixture.nodes[1], "team/app", "v1").await?;
    image.push(&fixture.nodes[2], "team/app", "v2").await?;
    fixture.pulls("team/app", "v1", &image).await?;
    fixture.expect_exit(0, &format!("delete team/app@{}", image.digest)).await?;
    fixture.expect_exit(0, &format!("undelete team/app@{}", image.digest)).await?;
    let mut lines = trail(fixture, "--repo team/*").await?;
    let expected = [
        &["image.pushed team/app:v1", "image.pushed team/app:v2"][..],
        &["image.pulled team/app:v1"; 3],
        &["image.deleted team/app:v1", "image.deleted team/app:v2"],
        &["image.pushed team/app:v1 restored", "image.pushed team/app:v2 restored"],
    ];
    ensure!(told(&lines) == expected.concat(), "{:#?}", told(&lines));
    ensure!(lines[2..5].is_sorted_by_key(|line| line["time"].as_str()), "{lines:#?}");
    // Pulls through different nodes in the same millisecond have no defined order.
    lines[2..5].sort_by_key(|line| (line["time"].to_string(), line["data"]["node"].to_string()));
    for (line, node) in lines.iter().zip(["n1", "n3", "n1", "n2", "n3", "n1", "n1", "n1", "n1"]) {
        let data = &line["data"];
        ensure!(data["node"] == node && data["from"] == "127.0.0.1" && data["request"].is_string(), "{line}");
        ensure!(data["digest"] == image.digest.to_string(), "{line}");
    }
    ensure!(trail(fixture, "--who admin --type image.*").await? == lines[5..], "the administrator's");
    Ok(())
}

async fn refusals(fixture: &TestCluster, webhook: &str) -> Result<()> {
    let secret = fixture.json("robot create ci --expires 1d").await?["secret"]
        .as_str()
        .context("a secret")?
        .to_owned();
    let node = &fixture.nodes[0];
    for (name, password, path, status) in [
        ("robot+ci", secret.as_str(), "/v2/token", 200),
        ("a-password-in-the-wrong-field", "x", "/v2/token", 401),
        ("robot+ci", &secret, "/-/trow/v1/audit", 401),
    ] {
        let response =
            node.send("log in", node.request(Method::GET, path).basic_auth(name, Some(password))).await?;
        ensure!(response.status == status, "{name} at {path}: {response}");
    }
    let policy = fixture.cluster.root().join("policy.yaml");
    std::fs::write(&policy, "version: 1\nmode: warn\ndefault: deny\n")?;
    fixture.expect_exit(0, &format!("policy set {}", policy.display())).await?;
    let (hook, review) = (&fixture.cluster.nodes[1].client, serde_json::from_str(REVIEW)?);
    until("a Pod is judged", WAIT_LIMIT, async || {
        let (_, bundle, _) = fixture.cluster.admin.run(hook, &["webhook", "ca"]).await?;
        Webhook::new(webhook, &bundle)?.validate(&review).await.map(|_| true)
    })
    .await?;
    let lines = trail(fixture, "--type login.* --type access.* --type robot.* --type policy.*").await?;
    let expected = [
        "robot.changed robot+ci created",
        "login.done",
        "login.failed",
        "access.denied",
        "policy.changed policy set",
    ];
    ensure!(told(&lines) == expected, "{:#?}", told(&lines));
    let denied = trail(fixture, "--type admission.denied").await?;
    let is_warned = |line: &Value| {
        line["data"]["outcome"] == "warned" && line["data"]["image"] == "docker.io/library/app:1"
    };
    ensure!(denied.iter().any(is_warned), "{denied:#?}");
    let all = serde_json::to_string(&trail(fixture, "").await?)?;
    ensure!(!all.contains(&secret) && !all.contains("wrong-field") && !all.contains("audit.gap"), "{all}");
    fixture.expect_output(0, "audit", "access.denied      robot+ci").await
}

async fn follow(fixture: &TestCluster) -> Result<()> {
    let mut follower = tokio::process::Command::new(&fixture.cluster.admin.program)
        .args([
            "audit",
            "--follow",
            "--repo",
            "later",
            "--server",
            &format!("http://{}", fixture.cluster.nodes[2].client),
        ])
        .env("TROW_TOKEN_FILE", &fixture.cluster.admin.token_file)
        .stdout(Stdio::piped())
        .kill_on_drop(true)
        .process_group(chaos_tests::cleanup::group())
        .spawn()?;
    let mut rows = BufReader::new(follower.stdout.take().context("its output")?).lines();
    fixture.push("later", "v1").await?;
    ensure!(rows.next_line().await?.is_some_and(|row| row.starts_with("TIME")), "the head");
    ensure!(rows.next_line().await?.is_some_and(|row| row.contains("image.pushed")), "the push");
    fixture.nodes[1].manifest("later", "v1").await?;
    ensure!(rows.next_line().await?.is_some_and(|row| row.contains("image.pulled")), "the pull");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn changes_outlast_kills_a_wiped_node_and_a_recovery_and_what_is_missing_is_said() {
    scenario("audit of lost nodes", LIMIT, async {
        let mut fixture = TestCluster::start(Plan::of(3)).await?;
        let pushes = async |fixture: &TestCluster, count: usize| {
            let lines = trail(fixture, "--type image.pushed").await?;
            let found: Vec<_> = told(&lines).into_iter().filter(|line| line.starts_with("image")).collect();
            ensure!(
                found == (0..count).map(|tag| format!("image.pushed app:{tag}")).collect::<Vec<_>>(),
                "{found:?}"
            );
            Ok(lines)
        };
        fixture.push("app", "0").await?;
        pushes(&fixture, 1).await?;
        fixture.cluster.nodes[2].kill();
        until("a push without n3", WAIT_LIMIT, async || fixture.push("app", "1").await.map(|_| true)).await?;
        ensure!(has_gap(&pushes(&fixture, 2).await?, "n3 is unreachable"), "a silent node is no gap");
        fixture.cluster.start_all().await?;
        until_all_have_the_same(&fixture).await?;
        ensure!(has_gap(&trail(&fixture, "").await?, "did not shut down cleanly"), "a crash is no gap");

        fixture.cluster.nodes[0].kill();
        std::fs::remove_dir_all(&fixture.cluster.nodes[0].data_dir)?;
        fixture.cluster.start_all().await?;
        fixture.push("app", "2").await?;
        pushes(&fixture, 3).await?;
        ensure!(has_gap(&trail(&fixture, "--who nobody").await?, "n1 was removed"), "a wiped node is no gap");

        fixture.cluster.nodes[1..].iter_mut().for_each(|node| node.kill());
        ensure!(
            pushes(&fixture, 3).await?.len() == 5,
            "without a quorum there are three pushes and two gaps"
        );
        let recovered = async || fixture.expect_exit(0, "recover --lost n2 --lost n3").await.map(|_| true);
        until("a recovery", WAIT_LIMIT, recovered).await?;
        fixture.push("app", "3").await?;
        let lines = pushes(&fixture, 4).await?;
        ensure!(
            has_gap(&lines, "created by a recovery") && lines[0]["source"] != lines[4]["source"],
            "{lines:#?}"
        );
        fixture.done()
    })
    .await;
}
