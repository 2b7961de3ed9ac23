//! Policies, accounts and their revocations arrive at a secondary.

use anyhow::{Context as _, Result, ensure};
use chaos_tests::cluster::Plan;
use chaos_tests::fault_proxy::Fault;
use chaos_tests::image::Image;
use chaos_tests::report::scenario;
use chaos_tests::test_cluster::{LIMIT, TestCluster, WAIT_LIMIT};
use chaos_tests::upstream::Upstream;
use chaos_tests::wait::until;
use chaos_tests::webhook::Decision;
use serde_json::{Value, json};

use super::sites::{NAMES, Network, REPLICATE, Site, done, logged_in};
use crate::admission::fixture::{reviewed, webhook_address, webhooks};
use crate::sso::fixture::Registry;

const REPO: &str = "team-a/app";

async fn pull(site: &Site, credentials: (&str, &str)) -> Result<u16> {
    Ok(logged_in(&site.cluster.nodes[0].client(), credentials).manifest(REPO, "v1").await?.status)
}

/// Waits until two passes have started after this call, so that the first has ended.
async fn two_passes(primary: &Site) -> Result<()> {
    let (_, mut passes) = (primary.link.take_requests(), 0);
    let count = async || {
        passes += primary.link.take_requests().iter().filter(|line| line.contains("/inventory?")).count();
        Ok(passes >= 2)
    };
    until("the secondary makes two passes", WAIT_LIMIT, count).await.map(drop)
}

