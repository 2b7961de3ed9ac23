//! Converts Trivy's JSON report, in schema version 2, to Trow's.
//!
//! Trivy also succeeds when it understands nothing, so the gaps are derived here from what its report lacks.

use std::collections::HashMap;
use std::io::Read;

use serde::Deserialize;
use trow_api_policy::vulnerability::{Finding, Gap, Package, Report};

use super::trivy::unexpected;
use super::{ScannerError, parse_time};

const SCHEMA_VERSION: u64 = 2;
/// The kinds of packages that Trivy lists, but for which it has no advisories.
const UNMATCHED_TYPES: [&str; 2] = ["conda-pkg", "conda-environment"];
/// The same for operating systems.
const UNMATCHED_FAMILIES: [&str; 2] = ["bottlerocket", "coreos"];

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct TrivyReport {
    schema_version: u64,
    metadata: Option<Metadata>,
    results: Option<Vec<Target>>,
}

#[derive(Deserialize)]
struct Metadata {
    #[serde(rename = "OS")]
    os: Option<Os>,
}

#[derive(Deserialize)]
struct Os {
    #[serde(rename = "Family", default)]
    family: String,
    #[serde(rename = "Name", default)]
    release: String,
    #[serde(rename = "EOSL", default)]
    is_end_of_life: bool,
}

