//! Every client, logged in and anonymous, with and without anonymous pulls.
//!
//! They connect over plain HTTP, over TLS, through a round-robin proxy that terminates TLS, and to a cluster in which two
//! nodes run the released version. Under an access policy, they use a robot account, and an OIDC token after a node was killed.

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use chaos_tests::cluster::{Cluster, Plan};
use chaos_tests::containerd::Containerd;
use chaos_tests::content::Content;
use chaos_tests::docker::Docker;
use chaos_tests::issuer::{Algorithm, Issuer};
use chaos_tests::layout::Layout;
use chaos_tests::load_balancer::LoadBalancer;
use chaos_tests::proxies::Tls;
use chaos_tests::report::scenario;
use chaos_tests::tool::Tool;
use chaos_tests::{binary, lagging_follower, require};
use hyper::header::{HeaderMap, HeaderValue};
use reqwest::Method;
use trow_raft_types::Digest;

use super::tls::third_speaks_tls;

/// alice with the password wonderland; made by Apache's `htpasswd -nbB -C 4`.
pub const USERS: &str = "alice:$2y$04$8ox/WekXgAn7aFnrMmCaUumNyZResatqlWRAbiq1pkZ87v2Spqkm6\n";
pub const PASSWORD: &str = "wonderland";

/// What a client is told to do: words, with what they need in braces.
struct Client {
    program: &'static str,
    /// Once, and before each registry.
    first: &'static [&'static str],
    before: &'static [&'static str],
    login: &'static str,
    /// Whether it looks at the password when it logs in.
    looks: bool,
    push: &'static str,
    pull: &'static str,
    logout: &'static str,
}

