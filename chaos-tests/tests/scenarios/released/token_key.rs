//! The join secret alone signs no valid token, except for a limited time after an upgrade.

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

use super::archive;
use super::opened::{alone, risen};
use super::sso::identity;
use super::write::stop;
use crate::pull_through::private::WONDERLAND;

const PREFIX: &str = "trow_login_";

/// The last release without a token seed.
const WITHOUT_SEED: &str = "7c6e305b";
const ROLLBACK_WINDOW: &str = "TROW_CLUSTER_ROLLBACK_WINDOW";

async fn start(mut cluster: Cluster) -> Result<Cluster> {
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
    let secret = std::fs::read_to_string(cluster.admin.token_file.with_file_name("join.secret"))?;
    let secret = hkdf::Salt::new(hkdf::HKDF_SHA256, b"trow tokens 1").extract(secret.trim().as_bytes());
    let info = [&id.to_be_bytes()[..], &revocations.to_be_bytes()];
    let key = hmac::Key::from(secret.expand(&info, hmac::HMAC_SHA256).ok().context("a key")?);
    let mut bytes = BASE64_URL_SAFE_NO_PAD.decode(login.trim_start_matches(PREFIX))?;
    bytes.truncate(bytes.len() - 32);
    bytes.extend_from_slice(hmac::sign(&key, &bytes).as_ref());
    Ok(format!("{PREFIX}{}", BASE64_URL_SAFE_NO_PAD.encode(bytes)))
}

/// Restarts the node without a rollback window, and with logins that last for `lifetime`.
async fn upgrade(cluster: &mut Cluster, lifetime: &str) -> Result<()> {
    stop(cluster, 0)?;
    let node = &mut cluster.nodes[0];
    node.env.push((ROLLBACK_WINDOW.to_owned(), "0s".to_owned()));
    node.env.extend(["SESSION", "TOKEN"].map(|it| (format!("TROW_AUTH_{it}_TTL"), lifetime.to_owned())));
    cluster.start_all().await?;
    risen(cluster).await
}

/// Returns a cluster whose feature level has no seed yet, and a login.
async fn old_login() -> Result<(Cluster, String)> {
    let plan = Plan::of(1).config(&super::write::offline()).env(ROLLBACK_WINDOW, "24h");
    let mut cluster = Cluster::prepare(plan).await?;
    alone(&mut cluster)?;
    archive::unpack(&cluster, WITHOUT_SEED, "one")?;
    let cluster = start(cluster).await?;
    let level = cluster.admin.status(&cluster.nodes[0].client()).await?["level"].as_u64();
    ensure!(level < Some(CREDENTIALS_LEVEL.into()), "the cluster already has a seed");
    let login = log_in(&cluster).await?;
    ensure!(signed_without_seed(&cluster, &login, 0).await? == login, "the test derives another key");
    Ok((cluster, login))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_cluster_rejects_a_token_that_is_signed_without_the_seed() {
    scenario("token-key-new", LIMIT, async {
        let cluster = start(Cluster::prepare(Plan::of(1)).await?).await?;
        let login = log_in(&cluster).await?;
        ensure!(is_valid(&cluster, &login).await?);
        ensure!(!is_valid(&cluster, &signed_without_seed(&cluster, &login, 0).await?).await?);
        cluster.done();
        Ok(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_login_from_before_the_seed_works_for_the_lifetime_of_a_login_whatever_it_claims() {
    scenario("token-key-lifetime", LIMIT, async {
        let (mut cluster, login) = old_login().await?;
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
async fn revoking_sessions_ends_the_key_from_before_the_seed() {
    scenario("token-key-revoked", LIMIT, async {
        let (mut cluster, login) = old_login().await?;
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
async fn revoking_sessions_warns_while_the_feature_level_has_no_seed() {
    scenario("token-key-delay", LIMIT, async {
        let (cluster, _) = old_login().await?;
        let (code, _, warnings) =
            cluster.admin.run(&cluster.nodes[0].client, &["access", "revoke-sessions"]).await?;
        ensure!(code == 0 && warnings.contains("can still forge tokens"), "{warnings}");
        cluster.done();
        Ok(())
    })
    .await;
}
