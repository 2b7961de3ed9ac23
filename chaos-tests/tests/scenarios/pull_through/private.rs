//! Images that are fetched with credentials require authentication.

use std::path::Path;

use anyhow::{Result, ensure};
use chaos_tests::cluster::{Cluster, Plan};
use chaos_tests::image::Image;
use chaos_tests::report::scenario;
use chaos_tests::upstream::{Guard, Upstream};
use chaos_tests::wait::until_strict;
use reqwest::Method;
use trow_raft_types::Digest;

use super::fixture::{KEEPS, LIMIT, REPO, pull};

/// alice with the password wonderland, made by Apache's `htpasswd -nbB -C 4`.
pub const WONDERLAND: &str = "alice:$2y$04$VvDsMnW0.oBqz.3G9rj.cuKX4PVTlKJJUH3EaYgHislgv61kOEmU.";
/// The `Authorization` header of that user.
pub const ALICE: &str = "Basic YWxpY2U6d29uZGVybGFuZA==";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn what_is_fetched_with_credentials_is_for_known_users_only() {
    scenario("private images", LIMIT * 3, run()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_registry_that_lists_what_another_keeps_for_users_gets_nothing_of_it() {
    scenario("private images under another registry's name", LIMIT * 3, attack()).await;
}

async fn run() -> Result<()> {
    let (hub, open) = (Upstream::start().await?, Upstream::start().await?);
    let image = Image::random(&[200_000, 3000]);
    hub.add(REPO, "v1", &image);
    open.add(REPO, "v1", &image);
    let dir = tempfile::tempdir()?;
    let config = with_a_login(dir.path(), &open, &hub)?;
    let realm = format!("http://{}{}", hub.address, Guard::REALM);
    hub.guard(Some(Guard::Bearer { realm, user: Some(("robot".to_owned(), "secret".to_owned())) }));
    let mut cluster = Cluster::start(Plan::of(3).config(&format!("{KEEPS}{config}"))).await?;
    let clients = cluster.clients();
    let paths = |host: &str| {
        let blobs = image.blobs.iter().map(|(digest, _)| format!("blobs/{digest}"));
        let manifests =
            ["manifests/v1".to_owned(), format!("manifests/{}", image.digest), "tags/list".to_owned()];
        let all = manifests.into_iter().chain(blobs);
        all.map(|path| format!("/v2/f/{host}/{REPO}/{path}")).collect::<Vec<_>>()
    };
    // Before it is cached, while a user pulls it, and when it is.
    for turn in 0..2 {
        for (client, path) in clients.iter().cycle().zip(paths("docker.io")) {
            for method in [Method::GET, Method::HEAD] {
                let response = client.send("as nobody", client.request(method.clone(), &path)).await?;
                let challenge = response.header("www-authenticate").is_some();
                ensure!(response.status == 401 && challenge, "{turn} {method} {path} as nobody: {response}");
                let request = client.request(method.clone(), &path).basic_auth("alice", Some("wrong"));
                let response = client.send("with a wrong password", request).await?;
                ensure!(response.status == 401, "{method} {path} with a wrong password: {response}");
                let request = client.request(method.clone(), &path).basic_auth("alice", Some("wonderland"));
                let response = client.send("as alice", request).await?;
                ensure!(response.status == 200, "{turn} {method} {path} as alice: {response}");
            }
        }
    }
    // The same bytes by the name of a registry that gives them to everybody.
    for (client, path) in clients.iter().cycle().zip(paths("open.example")) {
        let response = client.send("of an open registry", client.request(Method::GET, &path)).await?;
        ensure!(response.status == 200, "{path}: {response}");
    }
    // A name of that registry under which it has no such blob gives none, cached or not.
    let layer = image.blobs[1].0;
    let response = clients[0]
        .send(
            "another name",
            clients[0].request(Method::GET, &format!("/v2/f/open.example/library/other/blobs/{layer}")),
        )
        .await?;
    ensure!(response.status == 404, "bytes of one name under another: {response}");
    cluster.done();
    Ok(())
}

/// Makes `hub` require credentials. Returns settings with it as docker.io, `open` as open.example, and the user alice.
pub fn with_a_login(dir: &Path, open: &Upstream, hub: &Upstream) -> Result<String> {
    hub.guard(Some(Guard::Basic { user: "robot".to_owned(), password: "secret".to_owned() }));
    let file = |name: &str, text: &str| -> Result<String> {
        let path = dir.join(name);
        std::fs::write(&path, text)?;
        Ok(format!("{:?}", path.display().to_string()))
    };
    let pair = base64::Engine::encode(&base64::prelude::BASE64_STANDARD, "robot:secret");
    let auth = serde_json::json!({"auths": {"https://index.docker.io/v1/": {"auth": pair}}});
    Ok(format!(
        "{}{}auth_file = {}\n[auth]\nhtpasswd = {}\n",
        open.settings("open.example"),
        hub.settings("docker.io"),
        file("auth.json", &auth.to_string())?,
        file("users", &format!("{WONDERLAND}\n"))?,
    ))
}

/// Whoever knows digests and sizes has a registry of their own list them, in the hope that what is cached is given.
async fn attack() -> Result<()> {
    let (hub, mut evil) = (Upstream::start().await?, Upstream::start().await?);
    let (image, nowhere) = (Image::random(&[300_000, 3000]), Image::random(&[300_000, 3000]));
    hub.add(REPO, "v1", &image);
    for listed in [&image, &nowhere] {
        evil.add_manifest(REPO, None, listed.manifest.clone());
    }
    let dir = tempfile::tempdir()?;
    let config = with_a_login(dir.path(), &evil, &hub)?;
    let mut cluster = Cluster::start(Plan::of(3).config(&format!("{KEEPS}{config}"))).await?;
    let clients = cluster.clients();
    let alice = |request: reqwest::RequestBuilder| request.basic_auth("alice", Some("wonderland"));
    let manifest = |host: &str, image: &Image| format!("/v2/f/{host}/{REPO}/manifests/{}", image.digest);
    let blob = |host: &str, digest: &Digest| format!("/v2/f/{host}/{REPO}/blobs/{digest}");
    for client in &clients {
        let mut paths = vec![manifest("docker.io", &image)];
        paths.extend(image.blobs.iter().map(|(digest, _)| blob("docker.io", digest)));
        for path in paths {
            let response = client.send("as alice", alice(client.request(Method::GET, &path))).await?;
            ensure!(response.status == 200, "{path}: {response}");
        }
        for listed in [&image, &nowhere] {
            let path = manifest("open.example", listed);
            let response = client.send("a hostile manifest", client.request(Method::GET, &path)).await?;
            ensure!(response.status == 200, "{path}: {response}");
        }
    }
    // While that registry answers, and while it does not: as little as of what is nowhere.
    for is_up in [true, false] {
        if !is_up {
            evil.down().await;
        }
        for client in &clients {
            for ((cached, _), (missing, _)) in image.blobs.iter().zip(&nowhere.blobs) {
                let mut answers = Vec::new();
                for path in [cached, missing].map(|digest| blob("open.example", digest)) {
                    let get = || client.request(Method::GET, &path);
                    // The upstream's last 404 is cached briefly. It must not expire between the compared requests.
                    if !is_up {
                        until_strict("the cached 404 expires", LIMIT, async || {
                            let response = client.send("a hostile blob", get()).await?;
                            ensure!([404, 503].contains(&response.status), "{path}: {response}");
                            Ok(response.status == 503)
                        })
                        .await?;
                    }
                    let requests = [
                        get(),
                        get().header("range", "bytes=5-90"),
                        alice(get()),
                        client.request(Method::HEAD, &path),
                    ];
                    let mut statuses = Vec::new();
                    for request in requests {
                        statuses.push(client.send("a hostile blob", request).await?.status);
                    }
                    answers.push(statuses);
                }
                ensure!(answers[0] == answers[1], "cached and nowhere (up: {is_up}): {answers:?}");
                ensure!(answers[0][..3].iter().all(|status| [404, 503].contains(status)), "{answers:?}");
                let mount = format!("/v2/mine/blobs/uploads/?mount={cached}&from=f/open.example/{REPO}");
                let response = client.send("mount", alice(client.request(Method::POST, &mount))).await?;
                ensure!(response.status == 202, "mounted by the word of a hostile manifest: {response}");
            }
            let put = client.request(Method::PUT, "/v2/mine/manifests/v1").body(image.manifest.clone());
            let put = put.header("content-type", chaos_tests::image::MANIFEST);
            let response = client.send("push a manifest that lists them", alice(put)).await?;
            ensure!(response.status == 404, "{response}");
        }
    }
    // Once it has them it proves that it has, once for each, and gives them to everybody.
    evil.up().await?;
    evil.clear_log();
    evil.add(REPO, "v1", &image);
    for (digest, content) in &image.blobs {
        for client in clients.iter().chain(&clients) {
            let path = blob("open.example", digest);
            until_strict("it is asked again after it failed", LIMIT, async || {
                let response = client.send("proven", client.request(Method::GET, &path)).await?;
                ensure!([200, 404, 503].contains(&response.status), "{path}: {response}");
                Ok(response.status == 200 && response.body.len() as u64 == content.len())
            })
            .await?;
        }
        let gets = evil
            .requests()
            .iter()
            .filter(|seen| seen.method == "GET" && seen.target.contains(&digest.to_string()))
            .count();
        ensure!(gets == 1, "{digest} was fetched {gets} times");
    }
    // Who may have them may mount them.
    let (digest, _) = image.blobs[0];
    let mount = format!("/v2/mine/blobs/uploads/?mount={digest}&from=f/docker.io/{REPO}");
    let response = clients[0].send("mount as alice", alice(clients[0].request(Method::POST, &mount))).await?;
    ensure!(response.status == 201, "{response}");
    cluster.done();
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_layer_that_two_teams_share_is_served_to_both_after_a_restart_in_an_outage() {
    scenario("shared layer", LIMIT * 3, async {
        let (hub, mut open, dir) = (Upstream::start().await?, Upstream::start().await?, tempfile::tempdir()?);
        let config = format!("{KEEPS}{}", with_a_login(dir.path(), &open, &hub)?);
        let mut cluster = Cluster::start(Plan::of(1).config(&config)).await?;
        let policy = dir.path().join("access.yaml");
        let rules = "- {who: [alice], can: [pull], repos: [f/open.example/a/**]}\n\
                     - {who: [anyone], can: [pull], repos: [f/open.example/b/**]}";
        std::fs::write(&policy, format!("version: 1\nrules:\n{rules}\n"))?;
        let (code, _, error) = cluster
            .admin
            .run(&cluster.nodes[0].client, &["access", "set", &policy.display().to_string()])
            .await?;
        ensure!(code == 0, "{error}");
        let image = Image::random(&[300_000]);
        ["a/app", "b/app"].iter().for_each(|repo| open.add(repo, "1", &image));
        for _ in 0..2 {
            let alice = cluster.clients().remove(0).authorized(ALICE);
            for repo in ["f/open.example/a/app", "f/open.example/b/app"] {
                pull(&alice, repo, "1", &image).await?;
            }
            open.down().await;
            cluster.nodes[0].signal(rustix::process::Signal::TERM);
            cluster.nodes[0].wait(LIMIT)?;
            cluster.start_all().await?;
        }
        cluster.done();
        Ok(())
    })
    .await;
}
