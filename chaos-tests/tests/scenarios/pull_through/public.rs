//! A registry with credentials still serves anonymous clients what its upstream serves them.

use anyhow::{Result, ensure};
use chaos_tests::client::Client;
use chaos_tests::cluster::{Cluster, Plan};
use chaos_tests::image::Image;
use chaos_tests::report::scenario;
use chaos_tests::upstream::{Effect, Guard, Kind, Rule, Upstream};
use chaos_tests::wait::until;
use reqwest::Method;
use rustix::process::Signal;
use tempfile::TempDir;

use super::fixture::{CacheFixture, HERE, KEEPS, LIMIT, REPO, SCENARIO_LIMIT, pull};
use super::private::{ALICE, WONDERLAND};

const SECRET: &str = "team/secret";
const SECRET_HERE: &str = "f/docker.io/team/secret";

/// Three nodes whose docker.io has public and private repositories.
struct Hub {
    cache: CacheFixture,
    dir: TempDir,
}

impl Hub {
    /// Starts with a credentials file that has no account yet.
    async fn start() -> Result<Hub> {
        let (upstream, dir) = (Upstream::start().await?, tempfile::tempdir()?);
        let (auth, users) = (dir.path().join("auth.json"), dir.path().join("users"));
        std::fs::write(&auth, "{}")?;
        std::fs::write(&users, WONDERLAND)?;
        let config = format!(
            "{KEEPS}auth.htpasswd = {users:?}\n{}auth_file = {auth:?}\n",
            upstream.settings("docker.io")
        );
        let hub = Hub {
            cache: CacheFixture { cluster: Cluster::start(Plan::of(3).config(&config)).await?, upstream },
            dir,
        };
        hub.publish(&[REPO]);
        Ok(hub)
    }

    /// Makes all other repositories private.
    fn publish(&self, repos: &[&str]) {
        let login = Guard::Basic { user: "robot".to_owned(), password: "secret".to_owned() };
        self.cache
            .upstream
            .guard(Some(Guard::Except(Box::new(login), repos.iter().map(ToString::to_string).collect())));
    }

    /// Adds the account, and waits until every node treats the registry as private.
    async fn add_account(&mut self) -> Result<()> {
        let auths =
            serde_json::json!({ "auths": { "docker.io": { "username": "robot", "password": "secret" } } });
        std::fs::write(self.dir.path().join("auth.json"), auths.to_string())?;
        // A 401 is no proof, because a node without the account relays that of the fetcher.
        for node in &self.cache.cluster.nodes {
            let has_account =
                async || Ok(std::fs::read_to_string(&node.log)?.contains("reloaded upstream configuration"));
            until("the node has the account", LIMIT, has_account).await?;
        }
        Ok(())
    }

    fn add(&self, repo: &str, tag: &str) -> Image {
        let image = Image::random(&[300_000, 3000]);
        self.cache.upstream.add(repo, tag, &image);
        image
    }

    fn alice(&mut self) -> Client {
        self.cache.clients().remove(0).authorized(ALICE)
    }

    /// Checks that every node serves the image anonymously.
    async fn is_public(&mut self, repo: &str, tag: &str, image: &Image) -> Result<()> {
        for client in self.cache.clients() {
            pull(&client, repo, tag, image).await?;
        }
        Ok(())
    }

    /// Checks that no node serves any part of the image anonymously.
    async fn is_private(&mut self, repo: &str, tag: &str, image: &Image) -> Result<()> {
        let manifests = [format!("manifests/{tag}"), format!("manifests/{}", image.digest)];
        let paths =
            Vec::from_iter(image.blobs.iter().map(|(digest, _)| format!("blobs/{digest}")).chain(manifests));
        for client in self.cache.clients() {
            for (path, method) in paths.iter().flat_map(|path| [(path, Method::GET), (path, Method::HEAD)]) {
                let response =
                    client.send("anonymously", client.request(method, &format!("/v2/{repo}/{path}"))).await?;
                ensure!(response.status == 401, "{repo}/{path} through {}: {response}", client.node);
            }
        }
        Ok(())
    }

