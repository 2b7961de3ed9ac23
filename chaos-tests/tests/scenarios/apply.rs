//! `trow apply`, with real nodes and the real CLI.

use std::path::PathBuf;

use anyhow::{Context, Result, ensure};
use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use chaos_tests::cluster::Plan;
use chaos_tests::report::scenario;
use chaos_tests::test_cluster::{LIMIT, TestCluster};
use serde_json::{Value, json};
use trow_api_policy::signature::sigstore::BUILT_IN;

use crate::replication::rules::{add, with_mock};

/// A directory in Git, and the cluster that it is applied to.
struct Repository {
    trow: TestCluster,
    dir: PathBuf,
}

impl Repository {
    async fn new(trow: TestCluster) -> Result<Repository> {
        let repository = Repository { dir: trow.cluster.root().join("git"), trow };
        std::fs::create_dir(&repository.dir)?;
        for name in ["first", "second"] {
            std::fs::write(
                repository.dir.join(name),
                repository.trow.expect_exit(0, "robot generate-secret").await?,
            )?;
        }
        for (name, root) in ["a.json", "b.json"].into_iter().zip(&BUILT_IN) {
            std::fs::write(repository.dir.join(name), root.json)?;
        }
        Ok(repository)
    }

    async fn start(nodes: usize) -> Result<Repository> {
        Repository::new(TestCluster::start(Plan::of(nodes)).await?).await
    }

    fn write(&self, name: &str, body: &str) -> Result<()> {
        Ok(std::fs::write(self.dir.join(name), format!("version: 1\n{body}\n"))?)
    }

    async fn apply(&self, code: i32, flags: &str, text: &str) -> Result<()> {
        self.trow.expect_output(code, format!("apply {} {flags}", self.dir.display()).trim(), text).await
    }

    /// Returns the status with which each node starts an upload by `robot+ci`, if they agree.
    async fn upload(&self, repo: &str, secret_file: &str) -> Result<u16> {
        let secret = std::fs::read_to_string(self.dir.join(secret_file))?;
        let (authorization, mut statuses) =
            (BASE64_STANDARD.encode(format!("robot+ci:{}", secret.trim())), Vec::new());
        for node in &self.trow.nodes {
            statuses.push(
                node.clone().authorized(&format!("Basic {authorization}")).start_upload(repo).await?.status,
            );
        }
        statuses.dedup();
        ensure!(statuses.len() == 1, "the nodes disagree: {statuses:?}");
        Ok(statuses[0])
    }

    /// Returns the type, subject and action of each change in the audit log, oldest first.
    async fn changes(&self) -> Result<Vec<String>> {
        let lines = self.trow.expect_exit(0, "audit --output json").await?;
        let mut records: Vec<Value> =
            lines.lines().filter_map(|line| serde_json::from_str(line).ok()).collect();
        records.retain(|record| {
            record["type"].as_str().is_some_and(|kind| kind.ends_with(".changed") && !kind.contains("member"))
        });
        records.sort_by_key(|record| record["time"].to_string());
        let text = |record: &Value| {
            format!("{} {}", record["type"], record["data"]["action"])
                .replace('"', "")
                .replace("io.trow.", "")
        };
        Ok(records.iter().map(text).collect())
    }
}

