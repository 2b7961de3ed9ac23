//! The join secret alone signs no valid token, except for a limited time after an upgrade.

use std::path::Path;

use anyhow::{Context, Result, ensure};
use base64::Engine as _;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use chaos_tests::binary;
use chaos_tests::cluster::{Cluster, Plan};
use chaos_tests::report::scenario;
use chaos_tests::test_cluster::{LIMIT, WAIT_LIMIT};
use chaos_tests::tool::Tool;
use chaos_tests::wait::until;
use ring::{hkdf, hmac};
use trow_raft_types::command::CREDENTIALS_LEVEL;

use super::opened::risen;
use super::sso::identity;
use super::write::stop;
use crate::pull_through::private::WONDERLAND;

const PREFIX: &str = "trow_login_";

async fn start(program: &Path) -> Result<Cluster> {
    let mut cluster = Cluster::prepare(Plan::of(1).program(program.to_owned())).await?;
    let users = cluster.root().join("users");
    std::fs::write(&users, WONDERLAND)?;
    cluster.nodes[0].env.push(("TROW_AUTH_HTPASSWD".to_owned(), users.display().to_string()));
    cluster.start_all().await?;
    Ok(cluster)
}

async fn log_in(cluster: &Cluster) -> Result<String> {
    let trow = Tool::new("alice", cluster.root())?.program(&binary::trow());
    let trow = trow.env("TROW_SERVER", &format!("http://{}", cluster.nodes[0].client));
    Ok(trow.run_with(&["login", "--user", "alice", "--print"], "wonderland").await?.trim().to_owned())
}

async fn is_valid(cluster: &Cluster, login: &str) -> Result<bool> {
    Ok(identity(&cluster.nodes[0].client(), &format!("x:{login}")).await?[1] == "alice")
}

/// Signs the payload of `login` with the key that depends only on the join secret and the cluster ID.
async fn signed_without_seed(cluster: &Cluster, login: &str, revocations: u64) -> Result<String> {
    let status = cluster.admin.status(&cluster.nodes[0].client()).await?;
    let id = u64::from_str_radix(status["cluster_id"].as_str().context("a cluster ID")?, 16)?;
    let secret = std::fs::read_to_string(cluster.root().join("cluster/join.secret"))?;
    let secret = hkdf::Salt::new(hkdf::HKDF_SHA256, b"trow tokens 1").extract(secret.trim().as_bytes());
    let info = [&id.to_be_bytes()[..], &revocations.to_be_bytes()];
    let key = hmac::Key::from(secret.expand(&info, hmac::HMAC_SHA256).ok().context("a key")?);
    let mut bytes = BASE64_URL_SAFE_NO_PAD.decode(login.trim_start_matches(PREFIX))?;
    bytes.truncate(bytes.len() - 32);
    bytes.extend_from_slice(hmac::sign(&key, &bytes).as_ref());
    Ok(format!("{PREFIX}{}", BASE64_URL_SAFE_NO_PAD.encode(bytes)))
}

/// Restarts the node with the current version, and with logins that last for `lifetime`.
async fn upgrade(cluster: &mut Cluster, lifetime: &str) -> Result<()> {
    stop(cluster, 0)?;
    let node = &mut cluster.nodes[0];
    node.command[0] = binary::trow().display().to_string();
    node.env.extend(["SESSION", "TOKEN"].map(|it| (format!("TROW_AUTH_{it}_TTL"), lifetime.to_owned())));
    cluster.admin.program = binary::trow();
    cluster.start_all().await?;
    risen(cluster).await
}

/// Returns a cluster of the previous version with a login.
async fn previous_with_login() -> Result<Option<(Cluster, String)>> {
    let Some(previous) = binary::previous() else { return Ok(None) };
    let cluster = start(&previous).await?;
    let level = cluster.admin.status(&cluster.nodes[0].client()).await?["level"].as_u64();
    ensure!(level < Some(CREDENTIALS_LEVEL.into()), "the previous version has a seed: use an older one");
    let login = log_in(&cluster).await?;
    ensure!(signed_without_seed(&cluster, &login, 0).await? == login, "the test derives another key");
    Ok(Some((cluster, login)))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_cluster_rejects_a_token_that_is_signed_without_the_seed() {
    scenario("token-key-new", LIMIT, async {
        let cluster = start(&binary::trow()).await?;
        let login = log_in(&cluster).await?;
        ensure!(is_valid(&cluster, &login).await?);
        ensure!(!is_valid(&cluster, &signed_without_seed(&cluster, &login, 0).await?).await?);
        cluster.done();
        Ok(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_login_of_the_previous_version_works_for_the_lifetime_of_a_login_whatever_it_claims() {
    scenario("token-key-lifetime", LIMIT, async {
        let Some((mut cluster, login)) = previous_with_login().await? else { return Ok(()) };
        upgrade(&mut cluster, "15s").await?;
        ensure!(is_valid(&cluster, &login).await?, "the upgrade ends a login");
        let is_retired = async || Ok(cluster.nodes[0].log_tail(200).contains("retired the token key"));
        until("the old key is retired", WAIT_LIMIT, is_retired).await?;
        ensure!(!is_valid(&cluster, &login).await?);

        upgrade(&mut cluster, "1h").await?;
        ensure!(!is_valid(&cluster, &login).await?, "a longer lifetime revives the old key");
        ensure!(is_valid(&cluster, &log_in(&cluster).await?).await?);
        cluster.done();
        Ok(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn revoking_sessions_ends_the_key_of_the_previous_version() {
    scenario("token-key-revoked", LIMIT, async {
        let Some((mut cluster, login)) = previous_with_login().await? else { return Ok(()) };
        upgrade(&mut cluster, "1h").await?;
        ensure!(is_valid(&cluster, &login).await?, "the upgrade ends a login");
        ensure!(cluster.admin.run(&cluster.nodes[0].client, &["access", "revoke-sessions"]).await?.0 == 0);
        let new = log_in(&cluster).await?;
        ensure!(is_valid(&cluster, &new).await? && !is_valid(&cluster, &login).await?);
        ensure!(!is_valid(&cluster, &signed_without_seed(&cluster, &new, 1).await?).await?);
        cluster.done();
        Ok(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn revoking_sessions_warns_while_a_rollback_to_the_previous_version_is_possible() {
    scenario("token-key-delay", LIMIT, async {
        let Some((mut cluster, _)) = previous_with_login().await? else { return Ok(()) };
        stop(&mut cluster, 0)?;
        cluster.nodes[0].command[0] = binary::trow().display().to_string();
        cluster.nodes[0].env.push(("TROW_CLUSTER_LEVEL_DELAY".to_owned(), "24h".to_owned()));
        cluster.admin.program = binary::trow();
        cluster.start_all().await?;
        let (code, _, warnings) =
            cluster.admin.run(&cluster.nodes[0].client, &["access", "revoke-sessions"]).await?;
        ensure!(code == 0 && warnings.contains("can still forge tokens"), "{warnings}");
        cluster.done();
        Ok(())
    })
    .await;
}
