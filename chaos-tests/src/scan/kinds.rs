//! Small images of many kinds, and an invented advisory for each.

use anyhow::Result;

use super::artifact::python;
use super::{Advisory, Artifact};

/// Prints a Java archive without Maven metadata.
const PLAIN_JAR: &str = "
import io, sys, zipfile
jar = io.BytesIO()
with zipfile.ZipFile(jar, 'w') as files:
    files.writestr(zipfile.ZipInfo('Main.class'), '')
sys.stdout.buffer.write(jar.getvalue())";

const BELOW_2: &str = r#"{"VulnerableVersions": ["<2.0.0"], "PatchedVersions": ["2.0.0"]}"#;
const FIXED_IN_9: &str = r#"{"FixedVersion": "9.0-r0"}"#;
const APK: (&str, &str) = ("lib/apk/db/installed", "P:libssl3\nV:3.5.0-r0\nA:x86_64\no:openssl\n\n");
const DEB: (&str, &str) = (
    "var/lib/dpkg/status",
    "Package: libssl3\nStatus: install ok installed\nArchitecture: amd64\nSource: openssl\nVersion: 1:3.0.11-1\n\n",
);
const DEBIAN: (&str, &str) = ("etc/debian_version", "12.5\n");

/// A kind of image.
pub struct Kind {
    /// A name that is a valid tag.
    pub name: &'static str,
    /// An image of that kind.
    pub image: Artifact,
    /// An advisory for one of its packages.
    pub advisory: Advisory,
    /// Whether `trivy image` reports that advisory.
    pub is_affected: bool,
}

/// Returns a Java archive that only an index can identify. Needs `python3`.
pub fn plain_jar() -> Result<Vec<u8>> {
    python(PLAIN_JAR, &[])
}

