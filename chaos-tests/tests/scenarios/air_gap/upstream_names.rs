//! Upstream images are carried under their own names, and are then as durable as pushed ones.

use std::fs;
use std::path::Path;

use anyhow::{Result, ensure};
use chaos_tests::client::Client;
use chaos_tests::cluster::Plan;
use chaos_tests::image::Image;
use chaos_tests::report::scenario;
use chaos_tests::test_cluster::{LIMIT, TestCluster, WAIT_LIMIT};
use chaos_tests::upstream::{Guard, Upstream};
use chaos_tests::wait::until;
use rustix::process::Signal;
use serde_json::json;

use crate::pull_through::private::WONDERLAND;

const PUBLIC: &str = "f/docker.io/library/nginx";
const PRIVATE: &str = "f/registry.example.com/team/app";
const OFFLINE: &str = "upstream.offline = true\n";
/// `alice:wonderland`.
const ALICE: &str = "Basic YWxpY2U6d29uZGVybGFuZA==";

/// Exports a public image, a private one and a pushed one to `stick`, and returns the first two.
async fn export(dir: &Path) -> Result<(Image, Image)> {
    let (hub, company) = (Upstream::start().await?, Upstream::start().await?);
    let (public, private) = (Image::random(&[300_000]), Image::random(&[1000]));
    hub.add("library/nginx", "1", &public);
    company.add("team/app", "1", &private);
    let realm = format!("http://{}{}", company.address, Guard::REALM);
    company.guard(Some(Guard::Bearer { realm, user: Some(("robot".to_owned(), "secret".to_owned())) }));
    let (auth, list) = (dir.join("auth.json"), dir.join("images.txt"));
    let login = json!({ "username": "robot", "password": "secret" });
    fs::write(&auth, json!({ "auths": { "registry.example.com": login } }).to_string())?;
    let config = format!(
        "server.hostnames = ['trow.internal']\n{}{}auth_file = {auth:?}\n",
        hub.settings("docker.io"),
        company.settings("registry.example.com"),
    );
    let outside = TestCluster::start(Plan::of(1).config(&config)).await?;
    outside.push("shop", "1").await?;
    fs::write(
        &list,
        format!("nginx:1@{} registry.example.com/team/app:1\r\ntrow.internal/shop:1", public.digest),
    )?;
    outside
        .expect_exit(0, &format!("export --images {} --to {}/stick", list.display(), dir.display()))
        .await?;
    outside.done()?;
    Ok((public, private))
}

fn as_admin(fixture: &TestCluster) -> Result<Client> {
    let token = fs::read_to_string(&fixture.cluster.admin.token_file)?;
    Ok(fixture.nodes[0].clone().authorized(&format!("Bearer {}", token.trim())))
}