fn robot(fields: &str) -> String {
    format!("source: git\nrobots: [{{ name: ci, expires: never, {fields} }}]")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_directory_is_validated_as_a_whole_and_a_second_run_writes_nothing() {
    scenario("apply-directory", LIMIT, async {
        let git = Repository::start(3).await?;
        git.write(
            "access.yaml",
            "groups: { ci: [] }\nrules: [{ who: ['group:ci'], can: [push], repos: [a] }]",
        )?;
        git.write("retention.yaml", "limits: [{ repos: [a], size: 1GiB }]")?;
        git.write("robots.yaml", &robot("groups: [ci], secretFile: first"))?;
        git.write("more.yaml", "policies: { pins: [nginx:1], trustRoots: [{ name: corp, file: a.json }] }")?;
        git.write("image.yaml", "vulnerabilities: { severity: high }")?;
        git.apply(0, "--check", "valid").await?;
        git.apply(1, "", "scanning is disabled").await?;
        git.write("image.yaml", "mode: warn")?;
        git.apply(1, "--exit-code", "+mode: warn").await?;
        ensure!(git.changes().await?.is_empty(), "a rejected declaration or a dry run changed something");

        git.apply(0, "", "pin/docker.io/library/nginx:1 created").await?;
        ensure!([git.upload("a", "first").await?, git.upload("b", "first").await?] == [202, 403]);
        let changes = git.changes().await?;
        ensure!(changes.len() == 6, "{changes:?}");
        git.apply(0, "--prune", "no changes").await?;
        git.apply(0, "--prune --exit-code", "no changes").await?;
        ensure!(git.changes().await? == changes);

        ensure!(git.trow.set_policy(0, "retention", "mode: plan").await?.contains("undoes this change"));
        let file = git.dir.join("retention.yaml");
        git.trow.expect_exit(1, &format!("retention diff {} --exit-code", file.display())).await?;
        git.apply(0, "", "which no declaration set").await?;
        git.trow.expect_exit(0, &format!("retention diff {} --exit-code", file.display())).await?;
        git.trow.done()
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_account_leaves_a_group_before_the_policy_changes_and_joins_another_after_it() {
    scenario("apply-order", LIMIT, async {
        let git = Repository::start(1).await?;
        let rules = |group| format!("rules: [{{ who: ['group:{group}'], can: [push], repos: [secret] }}]");
        git.write("access.yaml", &rules("new"))?;
        git.write("robots.yaml", &robot("groups: [old], secretFile: first"))?;
        git.apply(0, "", "robot/ci created").await?;
        git.write("access.yaml", &rules("old"))?;
        git.write("robots.yaml", &robot("groups: [new], secretFile: second"))?;
        git.apply(0, "", "robot/ci rotated").await?;
        let changes = git.changes().await?;
        let expected =
            ["access", "robot.changed created", "robot.changed updated", "access", "robot.changed rotated"];
        ensure!(
            changes.len() == 5 && changes.iter().zip(expected).all(|(a, b)| a.starts_with(b)),
            "{changes:?}"
        );
        git.trow.done()
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_changed_secret_overlaps_and_a_disabled_one_stays_rejected_after_a_restore() {
    scenario("apply-secrets", LIMIT, async {
        let git = Repository::start(1).await?;
        git.write("access.yaml", "rules: [{ who: [robot+ci], can: [push], repos: [a] }]")?;
        for (fields, expected) in [
            ("secretFile: first", [202, 401]),
            ("secretFile: second", [202, 202]),
            ("secretFile: second, overlap: 0s", [401, 202]),
        ] {
            git.write("robots.yaml", &robot(fields))?;
            git.apply(0, "", "robot/ci").await?;
            ensure!(
                [git.upload("a", "first").await?, git.upload("a", "second").await?] == expected,
                "{fields}"
            );
        }
        git.write("robots.yaml", &robot("secretFile: second").replace("name: ci", "name: other"))?;
        git.apply(1, "", "the same secret as robot/ci").await?;
        git.write("robots.yaml", &robot("secretFile: second, overlap: 0s"))?;
        git.trow.expect_output(1, "robot rotate ci", "declared by the source git").await?;
        git.trow.expect_exit(0, "robot disable ci").await?;
        git.apply(0, "", "was disabled").await?;
        let backup = git.dir.join("backup").display().to_string();
        git.trow.expect_exit(0, &format!("backup {backup}")).await?;

        let new = Repository { trow: TestCluster::start(Plan::of(1)).await?, dir: git.dir.clone() };
        new.apply(0, "", "robot/ci created").await?;
        ensure!(new.upload("a", "second").await? == 202);
        new.trow.expect_exit(0, &format!("restore {backup} --keep-existing")).await?;
        ensure!(new.upload("a", "second").await? == 401);
        new.apply(0, "", "no changes").await?;
        new.trow.done()?;
        git.trow.done()
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn pruning_deletes_only_what_the_source_itself_declared() {
    scenario("apply-prune", LIMIT, async {
        let git = Repository::start(1).await?;
        git.trow.expect_exit(0, "robot create ci --expires 1d").await?;
        git.trow.expect_exit(0, "cache pin nginx:hand").await?;
        let image = "image: { version: 1, identities: { a: { issuer: i, subject: a@example.com, trustRoot: used } } }";
        let roots = "trustRoots: [{ name: used, file: a.json }, { name: unused, file: a.json }]";
        let policies = format!("{image}, {roots}, pins: [nginx:hand, nginx:own, nginx:again]");
        let declare = |policies: &str| git.write("all.yaml", &format!("{}\npolicies: {{ {policies} }}", robot("secretFile: first")));
        declare(&policies)?;
        git.apply(1, "", "robot/ci was made by hand").await?;
        declare(&format!("{policies}, confirm: {{ adopt: [robot/ci] }}"))?;
        git.apply(0, "", "robot/ci adopted").await?;
        git.trow.expect_exit(0, &format!("trust-root import unused {}", git.dir.join("a.json").display())).await?;
        declare(&policies.replace("a.json", "b.json").replace("a@", "b@"))?;
        git.apply(1, "", "cannot change together").await?;

        git.write("all.yaml", &robot("secretFile: second").replace("git", "other"))?;
        git.apply(1, "--prune", "belongs to the source git").await?;
        git.write("all.yaml", "source: other\nrobots: []\npolicies: { trustRoots: [], pins: [] }")?;
        git.apply(0, "--prune", "no changes").await?;
        git.write("all.yaml", &format!("source: git\npolicies: {{ {image} }}"))?;
        git.apply(1, "", "robot/ci belongs to the source git, which no longer declares it").await?;
        git.apply(1, "--prune", "`robots` is missing").await?;

        git.trow.expect_exit(0, "cache unpin nginx:again").await?;
        git.trow.expect_exit(0, "cache pin nginx:again").await?;
        git.write("all.yaml", "source: git\nrobots: []\npolicies: { trustRoots: [], pins: [] }")?;
        let result = git.trow.json(&format!("apply {} --prune", git.dir.display())).await?;
        let changes = result["changes"].as_array().context("changes")?.iter();
        let changes: Vec<Value> = changes.map(|change| json!([change["object"], change["action"]])).collect();
        let expected = json!([
            ["robot/ci", "deleted"],
            ["trust-root/unused", "deleted"],
            ["pin/docker.io/library/nginx:own", "deleted"],
            ["policy/image", "released"]
        ]);
        ensure!(json!(changes) == expected && result["warnings"].to_string().contains("trust-root/used"), "{result}");
        git.trow.expect_output(0, "policy get", "a@example.com").await?;
        git.trow.done()
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lockout_needs_the_digest_of_the_policy_that_causes_it() {
    scenario("apply-lockout", LIMIT, async {
        let git = Repository::start(1).await?;
        git.write("access.yaml", "rules: [{ who: [robot+ci], cluster: [admin] }]")?;
        git.write("robots.yaml", &robot("secretFile: first"))?;
        git.apply(0, "", "robot/ci created").await?;
        git.write("robots.yaml", "source: git\nrobots: []")?;
        git.apply(0, "--prune --dry-run", "leaves only the admin token").await?;
        // The new policy still names the account, which the same run deletes.
        git.write("access.yaml", "rules: [{ who: [robot+ci], cluster: [admin, view] }]")?;
        let error = git.trow.expect_exit(1, &format!("apply {} --prune", git.dir.display())).await?;
        let digest = &error[error.find("sha256:").context("no digest")?..][..71];
        git.write("confirm.yaml", &format!("policies: {{ confirm: {{ lockout: '{digest}' }} }}"))?;
        git.apply(0, "--prune --dry-run", "robot/ci deleted").await?;
        git.write("access.yaml", "")?;
        git.apply(1, "--prune", "would be locked out").await?;
        git.trow.done()
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_held_rule_does_not_start_and_a_rollback_does_not_restart_a_finished_one() {
    scenario("apply-replication", LIMIT, async {
        let (old, trow) = with_mock(1).await?;
        add(&old, "app", "1");
        let (git, rule) = (Repository::new(trow).await?, "rules: { move: { from: old, mode: copy } }");
        git.write("replication.yaml", rule)?;
        git.write("hold.yaml", "policies: { holdReplication: true }")?;
        git.apply(0, "", "no changes").await?;
        git.write("hold.yaml", "policies: { holdReplication: false }")?;
        git.apply(0, "", "policy/replication created").await?;
        git.trow.until_idle().await?;
        git.trow.expect_exit(0, "replication finish move").await?;
        git.apply(0, "--exit-code", "no changes").await?;
        git.write("replication.yaml", &format!("# Edited.\n{rule}"))?;
        git.apply(0, "", "policy/replication updated").await?;
        ensure!(git.trow.rule().await?["phase"] == "finished");
        git.write("replication.yaml", &rule.replace("copy", "migrate"))?;
        git.apply(1, "", "was finished earlier").await?;
        git.write("replication.yaml", rule)?;
        git.trow.set_policy(0, "replication", "").await?;
        git.apply(1, "", "was finished earlier").await?;
        git.write("replication.yaml", &rule.replace("move", "again"))?;
        git.apply(0, "", "policy/replication updated").await?;
        git.trow.done()
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn disabling_reaches_every_account_with_the_secret_and_blocks_no_policy_change() {
    scenario("apply-disable", LIMIT, async {
        let git = Repository::start(1).await?;
        let access = "groups: { ci: [] }\nrules: [{ who: ['group:ci'], can: [push], repos: [a] }]";
        git.write("access.yaml", access)?;
        git.write("robots.yaml", &robot("groups: [ci], secretFile: first"))?;
        git.apply(0, "", "robot/ci created").await?;
        // The first secret moves to another account while it still overlaps.
        git.write("robots.yaml", &robot("groups: [ci], secretFile: second"))?;
        git.write("more.yaml", &robot("secretFile: first").replace("name: ci", "name: other"))?;
        git.apply(0, "", "previous secret until").await?;
        git.trow.expect_output(0, "robot disable other", "robot+ci had the same secret").await?;
        ensure!([git.upload("a", "first").await?, git.upload("a", "second").await?] == [401, 202]);

        git.trow.expect_exit(0, "robot disable ci").await?;
        git.trow.set_policy(0, "access", &format!("# By hand.\n{access}")).await?;
        git.apply(0, "", "policy/access updated").await?;
        ensure!(git.upload("a", "second").await? == 401);
        git.trow.done()
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn concurrent_runs_leave_the_state_of_one_of_them() {
    scenario("apply-concurrent", LIMIT, async {
        let git = Repository::start(3).await?;
        for (name, repo, groups) in [("base", "a", ""), ("one", "prod", ""), ("other", "a", "g")] {
            let policy =
                format!("{{ version: 1, rules: [{{ who: ['group:g'], can: [push], repos: [{repo}] }}] }}");
            let robots = robot(&format!("groups: [{groups}], secretFile: first"));
            git.write(name, &format!("{robots}\npolicies: {{ access: {policy} }}"))?;
        }
        let apply =
            async |name| git.trow.expect_exit(0, &format!("apply {}", git.dir.join(name).display())).await;
        for _ in 0..12 {
            apply("base").await?;
            tokio::try_join!(apply("one"), apply("other"))?;
            ensure!(git.upload("prod", "first").await? == 403);
        }
        git.trow.done()
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_pruned_secret_returns_only_with_a_new_confirmation_and_a_deleted_one_never() {
    scenario("apply-revoked", LIMIT, async {
        let git = Repository::start(1).await?;
        git.write("access.yaml", "rules: [{who: [robot+ci], can: [push], repos: [shop/**]}]")?;
        let declare = |robots: &str, revive: &str| {
            git.write(
                "trow.yaml",
                &format!("source: git\nrobots: [{robots}]\npolicies: {{confirm: {{revive: [{revive}]}}}}"),
            )
        };
        let ci = "{name: ci, expires: never, secretFile: first}";
        declare(ci, "")?;
        git.apply(0, "", "robot/ci").await?;
        declare("", "")?;
        git.apply(1, "", "robot/ci belongs to the source git, which no longer declares it").await?;
        ensure!(git.upload("shop/web", "first").await? == 202);
        git.apply(0, "--prune", "robot/ci").await?;

        declare(ci, "")?;
        let output = git.trow.expect_exit(0, &format!("apply {}", git.dir.display())).await?;
        let confirmation =
            output.split(' ').find(|word| word.starts_with("robot/ci@")).context(output.clone())?;
        ensure!(git.upload("shop/web", "first").await? == 401);
        declare(ci, confirmation)?;
        git.apply(0, "", "robot/ci").await?;
        ensure!(git.upload("shop/web", "first").await? == 202);

        // A rollback to the confirming values does not undo a later pruning.
        declare("", "")?;
        git.apply(0, "--prune", "robot/ci").await?;
        declare(ci, confirmation)?;
        git.apply(0, "", "was revoked when its account was pruned").await?;
        ensure!(git.upload("shop/web", "first").await? == 401);

        declare(&ci.replace("first", "second"), "")?;
        git.apply(0, "", "robot/ci").await?;
        ensure!(git.upload("shop/web", "second").await? == 202);
        git.trow.expect_exit(0, "robot delete ci").await?;
        git.apply(0, "", "stays rejected").await?;
        ensure!(git.upload("shop/web", "second").await? == 401);
        git.trow.done()
    })
    .await;
}
