//! Follows the failover guide while containerd pulls from both sites.

use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::SeqCst};

use anyhow::{Context as _, Result, ensure};
use chaos_tests::containerd::Containerd;
use chaos_tests::report::scenario;
use chaos_tests::require;
use chaos_tests::test_cluster::{LIMIT, WAIT_LIMIT};
use chaos_tests::tool::Tool;
use chaos_tests::wait::until;

use super::sites::{Network, Site, done, secret};

const GUIDE: &str = include_str!("../../../../docs/operations/site-failover.md");
const NAME: &str = "trow.test";
const PULLS_MAX: usize = 10_000;

/// Saves the files and runs the commands of one section. Returns the exit codes.
async fn follow_section(heading: &str, sites: &[Site; 2], dir: &Path) -> Result<Vec<i32>> {
    let section = GUIDE.split("\n## ").find(|section| section.starts_with(heading)).context("a section")?;
    let mut codes = Vec::new();
    for block in section.split("```").skip(1).step_by(2) {
        let mut lines = block
            .lines()
            .skip(1)
            .map(|line| line.strip_prefix("   ").unwrap_or(line))
            .filter(|line| !line.is_empty());
        let comment = lines.next().and_then(|line| line.strip_prefix("# ")).context("a comment")?;
        let Some(name) = comment.strip_prefix("At ") else {
            std::fs::write(dir.join(comment), lines.collect::<Vec<_>>().join("\n"))?;
            continue;
        };
        let cluster = &sites.iter().find(|site| site.name == name).context("a site")?.cluster;
        for line in lines {
            let path = |word: &str| {
                if word.ends_with(".yaml") { dir.join(word).display().to_string() } else { word.to_owned() }
            };
            let words: Vec<String> =
                line.strip_prefix("trow ").context("a command")?.split(' ').map(path).collect();
            let words: Vec<&str> = words.iter().map(String::as_str).collect();
            let (code, out, err) = cluster.admin.run(&cluster.nodes[0].client, &words).await?;
            eprintln!("{name}$ {line}\n{err}{out}");
            codes.push(code);
        }
    }
    Ok(codes)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_pull_fails_during_a_disaster_a_promotion_and_a_failback() {
    if !rustix::process::geteuid().is_root() {
        return require::not_run("containerd takes root");
    }
    if !require::tools(&["containerd", "ctr", "unshare"]) {
        return;
    }
    scenario("secondary-guide", LIMIT, async {
        let (network, mut sites) =
            Network::with_sites([3, 3], &format!("server.hostnames = ['{NAME}']")).await?;
        let dir = network.dir.path();
        let base = sites[0].push("app", "base").await?;
        sites[0].push("app", "deleted").await?;
        sites[1].follow("").await?;

        let containerd = Containerd::start(dir)?;
        let ctr = Tool::new("ctr", dir)?.with(&["--address", &containerd.socket.display().to_string()]);
        containerd.ready(&ctr).await?;
        let host = |site: &Site| {
            format!("[host.'http://{}']\ncapabilities = ['pull', 'resolve']\n", site.cluster.nodes[0].client)
        };
        std::fs::create_dir_all(dir.join("hosts").join(NAME))?;
        let hosts = format!(
            "server = 'http://{}'\n{}{}",
            sites[0].cluster.nodes[0].client,
            host(&sites[0]),
            host(&sites[1])
        );
        std::fs::write(dir.join("hosts").join(NAME).join("hosts.toml"), hosts)?;
        let (pulls, is_stopped) = (AtomicUsize::new(0), AtomicBool::new(false));
        let puller = async {
            let (image, hosts) = (format!("{NAME}/app:base"), dir.join("hosts").display().to_string());
            let user = format!("robot+replica:{}", secret("replica"));
            while !is_stopped.load(SeqCst) && pulls.load(SeqCst) < PULLS_MAX {
                ctr.run(&["content", "fetch", "--hosts-dir", &hosts, "--user", &user, &image]).await?;
                ensure!(containerd.blobs()?.contains(&base.digest.hex()));
                ctr.run(&["images", "rm", "--sync", &image]).await?;
                pulls.fetch_add(1, SeqCst);
            }
            Ok(())
        };
        let keeps_pulling = async || {
            let before = pulls.load(SeqCst);
            until("containerd pulls", WAIT_LIMIT, async || Ok(pulls.load(SeqCst) > before + 1)).await
        };
        let operator = async {
            keeps_pulling().await?;
            sites[0].link.cut();
            let late = sites[0].push("app", "late").await?;
            sites[0].cluster.nodes.iter_mut().for_each(|node| node.kill());
            keeps_pulling().await?;
            ensure!(follow_section("Promote", &sites, dir).await? == [0]);
            let during = sites[1].push("app", "during").await?;
            sites[1].expect_exit(0, "delete app:deleted").await?;
            keeps_pulling().await?;

            sites[0].cluster.start_all().await?;
            sites[0].link.heal();
            ensure!(follow_section("Rejoin", &sites, dir).await? == [0, 0, 0, 1, 0]);
            keeps_pulling().await?;
            ensure!(follow_section("Switch over", &sites, dir).await? == [0, 0, 0]);
            let after = sites[0].push("app", "after").await?;
            sites[1].catch_up("follow-2").await?;
            sites[1].equals(&sites[0]).await?;
            for site in &sites {
                for (tag, image) in [("late", &late), ("during", &during), ("after", &after)] {
                    site.pulls("app", tag, image).await?;
                }
                site.lacks("app", "deleted").await?;
            }
            keeps_pulling().await?;
            is_stopped.store(true, SeqCst);
            Ok(())
        };
        tokio::try_join!(puller, operator)?;
        eprintln!("{} pulls", pulls.load(SeqCst));
        done(sites)
    })
    .await;
}