fn secret(created: &Value) -> Result<String> {
    Ok(created["secret"]
        .as_str()
        .or(created["token"].as_str())
        .with_context(|| created.to_string())?
        .to_owned())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn revocations_arrive_while_images_fail_and_the_image_policy_stalls() {
    scenario("secondary-accounts", LIMIT, async {
        let (network, [first, second]) = Network::start().await?;
        let registry = Registry::start(1, &format!("scan.enabled = true\n{}", network.settings)).await?;
        registry.fixture.expect_exit(0, &Site::declaration(network.dir.path())?).await?;
        let policy = format!(
            "{}  - {REPLICATE}\n  - {{ who: [robot+ci, robot+kept], can: [pull], repos: ['**'] }}\n",
            registry.policy()
        );
        let mut credentials = Vec::new();
        for robot in ["ci", "kept"] {
            credentials.push((
                format!("robot+{robot}"),
                secret(&registry.fixture.json(&format!("robot create {robot} --expires 1d")).await?)?,
            ));
        }
        registry.set(&policy).await?;
        let scoped =
            registry.fixture.json("robot create deploy --expires 1d --can pull --repos team-a/app").await?;
        credentials.push((scoped["name"].as_str().context("a name")?.to_owned(), secret(&scoped)?));
        let mut clis = Vec::new();
        for (account, token) in [("alice", "revoked"), ("ann", "blocked"), ("alice", "kept")] {
            let (trow, _) = registry.cli(account).await?;
            let created = trow
                .run(&[
                    "token",
                    "create",
                    token,
                    "--expires",
                    "1d",
                    "--can",
                    "pull",
                    "--repos",
                    "team-a/**",
                    "--output",
                    "json",
                ])
                .await?;
            credentials.push((account.to_owned(), secret(&serde_json::from_slice(created.as_ref())?)?));
            clis.push(trow);
        }
        let Registry { fixture, issuer, dir, proxy, .. } = registry;
        let mut paris = Site::new(NAMES[0], fixture, first)?;
        let root = network.dir.path().join("root.json");
        std::fs::write(
            &root,
            paris.get("trust-roots/sigstore").await?["document"].as_str().context("a root")?,
        )?;
        paris.expect_exit(0, &format!("trust-root import corp {}", root.display())).await?;
        let berlin =
            Site::new(NAMES[1], TestCluster::start(Plan::of(1).config(&network.settings)).await?, second)?;
        berlin.set_policy(0, "access", "").await?;
        berlin.follow("").await?;
        let statuses = async || {
            let mut all = Vec::new();
            for (user, password) in &credentials {
                all.push(pull(&berlin, (user, password)).await?);
            }
            anyhow::Ok(all)
        };
        ensure!(statuses().await? == [200; 6], "{:?}", statuses().await?);
        berlin.expect_output(0, "trust-root list", "corp").await?;
        for command in ["sso block ann@example.com", "robot delete ci", "trust-root delete corp"] {
            berlin.expect_output(1, command, "read-only secondary").await?;
        }

        paris.link.inject(Fault::Status(500), "/blobs/", usize::MAX);
        paris.push(REPO, "v2").await?;
        paris.set_policy(0, "policy", "default: allow\nvulnerabilities: { severity: critical }").await?;
        let status =
            berlin.until_status("follow", |rule| rule["failed"] == 2 && rule["problem"].is_string()).await?;
        ensure!(status["problem"].to_string().contains("failed to copy the image policy"), "{status}");
        clis[0].run(&["token", "revoke", "revoked"]).await?;
        let approved = format!("docker.io/library/nginx@{}", Image::random(&[1]).digest);
        let commands = [
            format!("robot delete {}", credentials[2].0),
            format!("cooldown approve {approved} --reason urgent"),
        ];
        for command in commands.iter().map(String::as_str).chain([
            "sso block ann@example.com",
            "robot disable ci",
            "trust-root delete corp",
        ]) {
            paris.expect_exit(0, command).await?;
        }
        two_passes(&paris).await?;
        ensure!(!berlin.expect_exit(0, "trust-root list").await?.contains("corp"));
        berlin.expect_output(0, "cooldown list", "urgent").await?;
        berlin.expect_output(0, "audit --actor replication:follow", "ann@example.com").await?;
        paris.cluster.nodes[0].kill();
        ensure!(statuses().await? == [401, 200, 401, 401, 401, 200], "{:?}", statuses().await?);

        // Every request lists all shared kinds, so a refresh token would show by its kind.
        let responses = String::from_utf8(paris.link.admin_responses().concat())?;
        ensure!(
            responses.contains("sso-user")
                && !responses.contains("sso-refresh")
                && !responses.contains("sso-earlier")
        );
        drop((issuer, dir, proxy));
        done([paris, berlin])
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_secondary_learns_the_age_of_upstream_images_and_keeps_its_own() {
    scenario("secondary-release-ages", LIMIT, async {
        let upstream = Upstream::start().await?;
        let (_network, [paris, berlin]) =
            Network::with_sites([1, 1], &upstream.settings("example.test")).await?;
        let images = ["early", "own"].map(|tag| (tag, Image::random(&[100])));
        images.iter().for_each(|(tag, image)| upstream.add("base", tag, image));
        paris.set_policy(0, "policy", "default: allow\nminimumReleaseAge: 7d").await?;
        berlin.follow("").await?;
        for (site, (tag, _)) in [&paris, &berlin].into_iter().zip(&images) {
            site.nodes[0].manifest("f/example.test/base", tag).await?;
        }
        let ages = async |site: &Site| {
            anyhow::Ok(
                site.get("replication/release-ages").await?["items"].as_array().cloned().unwrap_or_default(),
            )
        };
        let is_merged = async || {
            let (theirs, own) = (ages(&paris).await?, ages(&berlin).await?);
            ensure!(theirs.len() == 2 && own.len() == 4, "{theirs:?} and {own:?}");
            Ok(theirs.iter().all(|record| own.contains(record)))
        };
        until("the secondary has the records of both sites", WAIT_LIMIT, is_merged).await?;
        done([paris, berlin])
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_account_that_is_disabled_at_the_secondary_stays_disabled_there_with_a_warning() {
    scenario("secondary-disable", LIMIT, async {
        let (_network, [paris, berlin]) = Network::with_sites([1, 1], "").await?;
        paris.push(REPO, "v1").await?;
        berlin.follow("").await?;
        let leaked = ("robot+replica", &*super::sites::secret("replica"));
        ensure!(pull(&berlin, leaked).await? == 200);
        berlin.expect_output(0, "robot disable replica", "disable it there too").await?;
        ensure!(berlin.catch_up("follow").await?["warnings"].to_string().contains("works at the primary"));
        ensure!(
            pull(&berlin, leaked).await? == 401 && !berlin.warnings("replication_differs").await?.is_empty()
        );
        done([paris, berlin])
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn during_an_upstream_outage_pods_are_not_pinned_to_a_release_that_only_the_primary_has_cached() {
    scenario("secondary-uncached-release", LIMIT, async {
        let mut upstream = Upstream::start().await?;
        let settings = format!("upstream.tag_ttl = '1s'\n{}", upstream.settings("example.test"));
        let (_network, [mut paris, berlin]) = Network::with_sites([1, 1], &settings).await?;
        let node = &mut paris.cluster.nodes[0];
        node.kill();
        node.command.extend(["--webhook-listen".to_owned(), webhook_address(&node.client)?]);
        paris.cluster.start_all().await?;
        let [old, new] = [(); 2].map(|()| Image::random(&[100]));
        let serves = async |site: &Site, image: &Image| {
            let is_served = async || {
                Ok(site.nodes[0].manifest("f/example.test/base", "v1").await?.body == image.manifest)
            };
            until("the release is old enough", WAIT_LIMIT, is_served).await
        };
        upstream.add("base", "v1", &old);
        paris
            .set_policy(0, "policy", "default: allow\nminimumReleaseAge: 2s\nmutate: { tagToDigest: true }")
            .await?;
        berlin.follow("").await?;
        serves(&paris, &old).await?;
        serves(&berlin, &old).await?;
        berlin.expect_exit(0, "warm example.test/base:v1").await?;
        berlin.set_secondary("follow", "paused: true").await?;
        upstream.add("base", "v1", &new);
        serves(&paris, &new).await?;
        // The namespace now keeps that release, at both sites.
        let webhook = webhooks(&paris.cluster).await?.remove(0);
        let mut review = reviewed(&format!("example.test/base:v1@{}", new.digest))?;
        review["request"]["namespace"] = "shop".into();
        let spec = &mut review["request"]["object"]["spec"];
        *spec = json!({ "containers": spec["containers"] });
        ensure!(webhook.validate(&review).await? == Decision::Allowed);
        let is_kept = async |site: &Site| {
            Ok(site.get("replication/release-ages").await?.to_string().contains("release-kept"))
        };
        until("the admission is recorded", WAIT_LIMIT, async || is_kept(&paris).await).await?;
        upstream.down().await;
        berlin.set_secondary("follow", "").await?;
        berlin.catch_up("follow").await?;
        ensure!(is_kept(&berlin).await?);
        let explained = berlin.expect_exit(0, "policy explain example.test/base:v1 --namespace shop").await?;
        let pinned = explained.lines().find(|line| line.starts_with("digest")).context("a digest")?;
        ensure!(pinned.contains(&old.digest.hex()), "{explained}");
        done([paris, berlin])
    })
    .await;
}
