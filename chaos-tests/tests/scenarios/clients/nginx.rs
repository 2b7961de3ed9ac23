//! Three nodes behind nginx, with the configuration from the manual and with nginx's defaults.

use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use chaos_tests::cluster::{Cluster, Plan};
use chaos_tests::content::Content;
use chaos_tests::layout::{Layout, blobs};
use chaos_tests::ports::Ports;
use chaos_tests::report::scenario;
use chaos_tests::tool::Tool;
use chaos_tests::wait::until;
use chaos_tests::{binary, cleanup, client, require};
use tokio::process::{Child, Command};

use super::users::{PASSWORD, USERS};

const MANUAL: &str = include_str!("../../../../docs/guides/reverse-proxy.md");
const LIMIT: Duration = Duration::from_secs(30);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_nginx_configuration_of_the_manual_serves_logins_pushes_and_pulls() {
    if require::tools(&["nginx", "skopeo"]) {
        scenario("nginx by the manual", Duration::from_secs(180), documented()).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nginx_with_its_defaults_does_not_buffer_streamed_responses() {
    if require::tools(&["nginx"]) {
        scenario("nginx with defaults", Duration::from_secs(120), defaults()).await;
    }
}

/// Returns the manual's first code block in `language`.
fn block(language: &str) -> Result<&'static str> {
    let (_, rest) = MANUAL.split_once(&format!("```{language}\n")).context("the manual has no such block")?;
    Ok(rest.split_once("```").context("the block has no end")?.0)
}

/// Starts nginx with `http` in its `http` block, and waits until it listens on `address`.
async fn start(dir: &Path, http: &str, address: &str) -> Result<Child> {
    let temp = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"]
        .map(|kind| format!("{kind}_temp_path {kind};\n"));
    let config = format!(
        "daemon off; master_process off; pid nginx.pid; error_log nginx.log warn; events {{}}\n\
         http {{ access_log off;\n{}{http}}}\n",
        temp.concat()
    );
    std::fs::write(dir.join("nginx.conf"), config)?;
    let mut command = Command::new("nginx");
    command.args(["-e", "stderr", "-c", "nginx.conf", "-p"]).arg(dir).stdin(Stdio::null());
    let nginx = command.kill_on_drop(true).process_group(cleanup::group()).spawn().context("start nginx")?;
    until("nginx listens", LIMIT, async || Ok(std::net::TcpStream::connect(address).is_ok())).await?;
    Ok(nginx)
}

async fn documented() -> Result<()> {
    let (scratch, ports) = (tempfile::tempdir()?, Ports::take());
    let file = |name: &str| scratch.path().join(name).display().to_string();
    let address = format!("127.0.0.1:{}", ports.base());
    let certificate = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()])?;
    std::fs::write(file("trow.crt"), certificate.cert.pem())?;
    std::fs::write(file("trow.key"), certificate.signing_key.serialize_pem())?;
    std::fs::write(file("users"), USERS)?;

    let auth = format!("[auth]\nhtpasswd = {:?}\nanonymous_pull = false\n", file("users"));
    let mut cluster =
        Cluster::start(Plan::of(3).config(&(block("toml")?.replace("10.0.0.7", "127.0.0.1") + &auth)))
            .await?;
    let mut config = block("nginx")?
        .replace("listen 443", &format!("listen {address}"))
        .replace("/etc/ssl/trow/", &file(""));
    for (node, documented) in cluster.nodes.iter().zip(["10.0.0.11:5000", "10.0.0.12:5000", "10.0.0.13:5000"])
    {
        config = config.replace(documented, &node.client);
    }
    ensure!(!config.contains("10.0.0."), "the manual has an address that the test does not replace");
    let _nginx = start(scratch.path(), &config, &address).await?;

    // The layer is larger than nginx's default limit for request bodies.
    let layout = Layout::create(&scratch.path().join("layout"))?;
    layout.tag("v1", &layout.image("amd64", &[layout.layer(Content::random(8 << 20))?])?)?;
    let skopeo = Tool::new("skopeo", scratch.path())?.env("SSL_CERT_FILE", &file("trow.crt"));
    let (image, copy) = (format!("docker://{address}/team/app:v1"), ["copy", "--preserve-digests"]);
    let source = format!("oci:{}:v1", layout.dir.display());
    skopeo.expect_failure(&[&copy[..], &[&source, &image]].concat()).await?;
    let login = ["login", "-u", "alice", "--password-stdin", &address];
    skopeo.run_with(&login, PASSWORD).await?;
    skopeo.run(&[&copy[..], &[&source, &image]].concat()).await?;

    let https = reqwest::Client::builder().no_proxy().timeout(LIMIT);
    let https = https.tls_certs_only([reqwest::Certificate::from_der(certificate.cert.der())?]).build()?;
    let challenge = https
        .get(format!("https://{address}/v2/"))
        .header("x-forwarded-host", "other.test")
        .send()
        .await?
        .headers()["www-authenticate"]
        .clone();
    ensure!(
        challenge.to_str()?.starts_with(&format!("Bearer realm=\"https://{address}/v2/token\"")),
        "{challenge:?}"
    );
    ensure!(https.get(format!("https://{address}/readyz")).send().await?.status() == 200);
    let trow = Tool::new("trow", scratch.path())?.program(&binary::trow());
    let (server, token) = (format!("https://{address}"), cluster.admin.token_file.display().to_string());
    let connection = ["--server", &server, "--ca-file", &file("trow.crt"), "--token-file", &token];
    trow.run(&[&["backup", &file("backup")][..], &connection].concat()).await?;

    // nginx passes requests for a stopped node to another one.
    let follower = (cluster.leader(LIMIT).await? + 1) % 3;
    cluster.nodes[follower].kill();
    skopeo.run(&[&copy[..], &[&image, &format!("oci:{}:v1", file("pulled"))]].concat()).await?;
    ensure!(blobs(Path::new(&file("pulled")))? == blobs(&layout.dir)?, "the pulled image differs");
    cluster.done();
    Ok(())
}

