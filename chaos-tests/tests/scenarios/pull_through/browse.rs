//! Cached images can be listed, inspected and found by those who may pull them.

use anyhow::ensure;
use chaos_tests::cluster::{Cluster, Plan};
use chaos_tests::image::Image;
use chaos_tests::report::scenario;
use chaos_tests::upstream::Upstream;
use reqwest::Method;
use serde_json::Value;

use super::complete::pull_parts;
use super::fixture::{HERE, KEEPS, REPO, SCENARIO_LIMIT, index, pull, through_three_nodes};
use super::private::{ALICE, with_a_login};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cached_image_is_shown_with_its_complete_platforms_without_upstream_requests() {
    through_three_nodes("browse the cache", "[prefixes]\nhub = \"docker.io\"\n", async |cache| {
        let (clients, images) = (cache.clients(), [(); 3].map(|()| Image::random(&[1000])));
        images.iter().for_each(|image| cache.upstream.add(REPO, "part", image));
        let platforms: Vec<_> = images.iter().zip(["amd64", "arm64", "s390x"]).collect();
        cache.upstream.add_manifest(REPO, Some("1"), index(&platforms));
        ensure!(clients[0].manifest(HERE, "1").await?.status == 200, "GET of the index");
        pull_parts(&clients, &images[0], &[]).await?;
        pull_parts(&clients, &images[1], &[0, 1]).await?;
        cache.until_cached(&images[1]).await?;
        let asked = cache.upstream.requests().len();

        for name in [HERE, "f/docker.io/app", "docker.io/library/app", "hub/app"] {
            cache.until_prints(&format!("ls {name}"), 0, &["CACHED", "linux/arm64"]).await?;
            let shown: Value = serde_json::from_str(
                &cache.until_prints(&format!("inspect {name}:1 --output json"), 0, &[]).await?,
            )?;
            let cached = [0, 1, 2].map(|at| shown["platforms"][at]["cached"].as_bool());
            ensure!(cached == [false, true, false].map(Some), "{shown}");
        }
        cache.until_prints(&format!("inspect {REPO}:1"), 1, &["not found"]).await?;
        let page = clients[1].request(Method::GET, &format!("/ui/images/{HERE}:1"));
        let page = clients[1].send("the image page", page).await?;
        let text = String::from_utf8_lossy(&page.body);
        ensure!(
            text.contains("complete in the cache for linux/arm64") && !text.contains("could not be loaded"),
            "{text}"
        );
        cache.until_prints(&format!("delete {HERE}:1"), 2, &["is in the pull-through cache"]).await?;
        ensure!(cache.upstream.requests().len() == asked, "{}", cache.asked());
        Ok(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_image_that_was_fetched_with_credentials_is_hidden_from_anonymous_callers() {
    scenario("browse private images", SCENARIO_LIMIT, async {
        let (hub, open, dir) = (Upstream::start().await?, Upstream::start().await?, tempfile::tempdir()?);
        let config = format!("{KEEPS}{}", with_a_login(dir.path(), &open, &hub)?);
        let mut cluster = Cluster::start(Plan::of(1).config(&config)).await?;
        let anonymous = cluster.clients().remove(0);
        let alice = anonymous.clone().authorized(ALICE);
        for (upstream, repo, is_public) in [(&hub, HERE, false), (&open, "f/open.example/library/app", true)]
        {
            let image = Image::random(&[1000]);
            upstream.add(REPO, "1", &image);
            pull(&alice, repo, "1", &image).await?;
            let digest = image.digest.to_string();
            let requests = [
                (format!("images?repo={repo}"), &*digest),
                (format!("image?name={repo}:1"), &*digest),
                (format!("image/name?cached=true&name={}", &repo[2..]), repo),
                ("search?q=library/app".to_owned(), repo),
                (format!("search?q={digest}"), repo),
            ];
            for (path, secret) in requests {
                for (client, may_see) in [(&alice, true), (&anonymous, is_public)] {
                    let response = client
                        .send("browse", client.request(Method::GET, &format!("/-/trow/v1/{path}")))
                        .await?;
                    ensure!(
                        String::from_utf8_lossy(&response.body).contains(secret) == may_see,
                        "{path}: {response}"
                    );
                }
            }
        }
        cluster.done();
        Ok(())
    })
    .await;
}
