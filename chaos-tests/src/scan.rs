//! Vulnerability scanning: the worker, a real or a fake Trivy, and small databases and images for them.

mod artifact;
mod database;
pub mod kinds;

use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use anyhow::{Result, ensure};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use reqwest::Method;
use serde_json::{Value, json};
use trow_raft_types::{Digest, clock};

pub use artifact::Artifact;
pub use database::{Advisory, DATABASE, FIXED_OPENSSL, JAVA_DATABASE, LOG4SHELL, MENTIONED_CVE, OPENSSL};

use crate::client::Client;
use crate::process::Node;
use crate::{binary, require};

/// A stand-in for Trivy. Its database is the report that it prints for every image. It hangs while the file `hang` is
/// beside it, fails for an image whose layers contain the word `broken`, and gets stuck at the first with `endless`.
const FAKE: &str = r#"#!/bin/sh
PATH=/usr/bin:/bin
for cache; do :; done
for _ in $(seq 3000); do [ -e "${0%/*}/hang" ] || break; sleep 0.1; done
if [ "$1" = image ] && [ ! -e ../stuck ] && grep -rq endless "$3"; then : >../stuck; exec sleep 300; fi
case $* in
--version*) echo '{"Version": "fake"}' ;;
*cyclonedx*) if grep -rq broken "$3"; then echo 'FATAL <b>unreadable</b>' >&2; exit 1; fi; echo "{\"name\": \"$3\"}" ;;
image*) [ ! -e "${0%/*}/needs-layers" ] && cat "$cache/db/trivy.db" ;;
*) cat "$cache/db/trivy.db" ;;
esac
"#;

/// A program to run as Trivy, in a directory of its own.
pub struct Scanner {
    dir: PathBuf,
    /// The program that writes a real database. `None` for the fake scanner.
    database_tool: Option<PathBuf>,
}

impl Scanner {
    /// Returns the real Trivy, confined to a network namespace without a route. Reports `not run` if it is missing.
    pub fn real(dir: &Path) -> Result<Option<Scanner>> {
        let find = |name| require::installed_tool(name, "cargo xtask setup");
        let Some((trivy, database_tool)) = find("trivy").zip(find("trivy-test-db")) else { return Ok(None) };
        let script = format!(
            "#!/bin/sh\necho \"$*\" >>\"${{0%/*}}/runs\"\nPATH=/usr/bin:/bin exec unshare --net --map-root-user '{}' \"$@\"\n",
            trivy.display()
        );
        Scanner::create(dir, &script, Some(database_tool)).map(Some)
    }

    /// Returns a fast stand-in for Trivy.
    pub fn fake(dir: &Path) -> Result<Scanner> {
        Scanner::create(dir, FAKE, None)
    }

    fn create(parent: &Path, script: &str, database_tool: Option<PathBuf>) -> Result<Scanner> {
        let dir = parent.join("scanner");
        std::fs::create_dir_all(&dir)?;
        std::fs::write(dir.join("trivy"), script)?;
        std::fs::set_permissions(dir.join("trivy"), std::fs::Permissions::from_mode(0o755))?;
        Ok(Scanner { dir, database_tool })
    }

    /// Makes the fake scanner hang, or continue.
    pub fn hang(&self, hangs: bool) -> Result<()> {
        let file = self.dir.join("hang");
        Ok(if hangs { std::fs::write(file, "") } else { std::fs::remove_file(file) }?)
    }

    /// Makes the fake scanner fail for an image without its layers.
    pub fn require_layers(&self) -> Result<()> {
        Ok(std::fs::write(self.dir.join("needs-layers"), "")?)
    }

    /// Returns whether the fake scanner got stuck at an image.
    pub fn is_stuck(&self) -> bool {
        self.dir.join("trow-scan/stuck").exists()
    }

    /// Deletes the directory of a stopped worker.
    pub fn forget_everything(&self) -> Result<()> {
        Ok(std::fs::remove_dir_all(self.dir.join("trow-scan"))?)
    }

    /// Returns how often the real Trivy has read the layers of an image.
    pub fn images_read(&self) -> usize {
        std::fs::read_to_string(self.dir.join("runs")).unwrap_or_default().matches("cyclonedx").count()
    }

    /// Returns the JSON report of `trivy image` with Trivy's defaults, and the databases of the running worker.
    pub fn plain_report(&self, image: &Artifact) -> Result<Value> {
        let dir = tempfile::tempdir()?;
        image.write_layout(dir.path(), "plain")?;
        let flags = "image --scanners vuln --format json --cache-backend memory --skip-db-update --skip-java-db-update --quiet";
        let mut command = std::process::Command::new(self.dir.join("trivy"));
        command.args(flags.split(' ')).arg("--input").arg(dir.path());
        let output = command.arg("--cache-dir").arg(self.dir.join("trow-scan/cache")).output()?;
        ensure!(output.status.success(), "trivy: {}", String::from_utf8_lossy(&output.stderr));
        Ok(serde_json::from_slice(&output.stdout)?)
    }

    /// Starts `trow scan worker` with this scanner.
    pub fn start_worker(&self, server: &str, token_file: &Path) -> Result<Node> {
        let (dir, token_file) = (self.dir.display(), token_file.display());
        let words = format!(
            "scan worker --server http://{server} --token-file {token_file} --temp-dir {dir} --trivy {dir}/trivy"
        );
        let command =
            [binary::trow().display().to_string()].into_iter().chain(words.split(' ').map(str::to_owned));
        let log = self.dir.with_file_name("worker.log");
        let mut worker = Node::new("worker", Default::default(), self.dir.clone(), command.collect(), log);
        worker.start()?;
        Ok(worker)
    }
}

/// Returns a finding for [`submit`], with a fix and without a date.
pub fn finding(id: &str, severity: &str, title: &str) -> Value {
    let package = json!({ "name": "log4j-core", "version": "2.14.1" });
    json!({ "id": id, "severity": severity, "package": package, "fixed_in": "2.15.0", "title": title })
}

/// Submits a result as a worker would. The report has `findings`, and this many packages without any.
pub async fn submit(
    client: &Client,
    (repo, digest): (&str, Digest),
    findings: &[Value],
    packages: usize,
) -> Result<()> {
    let package = |n| {
        let purl = format!("pkg:deb/debian/lib{n}@1.{n}-1?arch=amd64&distro=debian-12.5");
        json!({ "name": format!("lib{n}"), "version": format!("1.{n}-{}", &digest.hex()[..6]), "purl": purl })
    };
    let packages: Vec<Value> =
        (0..packages).map(package).chain(findings.iter().map(|it| it["package"].clone())).collect();
    let body = json!({
        "repo": repo, "scanner": "test", "database": clock::now(),
        "report": { "packages": packages, "findings": findings, "gaps": [] },
        "analysis": STANDARD.encode(digest.to_string()),
        "sbom": STANDARD.encode(artifact::gzip(json!({ "of": digest }).to_string().as_bytes())?),
    });
    let path = format!("/-/trow/v1/scan/results/{digest}");
    let response = client.send(&path, client.request(Method::PUT, &path).body(body.to_string())).await?;
    ensure!(response.ok(), "{path}: {response}");
    Ok(())
}