/// Returns the kinds. The one named `plain-jar` needs a Java index with [`plain_jar`].
pub fn all() -> Result<Vec<Kind>> {
    let kind = |name, id, (source, package, versions), files: &[(&str, &str)]| {
        let files = Vec::from_iter(files.iter().map(|(path, text)| (*path, text.as_bytes())));
        let advisory = Advisory { id, source, package, versions };
        anyhow::Ok(Kind { name, image: Artifact::image(&files)?, advisory, is_affected: true })
    };
    let deb = |source| (source, "openssl", r#"{"FixedVersion": "1:3.0.99-1"}"#);
    let ubuntu = ("etc/lsb-release", "DISTRIB_ID=Ubuntu\nDISTRIB_RELEASE=20.04\n");
    let esm = (
        "var/lib/ubuntu-advantage/status.json",
        r#"{"services": [{"name": "esm-infra", "status": "enabled"}]}"#,
    );
    let edge = ("etc/apk/repositories", "https://mirror.example.com/alpine/edge/main\n");
    let nginx = "Package: nginx\nStatus: install ok installed\nMaintainer: NGINX Packaging <nginx-packaging@f5.com>\n\
                 Architecture: amd64\nVersion: 1.29.0-1~bookworm\n\n";
    let julia = [
        ("app/Project.toml", "[deps]\nWeb = \"00000000-0000-4000-8000-000000000001\"\n"),
        (
            "app/Manifest.toml",
            "julia_version = \"1.11.0\"\nmanifest_format = \"2.0\"\n[[deps.Web]]\n\
             uuid = \"00000000-0000-4000-8000-000000000001\"\nversion = \"1.0.0\"\n",
        ),
    ];
    let gem = "Gem::Specification.new do |s|\n  s.name = \"web\".freeze\n  s.version = \"1.0.0\"\nend\n";
    let dotnet = r#"{"runtimeTarget": {"name": "net8"}, "targets": {"net8": {"Web/1.0.0": {"runtime": {"Web.dll": {}}}}},
                     "libraries": {"Web/1.0.0": {"type": "package"}}}"#;
    let composer = r#"{"packages": [{"name": "acme/web", "version": "1.0.0"}]}"#;
    let npm = ("app/node_modules/Web/package.json", r#"{"name": "Web", "version": "1.0.0"}"#);
    let wheel = (
        "site-packages/Web_Kit-1.0.0.dist-info/METADATA",
        "Metadata-Version: 2.1\nName: Web_Kit\nVersion: 1.0.0\n",
    );
    let rpm = |name, id, (source, package, vendor), release: (&str, &str)| {
        let versions =
            r#"{"FixedVersion": "3.0.7-1", "Entries": [{"FixedVersion": "3.0.7-1", "Arches": ["x86_64"]}]}"#;
        let image = Artifact::with_rpm(package, vendor, &[release])?;
        anyhow::Ok(Kind { image, ..kind(name, id, (source, package, versions), &[])? })
    };
    let red_hat =
        r#"{"Entries": [{"Affected": [9], "FixedVersion": "0:3.0.7-1", "Cves": [{"Severity": 4}]}]}"#;
    let ubi = |name, release| {
        let kind = kind(name, "CVE-2099-1015", ("Red Hat", "openssl-libs", red_hat), &[])?;
        anyhow::Ok(Kind { image: Artifact::ubi(release)?, is_affected: release == 9, ..kind })
    };
    Ok(vec![
        ubi("ubi9", 9)?,
        ubi("ubi10", 10)?,
        rpm(
            "alma",
            "CVE-2099-1016",
            ("alma 9", "openssl-libs", "AlmaLinux"),
            ("etc/almalinux-release", "AlmaLinux release 9.4\n"),
        )?,
        rpm(
            "rocky",
            "CVE-2099-1017",
            ("rocky 9", "openssl-libs", "Rocky"),
            ("etc/rocky-release", "Rocky Linux release 9.4\n"),
        )?,
        rpm(
            "oracle",
            "CVE-2099-1018",
            ("Oracle Linux 9", "openssl-libs", "Oracle America"),
            ("etc/oracle-release", "Oracle Linux Server release 9.4\n"),
        )?,
        rpm(
            "amazon",
            "CVE-2099-1019",
            ("amazon linux 2023", "openssl-libs", "Amazon Linux"),
            ("etc/system-release", "Amazon Linux release 2023 (Amazon Linux)\n"),
        )?,
        rpm(
            "suse",
            "SUSE-SU-2099:1020-1",
            ("SUSE Linux Enterprise 15.7", "libopenssl3", "SUSE LLC <https://www.suse.com/>"),
            ("etc/os-release", "ID=sles\nVERSION_ID=15.7\n"),
        )?,
        kind("debian", "CVE-2099-1001", deb("debian 12"), &[DEBIAN, DEB])?,
        kind("ubuntu", "CVE-2099-1002", deb("ubuntu 20.04"), &[ubuntu, DEB])?,
        kind("ubuntu-esm", "CVE-2099-1003", deb("ubuntu 20.04-ESM"), &[ubuntu, esm, DEB])?,
        kind(
            "alpine",
            "CVE-2099-1004",
            ("alpine 3.22", "openssl", FIXED_IN_9),
            &[("etc/alpine-release", "3.22.1\n"), APK],
        )?,
        kind(
            "alpine-edge",
            "CVE-2099-1005",
            ("alpine edge", "openssl", FIXED_IN_9),
            &[("etc/alpine-release", "3.24.0_alpha20260101\n"), edge, APK],
        )?,
        kind(
            "wolfi",
            "CVE-2099-1006",
            ("wolfi", "openssl", FIXED_IN_9),
            &[("etc/os-release", "ID=wolfi\nVERSION_ID=20230201\n"), APK],
        )?,
        Kind {
            is_affected: false,
            ..kind(
                "vendor",
                "CVE-2099-1007",
                ("debian 12", "nginx", r#"{"Status": 2}"#),
                &[DEBIAN, (DEB.0, nginx)],
            )?
        },
        kind("julia", "CVE-2099-1008", ("julia::test", "Web", BELOW_2), &julia)?,
        kind("node", "CVE-2099-1009", ("npm::test", "web", BELOW_2), &[npm])?,
        kind("python", "CVE-2099-1010", ("pip::test", "web-kit", BELOW_2), &[wheel])?,
        kind(
            "ruby",
            "CVE-2099-1011",
            ("rubygems::test", "web", BELOW_2),
            &[("gems/specifications/web-1.0.0.gemspec", gem)],
        )?,
        kind("dotnet", "CVE-2099-1012", ("nuget::test", "web", BELOW_2), &[("app/app.deps.json", dotnet)])?,
        kind(
            "php",
            "CVE-2099-1013",
            ("composer::test", "acme/web", BELOW_2),
            &[("app/vendor/composer/installed.json", composer)],
        )?,
        Kind {
            image: Artifact::image(&[("app/plain.jar", &plain_jar()?)])?,
            ..kind("plain-jar", "CVE-2099-1014", ("maven::test", "org.example:plain", BELOW_2), &[])?
        },
        Kind {
            name: "maven-jar",
            image: Artifact::with_log4j()?,
            advisory: super::LOG4SHELL,
            is_affected: true,
        },
    ])
}