async fn defaults() -> Result<()> {
    let (cluster, ports) = (Cluster::start(Plan::of(1)).await?, Ports::take());
    let (node, address) = (&cluster.nodes[0], format!("127.0.0.1:{}", ports.base()));
    let server =
        format!("server {{ listen {address}; location / {{ proxy_pass http://{}; }} }}", node.client);
    let _nginx = start(cluster.root(), &server, &address).await?;
    let content = Content::random(32 << 20);
    let digest = content.digest();
    ensure!(node.client().push_blob("team/app", content, &digest).await?.ok());
    let token = std::fs::read_to_string(&cluster.admin.token_file)?;
    let get = |path: String| {
        client::http(LIMIT).get(format!("http://{address}{path}")).bearer_auth(token.trim()).send()
    };

    // nginx would read all of the blob into a temporary file while this response waits.
    let blob = get(format!("/v2/team/app/blobs/{digest}")).await?.error_for_status()?;
    // It would also withhold the record, because it does not fill a buffer.
    let mut records = get("/-/trow/v1/audit?follow=true&repo=other".to_owned()).await?.error_for_status()?;
    let index = r#"{"schemaVersion":2,"manifests":[]}"#;
    let kind = "application/vnd.oci.image.index.v1+json";
    ensure!(node.client().put_manifest("other", "v1", kind, index.into()).await?.ok());
    let mut received = Vec::new();
    while !String::from_utf8_lossy(&received).contains("image.pushed") {
        received.extend(records.chunk().await?.context("the audit stream ended")?);
    }
    ensure!(blob.bytes().await? == content.bytes(), "the blob differs");
    let log = std::fs::read_to_string(cluster.root().join("nginx.log"))?;
    ensure!(!log.contains("buffered to a temporary file"), "{log}");
    cluster.done();
    Ok(())
}