/// Checks that anyone can pull the public image, and only `user` the private one.
async fn serves(fixture: &TestCluster, user: Client, (public, private): &(Image, Image)) -> Result<()> {
    fixture.pulls(PUBLIC, "1", public).await?;
    let layer = private.blobs[1].0;
    for node in &fixture.nodes {
        ensure!(node.manifest(PRIVATE, "1").await?.status == 401, "the private manifest is public");
        ensure!(node.pull_blob(PRIVATE, &layer).await?.status == 401, "the private layer is public");
    }
    ensure!(user.manifest(PRIVATE, "1").await?.body == private.manifest);
    ensure!(user.pull_blob(PRIVATE, &layer).await?.digest == layer);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn imported_upstream_images_survive_purge_loss_backup_and_salvage_and_stay_private() {
    scenario("air gap, upstream names", LIMIT, async {
        let temp = tempfile::tempdir()?;
        let (images, dir) = (export(temp.path()).await?, temp.path().display());
        fs::write(temp.path().join("users"), WONDERLAND)?;
        let config = format!("{OFFLINE}auth.htpasswd = '{dir}/users'\nrepair.grace = '1s'\n");
        let mut inside = TestCluster::start(Plan::of(3).config(&config)).await?;
        let alice = |fixture: &TestCluster| fixture.nodes[1].clone().authorized(ALICE);

        let report = inside.json(&format!("import {dir}/stick --public")).await?;
        let expected = json!([
            { "name": "docker.io/library/nginx:1", "requires_login": false },
            { "name": "registry.example.com/team/app:1", "requires_login": true },
        ]);
        ensure!(
            report["upstream_images"] == expected && report["repositories"][2]["name"] == "shop",
            "{report}"
        );
        serves(&inside, alice(&inside), &images).await?;
        inside
            .expect_output(0, "audit --repo f/docker.io/** --type image.pulled", "f/imported_from/docker.io")
            .await?;
        inside.expect_exit(0, "warm --all-nodes nginx:1").await?;

        inside.expect_output(1, "cache purge nginx:1", "was imported").await?;
        inside.expect_exit(0, "cache purge --all").await?;
        inside.expect_exit(0, "gc run --now").await?;
        inside.cluster.settled(WAIT_LIMIT).await?;
        fs::remove_file(inside.cluster.nodes[0].file_of(&images.0.blobs[1].0))?;
        inside.expect_exit(0, "scrub").await?;
        until("every node has a replica", WAIT_LIMIT, async || Ok(inside.files(&images.0) == 3 * 2)).await?;
        inside.expect_exit(0, &format!("backup {dir}/backups")).await?;
        inside.cluster.nodes[2].signal(Signal::TERM);
        inside.cluster.nodes[2].wait(WAIT_LIMIT)?;
        inside.nodes.truncate(2);
        serves(&inside, alice(&inside), &images).await?;

        let mut salvage = tokio::process::Command::new(&inside.cluster.admin.program);
        salvage
            .arg("salvage")
            .arg(inside.cluster.nodes[2].data_dir.join("raft"))
            .arg(temp.path().join("salvaged"));
        ensure!(salvage.status().await?.success());
        for (command, source) in [("restore", "backups"), ("import", "backups"), ("import", "salvaged")] {
            // Without users, only a recorded visibility keeps an image private.
            let rebuilt = TestCluster::start(Plan::of(1).config(OFFLINE)).await?;
            rebuilt.expect_exit(0, &format!("{command} {dir}/{source}")).await?;
            serves(&rebuilt, as_admin(&rebuilt)?, &images).await?;
            rebuilt.done()?;
        }

        let stored = "f/imported_from/registry.example.com/team/app";
        inside.expect_exit(0, &format!("delete {stored}")).await?;
        ensure!(alice(&inside).manifest(PRIVATE, "1").await?.status == 404);
        inside.expect_exit(0, &format!("undelete {stored}")).await?;
        serves(&inside, alice(&inside), &images).await?;

        // An update does not undo the administrator's decision.
        inside.expect_exit(0, &format!("import {dir}/stick --private")).await?;
        inside.expect_exit(0, &format!("import {dir}/stick")).await?;
        ensure!(inside.nodes[1].manifest(PUBLIC, "1").await?.status == 401);

        // Another tool's layout does not say whether an image was private.
        let index = fs::read_to_string(temp.path().join("stick/index.json"))?;
        let index = index.replace("io.trow.visibility", "unknown").replace("nginx", "httpd");
        fs::write(temp.path().join("stick/index.json"), index)?;
        let import = format!("import {dir}/stick --only f/docker.io/httpd");
        for (flag, said, status) in [
            ("", "require a login", 401),
            (" --public", "need no login", 200),
            (" --private", "are private", 401),
            (" --public", "are private", 401),
            (" --public --override-private", "need no login", 200),
        ] {
            inside.expect_output(0, &format!("{import}{flag}"), said).await?;
            ensure!(
                inside.nodes[1].manifest("f/docker.io/library/httpd", "1").await?.status == status,
                "{flag}"
            );
        }
        inside.done()
    })
    .await;
}
