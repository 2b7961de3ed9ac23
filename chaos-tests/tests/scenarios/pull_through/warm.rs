//! Images that `trow warm` has fetched are served when the upstream registry is down.

use anyhow::{Result, ensure};
use chaos_tests::image::Image;
use chaos_tests::upstream::{Effect, Kind, Rule};
use chaos_tests::wait::until_strict;
use serde_json::Value;

use super::fixture::{CacheFixture, HERE, LIMIT, REPO, index, pull, through_three_nodes};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn warmed_images_are_here_without_the_registry() {
    through_three_nodes("warm", "", run).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn layer_sizes_whose_sum_overflows_crash_neither_a_node_nor_the_cli() {
    through_three_nodes("warm_huge_sizes", "", async |fixture| {
        for tag in ["v1", "v2"] {
            let mut manifest: Value = serde_json::from_slice(&Image::random(&[100, 100, 100]).manifest)?;
            for layer in 0..3 {
                manifest["layers"][layer]["size"] = i64::MAX.into();
            }
            fixture.upstream.add_manifest(REPO, Some(tag), manifest.to_string().into());
        }
        let admin = &fixture.cluster.admin;
        let node = &fixture.cluster.nodes[0].client;

        // The upstream has none of the layers.
        let (code, _, err) = admin.run(node, &["warm", "app:v1", "app:v2"]).await?;
        ensure!(code == 1 && err.contains("2 of 2 images failed"), "exit code {code}: {err}");
        until_strict("both images are listed with the largest size", LIMIT, async || {
            let (code, out, err) = admin.run(node, &["cache", "list", "--output", "json"]).await?;
            ensure!(code == 0, "exit code {code}: {err}");
            Ok(out.matches(&u64::MAX.to_string()).count() == 2)
        })
        .await
    })
    .await;
}

async fn run(fixture: &mut CacheFixture) -> Result<()> {
    let (plain, ours, others) =
        (Image::random(&[2 << 20, 10_000]), Image::random(&[40_000]), Image::random(&[50_000]));
    let broken = Image::random(&[30_000]);
    fixture.upstream.add(REPO, "v1", &plain);
    fixture.upstream.add("library/broken", "v1", &broken);
    for (tag, image) in [("ours", &ours), ("others", &others)] {
        fixture.upstream.add("library/multi", tag, image);
    }
    let multi = index(&[(&ours, "s390x"), (&others, "riscv64")]);
    let multi = fixture.upstream.add_manifest("library/multi", Some("v1"), multi);
    fixture.upstream.rule(Rule::new(Effect::CorruptFrom(0)).kind(Kind::Blob).path("library/broken"));
    let warm = async |fixture: &CacheFixture, words: &[&str]| {
        let node = &fixture.cluster.nodes[2].client;
        let words = [&["warm", "--output", "json"][..], words].concat();
        let (code, out, err) = fixture.cluster.admin.run(node, &words).await?;
        anyhow::Ok((code, serde_json::from_str::<Value>(&out).unwrap_or_default(), err))
    };
    let (code, said, err) = warm(
        fixture,
        &["--platform", "linux/s390x", "app:v1", "multi:v1", "broken:v1", "docker.io/library/none:v1"],
    )
    .await?;
    ensure!(code == 1, "two of four cannot be had: {said} {err}");
    ensure!(
        err.contains("2 of 4 images failed: docker.io/library/broken:v1, docker.io/library/none:v1"),
        "{err}"
    );
    let row = |name: &str| {
        said["images"]
            .as_array()
            .and_then(|rows| rows.iter().find(|row| row["image"] == format!("docker.io/library/{name}:v1")))
            .cloned()
            .unwrap_or_default()
    };
    ensure!(row("app")["digest"] == plain.digest.to_string() && row("app")["blobs"] == 3, "{said}");
    ensure!(row("multi")["digest"] == multi.to_string() && row("multi")["error"].is_null(), "{said}");
    ensure!(row("broken")["error"].is_string() && row("none")["error"].is_string(), "{said}");
    fixture.fetched_once(REPO, &plain)?;
    fixture.fetched_once("library/multi", &ours)?;
    let others_seen = fixture.fetched("library/multi", &others).iter().map(|(_, times)| times).sum::<usize>();
    ensure!(others_seen == 0, "a platform that was not asked for was fetched:\n{}", fixture.asked());

    let (code, said, err) = warm(fixture, &["--all-platforms", "multi:v1"]).await?;
    ensure!(code == 0, "{said} {err}");
    fixture.fetched_once("library/multi", &others)?;
    let (code, _, err) = warm(fixture, &["--platform", "linux/mips", "multi:v1"]).await?;
    ensure!(code == 1, "{err}");
    let (code, _, err) = warm(fixture, &["UPPER"]).await?;
    ensure!(code == 2, "{err}");

    fixture.upstream.down().await;
    for client in fixture.clients() {
        pull(&client, HERE, "v1", &plain).await?;
        for image in [&ours, &others] {
            for (digest, _) in &image.blobs {
                let pulled = client.pull_blob("f/docker.io/library/multi", digest).await?;
                ensure!(pulled.digest == *digest, "{pulled:?}");
            }
        }
    }
    Ok(())
}