const CLIENTS: [Client; 10] = [
    Client {
        program: "skopeo",
        first: &[],
        before: &[],
        login: "login {containers} -u {name} --password-stdin {at}",
        looks: true,
        push: "copy --all {to} oci:{layout} docker://{image}",
        pull: "copy --all {from} docker://{image} oci:{back}",
        logout: "logout {at}",
    },
    Client {
        program: "podman",
        first: &[],
        before: &["import {layer} {image}"],
        login: "login {containers} -u {name} --password-stdin {at}",
        looks: true,
        push: "push {containers} {image}",
        pull: "pull {containers} {image}",
        logout: "logout {at}",
    },
    Client {
        program: "buildah",
        first: &["from --name made scratch", "commit made localhost/made"],
        before: &[],
        login: "login {containers} -u {name} --password-stdin {at}",
        looks: true,
        push: "push {containers} localhost/made docker://{image}",
        pull: "pull --policy always {containers} docker://{image}",
        logout: "logout {at}",
    },
    Client {
        program: "docker",
        first: &[],
        before: &["import {layer} {image}"],
        login: "login -u {name} --password-stdin {at}",
        looks: true,
        push: "push {image}",
        pull: "pull {image}",
        logout: "logout {at}",
    },
    Client {
        program: "ctr",
        first: &["images import --no-unpack --all-platforms --base-name localhost/made {archive}"],
        before: &["images tag localhost/made:multi {image}"],
        login: "",
        looks: false,
        push: "images push {ctr} {user} {image}",
        pull: "content fetch {ctr} {user} --all-platforms {image}",
        logout: "",
    },
    Client {
        program: "crane",
        first: &[],
        before: &[],
        login: "auth login {at} -u {name} --password-stdin",
        looks: false,
        push: "push {layout} {image}",
        pull: "pull --format oci {image} {back}",
        logout: "auth logout {at}",
    },
    Client {
        program: "oras",
        first: &[],
        before: &[],
        login: "login {go} -u {name} --password-stdin {at}",
        looks: true,
        push: "push {go} --disable-path-validation {image} {layer}:text/plain",
        pull: "pull {go} --allow-path-traversal -o {back} {image}",
        logout: "logout {at}",
    },
    Client {
        program: "regctl",
        first: &[],
        before: &["registry set --skip-check {regctl} {at}"],
        login: "registry login -u {name} --pass-stdin {at}",
        looks: true,
        push: "image copy ocidir://{layout}:multi {image}",
        pull: "image copy {image} ocidir://{back}:v1",
        logout: "registry logout {at}",
    },
    Client {
        program: "helm",
        first: &["create app", "package app --version 1.2.3"],
        before: &[],
        login: "registry login {go} -u {name} --password-stdin {at}",
        looks: true,
        push: "push {go} app-1.2.3.tgz oci://{at}/{repo}",
        pull: "pull {go} oci://{at}/{repo}/app --version 1.2.3 -d {home}",
        logout: "registry logout {at}",
    },
    Client {
        program: "cosign",
        first: &["generate-key-pair"],
        before: &[],
        login: "login {at} -u {name} --password-stdin",
        looks: false,
        push: "sign --yes --key cosign.key {cosign} --use-signing-config=false --tlog-upload=false {signed}",
        pull: "verify --key cosign.pub --insecure-ignore-tlog=true {cosign} {signed}",
        logout: "",
    },
];

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_client_logs_in_pushes_and_pulls_and_nobody_else_does_more_than_pull() {
    with_all("clients with users", Setup::AnybodyPulls).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_client_logs_in_to_pull_where_nobody_else_may() {
    with_all("clients with users alone", Setup::UsersAlone).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_client_logs_in_while_most_nodes_are_of_the_released_version() {
    if binary::released().is_some() {
        with_all("clients with users and old nodes", Setup::OldNodes).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_client_is_held_to_the_rules_as_a_robot_and_with_an_issuers_token_while_a_node_is_dead() {
    with_all("clients with rules", Setup::Rules).await;
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Setup {
    AnybodyPulls,
    UsersAlone,
    OldNodes,
    /// The settings let anybody pull, and the document does not.
    Rules,
}

async fn with_all(name: &str, setup: Setup) {
    let mut programs: Vec<&str> = CLIENTS.iter().map(|client| client.program).collect();
    programs.extend(["containerd", "dockerd", "tar", "unshare"]);
    if !rustix::process::geteuid().is_root() {
        require::not_run("containerd and dockerd take root");
    } else if require::tools(&programs) {
        scenario(name, Duration::from_secs(300), run(setup)).await;
    }
}

/// An address at which clients reach the nodes, and who logs in there.
#[derive(Clone)]
struct Endpoint {
    name: &'static str,
    at: String,
    speaks_tls: bool,
    user: &'static str,
    password: String,
}

impl Endpoint {
    fn for_alice(name: &'static str, at: String, speaks_tls: bool) -> Endpoint {
        Endpoint { name, at, speaks_tls, user: "alice", password: PASSWORD.to_owned() }
    }
}

/// What all clients work with.
struct AuthFixture {
    cluster: Cluster,
    layout: Layout,
    signed: Bytes,
    /// A file of some bytes, and the layout as one file.
    layer: PathBuf,
    archive: PathBuf,
}

/// Sets an access policy with which anyone can pull, and every user can push.
pub async fn allow_anonymous_pulls(cluster: &Cluster) -> Result<()> {
    let (file, all) = (cluster.root().join("access.yaml").display().to_string(), "repos: ['**']");
    let rules = format!("{{who: [anyone], can: [pull], {all}}}, {{who: [users], can: [push], {all}}}");
    std::fs::write(&file, format!("version: 1\nrules: [{rules}]"))?;
    let (code, _, error) = cluster.admin.run(&cluster.nodes[0].client, &["access", "set", &file]).await?;
    ensure!(code == 0, "trow access set: {error}");
    Ok(())
}

async fn run(setup: Setup) -> Result<()> {
    let (anonymous_pull, mixed) =
        (matches!(setup, Setup::AnybodyPulls | Setup::Rules), setup == Setup::OldNodes);
    let own = tempfile::tempdir()?;
    let users = own.path().join("users");
    std::fs::write(&users, USERS)?;
    let proxies = if mixed { "" } else { "[server]\ntrusted_proxies = [\"127.0.0.1\"]\n" };
    let config = format!("{proxies}[auth]\nhtpasswd = {users:?}\nanonymous_pull = {anonymous_pull}\n");
    let mut cluster = Cluster::prepare(Plan::of(3).config(&config)).await?;
    match if mixed { binary::released() } else { None } {
        Some(released) => {
            cluster.nodes[1..].iter_mut().for_each(|node| node.command[0] = released.display().to_string());
        }
        None => third_speaks_tls(&mut cluster)?,
    }
    cluster.start_all().await?;

    let dir = cluster.root().to_owned();
    if setup == Setup::AnybodyPulls {
        allow_anonymous_pulls(&cluster).await?;
    }
    let (layout, _) = Layout::multi(&dir.join("layout"), "multi")?;
    let (layer, archive) = (dir.join("layer"), dir.join("layout.tar"));
    std::fs::copy(layout.file(&layout.layer(Content::random(10_000))?.digest), &layer)?;
    let from = layout.dir.display().to_string();
    let tar = Tool::new("tar", &dir)?;
    tar.run(&["-C", &from, "-cf", &archive.display().to_string(), "."]).await?;
    let mut fixture =
        AuthFixture { cluster, layout, signed: lagging_follower::index("signed", 10), layer, archive };

    let mut headers = HeaderMap::new();
    if !mixed {
        headers.insert("x-forwarded-proto", HeaderValue::from_static("https"));
    }
    let behind = match setup {
        Setup::OldNodes => &fixture.cluster.nodes[..],
        Setup::Rules => &fixture.cluster.nodes[1..2],
        _ => &fixture.cluster.nodes[..2],
    };
    let front = LoadBalancer::with_headers(headers, behind, &dir.join("front.log")).await?;
    let mut endpoints = vec![Endpoint::for_alice("by-turns", front.address.clone(), false)];
    let mut _proxy = None;
    if !mixed {
        let ca = own.path().join("ca.crt");
        let tls = Tls::before(&front.address, &["127.0.0.1"], &ca).await?;
        // Clients are told of both authorities.
        let all = dir.join("tls/ca.crt");
        std::fs::write(&all, [std::fs::read(&all)?, std::fs::read(&ca)?].concat())?;
        let (plain, speaks) = (&fixture.cluster.nodes[0].client, &fixture.cluster.nodes[2].client);
        endpoints = vec![
            Endpoint::for_alice("plain", plain.clone(), false),
            Endpoint::for_alice("tls", speaks.clone(), true),
            Endpoint::for_alice("proxy", format!("127.0.0.1:{}", tls.port), true),
        ];
        _proxy = Some(tls);
    }

    let issuer = Issuer::with(Algorithm::Es256).await?;
    if setup == Setup::Rules {
        endpoints = with_rules(&fixture.cluster, &issuer, &endpoints).await?;
    }

    let mut tools = Vec::new();
    let (containerd, dockerd) = (Containerd::start(&dir)?, Docker::start(&dir)?);
    for client in &CLIENTS {
        let mut tool = Tool::new(client.program, &dir)?.env("COSIGN_PASSWORD", "");
        let (root, run) = (tool.home().join("root"), tool.home().join("run"));
        let (root, run) = (root.display().to_string(), run.display().to_string());
        tool = match client.program {
            "podman" | "buildah" => {
                tool.with(&["--root", &root, "--runroot", &run, "--storage-driver", "vfs"])
            }
            "ctr" => tool.with(&["--address", &containerd.socket.display().to_string()]),
            "docker" => tool.with(&["--host", &dockerd.host]),
            // On loopback it would go on in plain HTTP.
            "crane" if !mixed => tool.env("SSL_CERT_FILE", &dir.join("tls/ca.crt").display().to_string()),
            _ => tool,
        };
        match client.program {
            "ctr" => containerd.ready(&tool).await?,
            "docker" => dockerd.ready(&tool).await?,
            _ => {}
        }
        // buildah wants the file to be there.
        std::fs::write(tool.home().join("auth.json"), "{}")?;
        for words in client.first {
            tool.run(&as_str(&words_of(&fixture, client, &endpoints[0], words, false)?)).await?;
        }
        tools.push(tool);
    }
    for endpoint in &endpoints {
        for (client, tool) in CLIENTS.iter().zip(&tools) {
            let done = at(&fixture, tool, client, endpoint, setup).await;
            done.with_context(|| format!("{} at {}", client.program, endpoint.name))?;
        }
        if setup == Setup::Rules && fixture.cluster.nodes[0].is_running() {
            fixture.cluster.nodes[0].kill();
        }
    }
    alice_deletes_nothing(&fixture, endpoints[0].name).await?;
    fixture.cluster.done();
    Ok(())
}

/// Sets the rules, and returns the doors that speak TLS: one for a robot, one for the token of an issuer.
async fn with_rules(cluster: &Cluster, issuer: &Issuer, endpoints: &[Endpoint]) -> Result<Vec<Endpoint>> {
    let (file, server) = (cluster.root().join("access.yaml"), &cluster.nodes[0].client);
    let rules = "[{ who: [alice], can: [push], repos: [users/**] }, \
                  { who: [robot+ci, 'github:repo:acme/*'], can: [push], repos: [users/**], except: [users/*-closed, users/*-closed/**] }]";
    std::fs::write(&file, format!("version: 1\nissuers: {{ github: {} }}\nrules: {rules}", issuer.entry()))?;
    let (_, secret, _) = cluster.admin.run(server, &["robot", "create", "ci", "--expires", "1d"]).await?;
    let (code, _, why) = cluster.admin.run(server, &["access", "set", &file.display().to_string()]).await?;
    ensure!(code == 0, "{why}");
    Ok(vec![
        Endpoint { user: "robot+ci", password: secret.trim().to_owned(), ..endpoints[1].clone() },
        Endpoint { user: "workflow", password: issuer.token(serde_json::json!({})), ..endpoints[2].clone() },
    ])
}

async fn alice_deletes_nothing(fixture: &AuthFixture, endpoint: &str) -> Result<()> {
    let token = std::fs::read_to_string(&fixture.cluster.admin.token_file)?;
    let (node, path) =
        (fixture.cluster.nodes[1].client(), format!("/v2/users/skopeo-{endpoint}/manifests/v1"));
    for (user, password, expected) in [("alice", PASSWORD, 403), ("admin", token.trim(), 202)] {
        let delete = node.request(Method::DELETE, &path).basic_auth(user, Some(password));
        let response = node.send("DELETE manifest", delete).await?;
        ensure!(response.status == expected, "{user}: {response}");
    }
    Ok(())
}

fn as_str(words: &[String]) -> Vec<&str> {
    words.iter().map(String::as_str).collect()
}

/// One client at one door.
async fn at(
    fixture: &AuthFixture,
    tool: &Tool,
    client: &Client,
    endpoint: &Endpoint,
    setup: Setup,
) -> Result<()> {
    let words = |template, user| words_of(fixture, client, endpoint, template, user);
    let closed = (setup == Setup::Rules && endpoint.name == "tls")
        .then(|| Endpoint { name: "closed", ..endpoint.clone() });
    for endpoint in closed.iter().chain([endpoint]) {
        match client.program {
            "cosign" => to_sign(fixture, endpoint).await?,
            "ctr" => write_hosts(fixture.cluster.root(), tool, endpoint)?,
            _ => {}
        }
        for template in client.before {
            tool.run(&as_str(&words_of(fixture, client, endpoint, template, false)?)).await?;
        }
    }
    tool.expect_failure(&as_str(&words(client.push, false)?)).await?;
    let login = words(client.login, false)?;
    if client.looks {
        ensure!(tool.run_with(&as_str(&login), "looking-glass").await.is_err(), "a wrong password is taken");
    }
    if !login.is_empty() {
        tool.run_with(&as_str(&login), &endpoint.password).await?;
    }
    for template in [client.push, client.pull] {
        tool.run(&as_str(&words(template, true)?)).await?;
    }
    if let Some(closed) = &closed {
        tool.expect_failure(&as_str(&words_of(fixture, client, closed, client.push, true)?)).await?;
    }
    match client.logout {
        // What it remembers is its home's.
        "" => drop(std::fs::remove_file(tool.home().join("config.json"))),
        logout => drop(tool.run(&as_str(&words(logout, false)?)).await?),
    }
    let pull = words(client.pull, false)?;
    match setup == Setup::AnybodyPulls {
        true => tool.run(&as_str(&pull)).await.map(drop),
        false => tool.expect_failure(&as_str(&pull)).await.map(drop),
    }
}

/// The words of a template, for one client at one door; `user` is for those that are told of the login each time.
fn words_of(
    fixture: &AuthFixture,
    client: &Client,
    endpoint: &Endpoint,
    template: &str,
    user: bool,
) -> Result<Vec<String>> {
    let dir = fixture.cluster.root();
    let (certs, home) = (dir.join("tls"), dir.join(client.program));
    let ca = certs.join("ca.crt").display().to_string();
    let (certs, home) = (certs.display().to_string(), home.display().to_string());
    let repo = format!("users/{}-{}", client.program, endpoint.name);
    let plain_or = |plain: &[&str], tls: &[&str]| {
        let words = if endpoint.speaks_tls { tls } else { plain };
        words.iter().map(ToString::to_string).collect::<Vec<_>>()
    };
    let mut words = Vec::new();
    for word in template.split_whitespace() {
        let flags = match word {
            "{containers}" => plain_or(&["--tls-verify=false"], &["--cert-dir", &certs]),
            "{from}" => plain_or(&["--src-tls-verify=false"], &["--src-cert-dir", &certs]),
            "{to}" => plain_or(&["--dest-tls-verify=false"], &["--dest-cert-dir", &certs]),
            "{go}" => plain_or(&["--plain-http"], &["--ca-file", &ca]),
            "{ctr}" => plain_or(&["--plain-http"], &["--hosts-dir", &format!("{home}/hosts")]),
            "{cosign}" => plain_or(&["--allow-http-registry"], &[&format!("--registry-cacert={ca}")]),
            "{regctl}" if endpoint.speaks_tls => vec!["--cacert".to_owned(), std::fs::read_to_string(&ca)?],
            "{regctl}" => vec!["--tls".to_owned(), "disabled".to_owned()],
            "{user}" if user => vec!["--user".to_owned(), format!("{}:{}", endpoint.user, endpoint.password)],
            "{user}" => Vec::new(),
            _ => {
                let path = |path: &Path| path.display().to_string();
                let known = [
                    ("{image}", format!("{}/{repo}:v1", endpoint.at)),
                    ("{signed}", format!("{}/{repo}@{}", endpoint.at, Digest::sha256(&fixture.signed))),
                    ("{name}", endpoint.user.to_owned()),
                    ("{at}", endpoint.at.clone()),
                    ("{repo}", repo.clone()),
                    ("{layout}", path(&fixture.layout.dir)),
                    ("{layer}", path(&fixture.layer)),
                    ("{archive}", path(&fixture.archive)),
                    ("{back}", format!("{home}/back-{}", endpoint.name)),
                    ("{home}", home.clone()),
                ];
                vec![known.iter().fold(word.to_owned(), |word, (name, value)| word.replace(name, value))]
            }
        };
        words.extend(flags);
    }
    Ok(words)
}

/// Tells ctr that TLS is spoken on loopback, where it takes plain HTTP for granted.
fn write_hosts(dir: &Path, ctr: &Tool, endpoint: &Endpoint) -> Result<()> {
    let (hosts, url) = (ctr.home().join("hosts").join(&endpoint.at), format!("https://{}", endpoint.at));
    let ca = dir.join("tls/ca.crt");
    let text = format!(
        "server = {url:?}\n[host.{url:?}]\ncapabilities = [\"pull\", \"resolve\", \"push\"]\nca = {ca:?}\n"
    );
    std::fs::create_dir_all(&hosts)?;
    Ok(std::fs::write(hosts.join("hosts.toml"), text)?)
}

/// Pushes what is to be signed, as alice.
async fn to_sign(fixture: &AuthFixture, endpoint: &Endpoint) -> Result<()> {
    let (node, path) =
        (fixture.cluster.nodes[1].client(), format!("/v2/users/cosign-{}/manifests/v1", endpoint.name));
    let put = node
        .request(Method::PUT, &path)
        .header("content-type", lagging_follower::INDEX)
        .body(fixture.signed.clone());
    let response = node.send("PUT manifest", put.basic_auth("alice", Some(PASSWORD))).await?;
    ensure!(response.status == 201, "{response}");
    Ok(())
}