/// The operating system, a lock file, a binary, or all installed packages of one language.
#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct Target {
    target: String,
    class: String,
    r#type: String,
    packages: Option<Vec<TrivyPackage>>,
    vulnerabilities: Option<Vec<Vulnerability>>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct TrivyPackage {
    name: String,
    src_name: String,
    version: String,
    release: String,
    epoch: u64,
    file_path: String,
    identifier: Identifier,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Identifier {
    #[serde(rename = "PURL")]
    purl: String,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct Vulnerability {
    #[serde(rename = "VulnerabilityID")]
    id: String,
    #[serde(rename = "VendorIDs")]
    aliases: Option<Vec<String>>,
    pkg_name: String,
    pkg_path: String,
    pkg_identifier: Identifier,
    installed_version: String,
    fixed_version: Option<String>,
    severity: String,
    title: String,
    published_date: Option<String>,
}

pub(super) fn convert(json: impl Read) -> Result<Report, ScannerError> {
    let TrivyReport { schema_version, metadata, results } =
        serde_json::from_reader(json).map_err(unexpected)?;
    if schema_version != SCHEMA_VERSION {
        return Err(unexpected(format!(
            "its report has schema version {schema_version}, not {SCHEMA_VERSION}"
        )));
    }
    let (mut report, mut has_os_packages) = (Report::default(), false);
    for Target { target, class, r#type, packages, vulnerabilities } in results.unwrap_or_default() {
        let (is_os, packages) = (class == "os-pkgs", packages.unwrap_or_default());
        has_os_packages |= is_os && !packages.is_empty();
        report.gaps.extend(UNMATCHED_TYPES.contains(&&*r#type).then_some(Gap::UnsupportedPackages));
        let path = |own: String| if own.is_empty() && !is_os { target.clone() } else { own };
        let source =
            |it: &TrivyPackage| if it.src_name == it.name { String::new() } else { it.src_name.clone() };
        let sources: HashMap<_, _> =
            packages.iter().map(|it| ((it.name.clone(), it.full_version()), source(it))).collect();
        report.packages.extend(packages.into_iter().map(|it| Package {
            version: it.full_version(),
            source: source(&it),
            name: it.name,
            path: path(it.file_path),
            purl: it.identifier.purl,
        }));
        report.findings.extend(vulnerabilities.into_iter().flatten().map(|it| {
            Finding {
                id: it.id,
                package: Package {
                    source: sources
                        .get(&(it.pkg_name.clone(), it.installed_version.clone()))
                        .cloned()
                        .unwrap_or_default(),
                    name: it.pkg_name,
                    version: it.installed_version,
                    path: path(it.pkg_path),
                    purl: it.pkg_identifier.purl,
                },
                severity: it.severity.parse().unwrap_or_default(),
                fixed_in: it.fixed_version,
                title: it.title,
                published: it.published_date.as_deref().and_then(parse_time).map(|millis| millis / 1000),
                aliases: it.aliases.unwrap_or_default(),
            }
        }));
    }
    if let Some(os) = metadata.and_then(|metadata| metadata.os) {
        // Debian testing and derivatives such as Kali have no release number, and then no advisory matches.
        let is_unnumbered = os.family == "debian" && !os.release.starts_with(|c: char| c.is_ascii_digit());
        let has_no_advisories = is_unnumbered || UNMATCHED_FAMILIES.contains(&&*os.family);
        report.gaps.extend((!has_os_packages || has_no_advisories).then_some(Gap::UnknownOs));
        report.gaps.extend(os.is_end_of_life.then_some(Gap::EndOfLife));
    }
    report.normalize().map_err(ScannerError::Input)?;
    Ok(report)
}

impl TrivyPackage {
    /// Returns the version as Trivy writes it in a finding.
    fn full_version(&self) -> String {
        let epoch = if self.epoch > 0 { format!("{}:", self.epoch) } else { String::new() };
        let dash = if self.release.is_empty() { "" } else { "-" };
        format!("{epoch}{}{dash}{}", self.version, self.release)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;
    use serde_json::{Value, json};
    use trow_api_policy::vulnerability::Severity;

    use super::*;

    fn converted(os: Value, results: Value) -> Report {
        convert(
            json!({ "SchemaVersion": 2, "Metadata": { "OS": os }, "Results": results })
                .to_string()
                .as_bytes(),
        )
        .unwrap()
    }

    #[test]
    fn what_trivy_did_not_understand_becomes_a_gap() {
        let target = |class, kind| json!([{ "Class": class, "Type": kind, "Packages": [{ "Name": "a" }] }]);
        let debian = json!({ "Family": "debian", "Name": "12.5" });
        for (os, results, gaps) in [
            (debian.clone(), target("os-pkgs", "debian"), vec![]),
            (Value::Null, target("lang-pkgs", "gobinary"), vec![]),
            (
                json!({ "Family": "debian", "Name": "trixie/sid" }),
                target("os-pkgs", "debian"),
                vec![Gap::UnknownOs],
            ),
            (Value::Null, Value::Null, vec![Gap::NoPackages]),
            (json!({ "Family": "coreos" }), target("os-pkgs", "coreos"), vec![Gap::UnknownOs]),
            (debian.clone(), target("lang-pkgs", "jar"), vec![Gap::UnknownOs]),
            (debian, json!([{ "Class": "os-pkgs" }]), vec![Gap::NoPackages, Gap::UnknownOs]),
            (json!({ "EOSL": true }), target("os-pkgs", "debian"), vec![Gap::EndOfLife]),
            (Value::Null, target("lang-pkgs", "conda-pkg"), vec![Gap::UnsupportedPackages]),
        ] {
            assert_eq!(converted(os, results.clone()).gaps, gaps, "{results}");
        }
    }

    #[test]
    fn a_finding_names_the_same_package_as_the_list() {
        let report = converted(
            Value::Null,
            json!([{
                "Target": "usr/bin/app", "Class": "lang-pkgs",
                "Packages": [{ "Name": "a", "SrcName": "b", "Epoch": 1, "Version": "2", "Release": "3" }],
                "Vulnerabilities": [{
                    "VulnerabilityID": "CVE-1", "VendorIDs": ["GHSA-x"], "PkgName": "a", "InstalledVersion": "1:2-3",
                    "Severity": "HIGH", "PublishedDate": "1970-01-01T01:01:40.5+01:00",
                }],
            }]),
        );
        let finding = &report.findings[0];
        assert_eq!((&finding.package, &*finding.package.source), (&report.packages[0], "b"));
        assert_eq!((&*finding.package.path, finding.severity), ("usr/bin/app", Severity::High));
        assert_eq!((finding.published, &finding.fixed_in), (Some(100), &None));
        assert!(finding.has_id("ghsa-X"));
    }

    #[test]
    fn other_output_is_not_an_empty_report() {
        for output in
            ["", "{}", "[]", r#"{"SchemaVersion":3}"#, r#"{"SchemaVersion":2,"Results":[{"Packages":1}]}"#]
        {
            assert!(convert(output.as_bytes()).is_err(), "{output}");
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

        #[test]
        fn no_text_makes_a_finding_disappear(id in ".{0,200}", severity in ".{0,9}", date in "[0-9TZ:+.-]{0,30}") {
            let finding = json!({ "VulnerabilityID": id, "Severity": severity, "PublishedDate": date });
            prop_assert_eq!(converted(Value::Null, json!([{ "Vulnerabilities": [finding] }])).findings.len(), 1);
        }
    }
}
