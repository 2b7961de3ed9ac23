//! Promotion, switchover and rejoining.

use std::collections::BTreeSet;

use anyhow::{Result, ensure};
use chaos_tests::cluster::Plan;
use chaos_tests::fault_proxy::FaultProxy;
use chaos_tests::report::scenario;
use chaos_tests::test_cluster::{LIMIT, TestCluster};

use super::sites::{Network, Site, done};

/// Makes `secondary` the primary. It follows by the rule `old`, and `primary` then follows by the rule `new`.
pub async fn switch_over(primary: &Site, secondary: &Site, (old, new): (&str, &str)) -> Result<()> {
    primary.set_secondary(new, "").await?;
    secondary.expect_output(0, &format!("replication finish {old}"), "This site is promoted").await?;
    ensure!(primary.approve(0, new).await?.is_empty());
    Ok(())
}

/// Collects the last pushes of `former` after a promotion, and makes it follow. Returns what it loses.
pub async fn rejoin(former: &Site, promoted: &Site, (old, new): (&str, &str)) -> Result<BTreeSet<String>> {
    former.set_secondary(new, "").await?;
    let rescue = format!("\n  rescue-{new}: {{ mode: copy, from: {} }}", former.name);
    promoted.set_policy(0, "replication", &format!("rules:{}{rescue}", promoted.rule_line(old, ""))).await?;
    let force =
        if former.inventory().await?.keys().any(|name| !name.contains('@')) { "" } else { " --force" };
    promoted.expect_exit(0, &format!("replication finish rescue-{new}{force}")).await?;
    former.approve(0, &format!("{new} --force")).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_switchover_needs_a_read_only_primary_and_takes_its_last_changes() {
    scenario("secondary-switchover", LIMIT, async {
        let (network, [paris, berlin]) = Network::with_sites([1, 3], "").await?;
        paris.expect_exit(0, "robot create leaked --expires 1d").await?;
        berlin.follow("every: 1h").await?;
        berlin.expect_output(1, "replication finish follow", "paris still accepts changes").await?;
        let last = paris.push("app", "last").await?;
        paris.expect_exit(0, "robot delete leaked").await?;

        paris.set_secondary("back", "").await?;
        paris.expect_output(1, "replication approve back", "berlin has an unfinished secondary rule").await?;
        switch_over(&paris, &berlin, ("follow", "back")).await?;
        berlin.pulls("app", "last", &last).await?;
        ensure!(!berlin.expect_exit(0, "robot list").await?.contains("leaked"));
        // The declared account still has its source.
        berlin.expect_exit(0, &Site::declaration(network.dir.path())?).await?;
        berlin.push("app", "first").await?;
        paris.catch_up("back").await?;
        paris.equals(&berlin).await?;

        let rules = format!("rules:{}", berlin.rule_line("follow", ""));
        ensure!(
            berlin.set_policy(0, "replication", &rules).await?.contains("does not make this site read-only")
        );
        let migration = "\n  move: { mode: migrate, from: paris, repos: [old/**] }";
        let rules = format!("rules:{}{migration}", berlin.rule_line("next", ""));
        ensure!(berlin.set_policy(1, "replication", &rules).await?.contains("a secondary relays nothing"));

        // Rolling the policy back must not make the new primary read-only.
        berlin.set_policy(0, "replication", "").await?;
        let again =
            berlin.set_policy(1, "replication", &format!("rules:{}", berlin.rule_line("follow", ""))).await?;
        ensure!(again.contains("was finished earlier"), "{again}");
        done([paris, berlin])
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn after_a_disaster_both_sites_keep_their_pushes_and_the_promoted_site_its_deletions() {
    scenario("secondary-disaster", LIMIT, async {
        let (_network, sites) = Network::with_sites([1, 1], "").await?;
        let tags = ["kept", "deleted", "moved-at-a", "moved-at-b", "moved-at-both"];
        for tag in tags {
            sites[0].push("app0", tag).await?;
        }
        sites[1].follow("").await?;
        // In the second round, the promoted site has most images from its time as the primary, and not as copies.
        for (round, rules) in [("follow", "rejoin"), ("second", "third")].into_iter().enumerate() {
            let ([a, b], repo) = (&sites, format!("app{round}"));
            a.expect_exit(0, &format!("robot create leaked{round} --expires 1d")).await?;
            b.catch_up(rules.0).await?;
            a.link.cut();
            a.expect_exit(0, &format!("robot delete leaked{round}")).await?;
            b.expect_output(0, &format!("replication promote {}", rules.0), "repeat those revocations")
                .await?;
            let (late, moved, overruled) = (
                a.push(&repo, "late").await?,
                a.push(&repo, "moved-at-a").await?,
                a.push(&repo, "moved-at-both").await?,
            );
            let untagged = chaos_tests::image::Image::random(&[100]);
            untagged.push(&a.nodes[0], &repo, &untagged.digest.to_string()).await?;
            let (new, both) = (b.push(&repo, "moved-at-b").await?, b.push(&repo, "moved-at-both").await?);
            let again = a.push(&repo, "pushed-at-both").await?;
            ensure!(again.push(&b.nodes[0], &repo, "pushed-at-both").await?.status == 201);
            for name in [":deleted", &format!("@{}", again.digest)] {
                b.expect_exit(0, &format!("delete {repo}{name}")).await?;
            }
            a.link.heal();

            let losses = rejoin(a, b, rules).await?;
            let tags_lost = ["deleted", "moved-at-a", "moved-at-b", "moved-at-both", "pushed-at-both"];
            let expected = (tags_lost.iter().map(|tag| format!("{repo}:{tag}")))
                .chain([&untagged, &again].map(|image| format!("{repo}@{}", image.digest)))
                .chain([format!("robot+leaked{round}")]);
            ensure!(losses == expected.collect(), "{losses:?}");
            a.catch_up(rules.1).await?;
            a.equals(b).await?;
            let overruled_name = overruled.digest.to_string();
            for (tag, image) in [
                ("late", &late),
                (&moved.digest.to_string(), &moved),
                ("moved-at-b", &new),
                ("moved-at-both", &both),
                (&overruled_name, &overruled),
            ] {
                a.pulls(&repo, tag, image).await?;
            }
            a.lacks(&repo, "deleted").await?;
            if round == 0 {
                // The promotion has asked for this, and the other site still rejects the secret.
                b.expect_exit(0, "robot delete leaked0").await?;
                for tag in tags {
                    b.push("app1", tag).await?;
                }
                switch_over(b, a, ("rejoin", "second")).await?;
            }
        }
        done(sites)
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_third_site_stalls_and_cannot_finish_once_its_primary_is_going_to_follow_another() {
    scenario("secondary-third-site", LIMIT, async {
        let (network, [paris, berlin]) = Network::with_sites([1, 1], "").await?;
        let cluster = TestCluster::start(Plan::of(1).config(&network.settings)).await?;
        let madrid = Site::new("madrid", cluster, FaultProxy::start().await?)?;
        madrid.set_policy(0, "access", "").await?;
        for site in [&berlin, &madrid] {
            site.follow("").await?;
        }
        paris.set_secondary("back", "").await?;
        madrid.until_status("follow", |rule| rule["problem"].to_string().contains("another site")).await?;
        berlin.expect_exit(0, "replication finish follow").await?;
        madrid.expect_output(1, "replication finish follow", "another site").await?;
        madrid.fixture.done()?;
        done([paris, berlin])
    })
    .await;
}