    /// Returns the status of an anonymous request for the tags.
    async fn lists(&mut self, repo: &str) -> Result<u16> {
        let client = self.cache.clients().remove(1);
        Ok(client.send("tags", client.request(Method::GET, &format!("/v2/{repo}/tags/list"))).await?.status)
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn adding_an_account_keeps_public_images_public_and_private_ones_private_in_an_outage() {
    scenario("public images", SCENARIO_LIMIT, async {
        let mut hub = Hub::start().await?;
        let [before, cold, warmed] = ["before", "cold", "warmed"].map(|tag| hub.add(REPO, tag));
        let secret = hub.add(SECRET, "1");
        hub.is_public(HERE, "before", &before).await?;
        hub.add_account().await?;

        hub.is_private(SECRET_HERE, "1", &secret).await?;
        let requests = hub.cache.upstream.requests();
        ensure!(
            requests.iter().all(|it| it.authorization.is_none()),
            "an anonymous client has used the account"
        );
        pull(&hub.alice(), SECRET_HERE, "1", &secret).await?;
        hub.is_public(HERE, "cold", &cold).await?;
        hub.cache.fetched_once(REPO, &cold)?;
        hub.cache.until_prints("warm app:warmed", 0, &[]).await?;
        ensure!((hub.lists(HERE).await?, hub.lists(SECRET_HERE).await?) == (200, 401));
        ensure!(hub.cache.clients()[0].manifest(HERE, "absent").await?.status == 404);
        for image in [&before, &cold, &warmed] {
            hub.cache.until_cached(image).await?;
        }

        hub.cache.upstream.down().await;
        for node in &mut hub.cache.cluster.nodes {
            node.signal(Signal::TERM);
            node.wait(LIMIT)?;
        }
        hub.cache.cluster.start_all().await?;
        for (tag, image) in [("before", &before), ("cold", &cold), ("warmed", &warmed)] {
            hub.is_public(HERE, tag, image).await?;
        }
        hub.is_private(SECRET_HERE, "1", &secret).await?;
        ensure!((hub.lists(HERE).await?, hub.lists(SECRET_HERE).await?) == (200, 401));
        hub.cache.cluster.done();
        Ok(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_failed_check_hides_only_new_images_and_a_denial_hides_the_repository() {
    scenario("anonymous checks", SCENARIO_LIMIT, async {
        let mut hub = Hub::start().await?;
        hub.add_account().await?;
        let old = hub.add(REPO, "old");
        hub.is_public(HERE, "old", &old).await?;

        // Only the check sends HEAD for these digests. The last two effects imitate a login page.
        let page = [Effect::RemoveHeader("docker-content-digest"), Effect::CorruptFrom(0)];
        let mut hidden = Vec::new();
        for (tag, effects) in
            [("failed", &[Effect::Response(503)][..]), ("page", &page), ("limited", &[Effect::Response(429)])]
        {
            let image = hub.add(REPO, tag);
            let check = |effect: &Effect| {
                Rule::new(effect.clone()).kind(Kind::Manifest).path(image.digest.to_string())
            };
            hub.cache.upstream.rule(check(&effects[0]).method("HEAD"));
            if let Some(body) = effects.get(1) {
                hub.cache.upstream.rule(check(body).method("GET").after(1));
            }
            let digest = image.digest.to_string();
            ensure!(hub.alice().manifest(HERE, &digest).await?.status == 200);
            hub.is_private(HERE, &digest, &image).await?;
            hub.is_public(HERE, "old", &old).await?;
            hidden.push((tag, image));
        }
        hub.cache.upstream.clear_rules();
        let (client, (tag, image)) = (hub.cache.clients().remove(2), &hidden[0]);
        until("the upstream serves the digest", LIMIT, async || {
            Ok(pull(&client, HERE, tag, image).await.is_ok())
        })
        .await?;

        hub.publish(&[]);
        let new = hub.add(REPO, "new");
        pull(&hub.alice(), HERE, "new", &new).await?;
        hub.cache.cluster.settled(LIMIT).await?;
        for (tag, image) in [("new", &new), ("old", &old), (tag, image)] {
            hub.is_private(HERE, tag, image).await?;
        }
        ensure!(hub.lists(HERE).await? == 401);
        hub.cache.cluster.done();
        Ok(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_public_manifest_that_lists_a_private_layer_of_the_same_registry_does_not_open_it() {
    scenario("private layers in public manifests", SCENARIO_LIMIT, async {
        let mut hub = Hub::start().await?;
        hub.add_account().await?;
        let (secret, pushed) = (hub.add(SECRET, "1"), Image::random(&[300_000, 3000]));
        for client in hub.cache.clients() {
            pull(&client.authorized(ALICE), SECRET_HERE, "1", &secret).await?;
        }
        ensure!(pushed.push(&hub.alice(), "shop/web", "1").await?.ok());
        for image in [&secret, &pushed] {
            hub.cache.upstream.add_manifest(REPO, None, image.manifest.clone());
            for client in hub.cache.clients() {
                ensure!(client.manifest(HERE, &image.digest.to_string()).await?.status == 200);
                for (digest, _) in &image.blobs {
                    let pulled = client.pull_blob(HERE, digest).await?;
                    ensure!(pulled.status == 404, "{digest} through {}: {pulled:?}", client.node);
                }
            }
        }
        let (alice, path) = (hub.alice(), format!("/v2/{HERE}/manifests/{}", secret.digest));
        let exported = alice
            .send("as an export", alice.request(Method::GET, &path).header("trow-want-details", "1"))
            .await?;
        ensure!(exported.header("trow-visibility") == Some("private"), "an export would open the layers");
        // Once the public repository has the layers, they are public.
        hub.cache.upstream.add(REPO, "1", &secret);
        let client = hub.cache.clients().remove(0);
        until("the image is public", LIMIT, async || Ok(pull(&client, HERE, "1", &secret).await.is_ok()))
            .await?;
        hub.is_private(SECRET_HERE, "1", &secret).await?;
        hub.cache.cluster.done();
        Ok(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_shared_layer_stays_available_when_an_image_becomes_public_or_its_origin_is_purged() {
    scenario("shared layers", SCENARIO_LIMIT, async {
        let (mut hub, base) = (Hub::start().await?, "library/base");
        hub.publish(&[REPO, base]);
        hub.add_account().await?;
        let (public, mixed) = (hub.add(base, "1"), hub.add(SECRET, "1"));
        hub.cache.upstream.add(REPO, "public", &public);
        hub.cache.upstream.add(REPO, "mixed", &mixed);
        hub.is_public("f/docker.io/library/base", "1", &public).await?;
        hub.is_public(HERE, "public", &public).await?;
        pull(&hub.alice(), SECRET_HERE, "1", &mixed).await?;
        hub.cache.until_cached(&mixed).await?;
        hub.cache.upstream.rule(Rule::new(Effect::Response(503)).kind(Kind::Blob));

        ensure!(hub.cache.clients()[0].manifest(HERE, "mixed").await?.status == 200);
        for client in hub.cache.clients() {
            pull(&client.authorized(ALICE), HERE, "mixed", &mixed).await?;
        }
        for client in hub.cache.clients() {
            ensure!(
                client.pull_blob(HERE, &mixed.blobs[2].0).await?.status == 503,
                "a user's pull has opened a layer"
            );
        }
        hub.cache.until_prints("cache purge base:1", 0, &[]).await?;
        hub.is_public(HERE, "public", &public).await?;
        hub.cache.cluster.done();
        Ok(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_tag_for_a_cached_image_shows_that_its_repository_has_become_private() {
    scenario("hidden repository", SCENARIO_LIMIT, async {
        let mut hub = Hub::start().await?;
        hub.add_account().await?;
        let image = hub.add(REPO, "1");
        hub.is_public(HERE, "1", &image).await?;
        hub.publish(&[]);
        hub.cache.upstream.add(REPO, "customer", &image);
        ensure!(hub.lists(HERE).await? == 401);
        let client = hub.cache.clients().remove(0);
        ensure!(client.manifest(HERE, "customer").await?.status == 401);
        hub.cache.cluster.settled(LIMIT).await?;
        hub.is_private(HERE, "1", &image).await?;
        hub.cache.cluster.done();
        Ok(())
    })
    .await;
}
