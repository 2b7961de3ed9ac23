//! Pushes through an ingress that ends TLS.
//!
//! nginx is told what the Ingress object says, its annotations included, as ingress-nginx tells it.

use std::fmt::Write as _;
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use chaos_tests::client::Client;
use chaos_tests::docker::Docker;
use chaos_tests::kubernetes::{App, Kubernetes, Release, e2e};
use chaos_tests::require;
use chaos_tests::tool::Tool;
use chaos_tests::wait::until;
use rcgen::{BasicConstraints, CertificateParams, IsCa, Issuer, KeyPair};
use serde_json::Value;
use tokio::process::{Child, Command};

/// As `docs/kubernetes/ingress.md` has it, for a name that needs no DNS.
const VALUES: &str = "
ingress:
  enabled: true
  host: localhost
  tlsSecret: registry-tls
  annotations:
    nginx.ingress.kubernetes.io/proxy-body-size: '0'
    nginx.ingress.kubernetes.io/proxy-request-buffering: 'off'
    nginx.ingress.kubernetes.io/proxy-read-timeout: '600'
    nginx.ingress.kubernetes.io/proxy-send-timeout: '600'
";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_administrator_pushes_through_an_ingress_with_tls() {
    if require::tools(&["nginx", "docker", "dockerd"]) {
        e2e(1, Duration::from_secs(300), run).await;
    }
}

async fn run(kubernetes: Kubernetes) -> Result<()> {
    let (trow, scratch) = (Release::new(&kubernetes)?, kubernetes.scratch());
    let certificates = certificates(&scratch, &["localhost"])?;
    kubernetes.kubectl("create namespace trow").await?;
    let files = format!("--cert={certificates}/tls.crt --key={certificates}/tls.key");
    trow.kubectl(&format!("create secret tls registry-tls {files}")).await?;
    trow.install(VALUES).await?;
    let _ingress = ingress(&trow).await?;

    let daemon = Docker::start(&scratch)?;
    let docker = Tool::new("docker", &scratch)?.env("DOCKER_HOST", &daemon.host).env("NO_PROXY", "*");
    daemon.ready(&docker).await?;
    docker
        .run(&["load", "--input", &kubernetes.dir.join("images/busybox-local.tar").display().to_string()])
        .await?;
    docker.run(&["tag", "busybox:local", "localhost/by-docker:1"]).await?;
    let password = trow.password().await?;
    docker.run_with(&["login", "-u", "admin", "--password-stdin", "localhost"], &password).await?;
    let pushed = docker.run(&["push", "localhost/by-docker:1"]).await?;
    kubernetes.log_step(format_args!("docker push localhost/by-docker:1\n{pushed}"));

    // Docker checks no certificate on loopback; skopeo does.
    let app = App::new(&kubernetes, 24 << 20).await?;
    let trusted = format!("{certificates}/trusted");
    let flags = ["--dest-cert-dir", trusted.as_str()];
    app.push_with(&flags, &format!("admin:{password}"), "localhost/by-skopeo:1").await?;
    for repo in ["by-docker", "by-skopeo"] {
        let found = trow.client().await?.manifest(repo, "1").await?;
        ensure!(found.status == 200, "{repo}: {found}");
    }
    let nobody = Client::new("service", &trow.address().await?).start_upload("by-nobody").await?;
    ensure!(nobody.status == 401, "a push by nobody is answered {nobody}");
    kubernetes.log_step("skopeo pushed a layer of 24 MiB, and checked the certificate");
    Ok(())
}

/// Creates a directory with a CA in `trusted/ca.crt`, and a certificate for `names`.
pub fn certificates(scratch: &Path, names: &[&str]) -> Result<String> {
    let dir = scratch.join("certificates");
    std::fs::create_dir_all(dir.join("trusted"))?;
    let (ca_key, key) = (KeyPair::generate()?, KeyPair::generate()?);
    let mut ca = CertificateParams::default();
    ca.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    std::fs::write(dir.join("trusted/ca.crt"), ca.self_signed(&ca_key)?.pem())?;
    let certificate = CertificateParams::new(names.iter().map(ToString::to_string).collect::<Vec<_>>())?;
    let certificate = certificate.signed_by(&key, &Issuer::new(ca, &ca_key))?;
    std::fs::write(dir.join("tls.crt"), certificate.pem())?;
    std::fs::write(dir.join("tls.key"), key.serialize_pem())?;
    Ok(dir.display().to_string())
}

/// Starts nginx as the chart's Ingress asks for it.
async fn ingress(trow: &Release) -> Result<Child> {
    let kubernetes = trow.kubernetes();
    let object = kubernetes.api.get("/apis/networking.k8s.io/v1/namespaces/trow/ingresses/trow").await?;
    let dir = kubernetes.scratch().join("nginx");
    std::fs::create_dir_all(&dir)?;
    let (spec, text) = (&object["spec"], |at: &Value| at.as_str().unwrap_or_default().to_owned());
    let host = text(&spec["rules"][0]["host"]);
    let backend = &spec["rules"][0]["http"]["paths"][0]["backend"]["service"];
    ensure!(spec["tls"][0]["hosts"][0] == *host && backend["name"] == "trow", "another Ingress: {object}");
    let mut settings = String::new();
    for (name, value) in object["metadata"]["annotations"].as_object().into_iter().flatten() {
        let Some(name) = name.strip_prefix("nginx.ingress.kubernetes.io/") else { continue };
        let name = if name == "proxy-body-size" { "client-max-body-size" } else { name };
        writeln!(settings, "{} {};", name.replace('-', "_"), text(value))?;
    }
    ensure!(settings.lines().count() == 4, "the annotations are {settings:?}");
    let (here, to) = (dir.display(), trow.address().await?);
    let config = format!(
        "daemon off; master_process off; user root; pid {here}/pid; error_log {here}/errors;\nevents {{}}\nhttp {{\n\
         access_log {here}/requests;\nserver {{\nlisten 443 ssl; server_name {host};\n\
         ssl_certificate {here}/../certificates/tls.crt; ssl_certificate_key {here}/../certificates/tls.key;\n\
         {settings}location / {{\nproxy_pass http://{to}; proxy_http_version 1.1; proxy_set_header Host $http_host;\n\
         proxy_set_header X-Forwarded-For $remote_addr; proxy_set_header X-Forwarded-Proto https;\n}} }} }}\n"
    );
    std::fs::write(dir.join("nginx.conf"), config)?;
    let mut command = Command::new("nginx");
    command.arg("-c").arg(dir.join("nginx.conf")).stdin(Stdio::null()).kill_on_drop(true);
    let nginx = command.spawn().context("start nginx")?;
    let open = async || Ok(tokio::net::TcpStream::connect("127.0.0.1:443").await.is_ok());
    until("nginx listens", Duration::from_secs(10), open).await?;
    Ok(nginx)
}
