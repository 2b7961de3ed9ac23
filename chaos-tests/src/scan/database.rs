//! Small databases in Trivy's formats.

use std::fs::File;
use std::process::Command;

use anyhow::{Result, ensure};
use serde_json::json;
use trow_raft_types::clock;

use super::Scanner;
use super::artifact::{Artifact, gzip, python, tar};

/// The repository and tag of the vulnerability database on ghcr.io.
pub const DATABASE: (&str, &str) = ("aquasecurity/trivy-db", "2");
/// The repository and tag of the Java index on ghcr.io.
pub const JAVA_DATABASE: (&str, &str) = ("aquasecurity/trivy-java-db", "1");

/// Creates a Java index. If there is a second argument, it lists that file as `org.example:plain` 1.0.
const JAVA_INDEX: &str = "
import hashlib, sqlite3, sys
index = sqlite3.connect(sys.argv[1])
index.executescript(
    'create table artifacts(id integer primary key, group_id text, artifact_id text);'
    'create table indices(artifact_id integer, version text, sha1 blob, archive_type text);')
for jar in sys.argv[2:]:
    index.execute('insert into artifacts values (1, ?, ?)', ('org.example', 'plain'))
    index.execute('insert into indices values (1, ?, ?, ?)', ('1.0', hashlib.sha1(open(jar, 'rb').read()).digest(), 'jar'))
index.commit()";

/// A critical vulnerability that has a fix.
#[derive(Clone, Copy)]
pub struct Advisory {
    /// The ID.
    pub id: &'static str,
    pub(super) source: &'static str,
    pub(super) package: &'static str,
    pub(super) versions: &'static str,
}

/// The vulnerability of [`Artifact::with_log4j`].
pub const LOG4SHELL: Advisory = Advisory {
    id: "CVE-2021-44228",
    source: "maven::test",
    package: "org.apache.logging.log4j:log4j-core",
    versions: r#"{"VulnerableVersions": [">=2.13.0, <2.15.0"], "PatchedVersions": ["2.15.0"]}"#,
};

/// An invented vulnerability of [`Artifact::with_openssl`] on Debian 12.
pub const OPENSSL: Advisory = Advisory {
    id: "CVE-2099-0001",
    source: "debian 12",
    package: "openssl",
    versions: r#"{"FixedVersion": "3.0.99-1"}"#,
};

/// Like [`OPENSSL`], but the image has the fix. A database with it covers Debian 12.
pub const FIXED_OPENSSL: Advisory =
    Advisory { id: "CVE-2099-0002", versions: r#"{"FixedVersion": "3.0.1-1"}"#, ..OPENSSL };

/// The invented CVE that the description of every advisory mentions.
pub const MENTIONED_CVE: &str = "CVE-2099-7777";

/// The products of Red Hat's repositories. As in the published database, only those of release 9 have advisories.
const RED_HAT_PRODUCTS: &str = "Red Hat CPE\trepository\trhel-9-for-x86_64-baseos-rpms\t[9]
Red Hat CPE\trepository\trhel-10-for-x86_64-baseos-rpms\t[10]
";

impl Scanner {
    /// Returns a vulnerability database for this scanner, dated now.
    pub fn database(&self, advisories: &[Advisory]) -> Result<Artifact> {
        let media_type = "application/vnd.aquasec.trivy.db.layer.v1.tar+gzip";
        let Some(tool) = &self.database_tool else {
            let finding = |it: &Advisory| json!({ "VulnerabilityID": it.id, "PkgName": it.package, "Severity": "CRITICAL", "FixedVersion": "2" });
            let findings = Vec::from_iter(advisories.iter().map(finding));
            let report = json!({ "SchemaVersion": 2, "Results": [{ "Packages": [{ "Name": "a" }], "Vulnerabilities": findings }] });
            return pack(media_type, 2, ("trivy.db", report.to_string().as_bytes()));
        };
        let details = json!({ "Severity": "CRITICAL", "VendorSeverity": { "nvd": 4 }, "PublishedDate": "2021-12-10T10:15:00Z", "Description": MENTIONED_CVE });
        let lines = advisories.iter().map(|Advisory { id, source, package, versions }| {
            format!("{source}\t{package}\t{id}\t{versions}\nvulnerability\t{id}\t{details}\n")
        });
        let dir = tempfile::tempdir()?;
        let (entries, file) = (dir.path().join("entries"), dir.path().join("trivy.db"));
        std::fs::write(&entries, lines.collect::<String>() + RED_HAT_PRODUCTS)?;
        ensure!(
            Command::new(tool).arg(&file).stdin(File::open(entries)?).status()?.success(),
            "{tool:?} failed"
        );
        pack(media_type, 2, ("trivy.db", &std::fs::read(file)?))
    }

    /// Returns an empty Java index.
    pub fn java_database(&self) -> Result<Artifact> {
        self.java_database_with(None)
    }

    /// Returns a Java index that identifies `jar` as `org.example:plain` 1.0.
    pub fn java_database_with(&self, jar: Option<&[u8]>) -> Result<Artifact> {
        let dir = tempfile::tempdir()?;
        let (file, listed) = (dir.path().join("trivy-java.db"), dir.path().join("jar"));
        std::fs::write(&listed, jar.unwrap_or_default())?;
        python(JAVA_INDEX, &[&*file, &listed][..=usize::from(jar.is_some())])?;
        pack(
            "application/vnd.aquasec.trivy.javadb.layer.v1.tar+gzip",
            1,
            ("trivy-java.db", &std::fs::read(file)?),
        )
    }
}

fn pack(media_type: &str, schema: u32, database: (&str, &[u8])) -> Result<Artifact> {
    let now = clock::timestamp(clock::now());
    let metadata = json!({ "Version": schema, "UpdatedAt": now, "NextUpdate": now }).to_string();
    let layer = gzip(&tar(&[database, ("metadata.json", metadata.as_bytes())])?)?;
    Ok(Artifact::of(("application/vnd.aquasec.trivy.config.v1+json", b"{}".to_vec()), (media_type, layer)))
}
