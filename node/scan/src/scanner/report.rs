//! Converts Trivy's JSON report, in schema version 2, to Trow's.
//!
//! Trivy also succeeds when it understands nothing, so the gaps are derived here from what its report lacks.

use std::collections::{BTreeSet, HashMap};
use std::io::Read;

use serde::Deserialize;
use trow_api_policy::vulnerability::{Finding, Gap, Package, Report};

use super::coverage::{self, Origin, Os};
use super::trivy::unexpected;
use super::{ScannerError, parse_time};

const SCHEMA_VERSION: u64 = 2;
/// The kinds of packages that Trivy lists, but for which it has no advisories.
const UNMATCHED_TYPES: [&str; 2] = ["conda-pkg", "conda-environment"];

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
    #[serde(flatten)]
    origin: Origin,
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
    description: String,
    references: Option<Vec<String>>,
}

/// A report, and what is needed to complete its gaps.
pub(super) struct Converted {
    pub(super) report: Report,
    /// If no OS package has a finding, the SBOMs that show whether any could have.
    pub(super) probes: Option<[serde_json::Value; 2]>,
}

pub(super) fn convert(json: impl Read) -> Result<Converted, ScannerError> {
    let TrivyReport { schema_version, metadata, results } =
        serde_json::from_reader(json).map_err(unexpected)?;
    if schema_version != SCHEMA_VERSION {
        return Err(unexpected(format!(
            "its report has schema version {schema_version}, not {SCHEMA_VERSION}"
        )));
    }
    let (mut report, mut os_packages, mut has_os_findings) = (Report::default(), BTreeSet::new(), false);
    for Target { target, class, r#type, packages, vulnerabilities } in results.unwrap_or_default() {
        let (is_os, packages) = (class == "os-pkgs", packages.unwrap_or_default());
        for it in packages.iter().filter(|_| is_os) {
            let names = [&it.name, &it.src_name].into_iter().filter(|name| !name.is_empty());
            os_packages.extend(names.map(|name| (name.clone(), it.origin.clone())));
        }
        has_os_findings |= is_os && vulnerabilities.as_ref().is_some_and(|all| !all.is_empty());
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
                cves: if is_os { it.advisory_cves() } else { Vec::new() },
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
    let mut probes = None;
    if let Some(os) = metadata.and_then(|metadata| metadata.os) {
        report.gaps.extend(os_packages.is_empty().then_some(Gap::UnknownOs));
        report.gaps.extend(os.is_end_of_life.then_some(Gap::EndOfLife));
        probes = (!os_packages.is_empty() && !has_os_findings).then(|| coverage::probes(&os, &os_packages));
    }
    report.normalize().map_err(ScannerError::Input)?;
    Ok(Converted { report, probes })
}

impl Vulnerability {
    /// Returns the CVEs of a distribution's advisory. SUSE names them only in its description or its references. Those
    /// of a CVE's own entry are about other vulnerabilities.
    fn advisory_cves(&self) -> Vec<String> {
        let texts = self.references.iter().flatten().chain([&self.description]);
        let texts = texts.filter(|_| !self.id.starts_with("CVE-"));
        texts.flat_map(|text| text.split("CVE-").skip(1).filter_map(cve_at)).collect()
    }
}

/// Returns the CVE whose year and number start `text`.
fn cve_at(text: &str) -> Option<String> {
    let (year, rest) = text.split_once('-')?;
    let number = rest.split(|c: char| !c.is_ascii_digit()).next()?;
    let is_year = year.len() == 4 && year.bytes().all(|byte| byte.is_ascii_digit());
    (is_year && number.len() >= 4).then(|| format!("CVE-{year}-{number}"))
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
        .report
    }

    #[test]
    fn what_trivy_did_not_understand_becomes_a_gap() {
        let target = |class, kind| json!([{ "Class": class, "Type": kind, "Packages": [{ "Name": "a" }] }]);
        let debian = json!({ "Family": "debian", "Name": "12.5" });
        for (os, results, gaps) in [
            (debian.clone(), target("os-pkgs", "debian"), vec![]),
            (Value::Null, target("lang-pkgs", "gobinary"), vec![]),
            (Value::Null, Value::Null, vec![Gap::NoPackages]),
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
    fn only_a_distributions_advisory_lists_the_cves_that_it_mentions() {
        let many: Vec<String> =
            (1000..1300).map(|n| format!("https://www.suse.com/security/cve/CVE-2026-{n}/")).collect();
        for (class, id, count) in
            [("os-pkgs", "SUSE-SU-1", 301), ("os-pkgs", "CVE-2026-9", 0), ("lang-pkgs", "GHSA-x", 0)]
        {
            let description = "- CVE-2025-12345: fixed (bsc#1), with CVE-2026-1000, but not CVE-20-1 or CVE-";
            let finding = json!({ "VulnerabilityID": id, "Description": description, "References": many });
            let report = converted(Value::Null, json!([{ "Class": class, "Vulnerabilities": [finding] }]));
            let finding = &report.findings[0];
            assert_eq!(finding.cves.len(), count, "{id}");
            assert_eq!(finding.concerns("cve-2025-12345") && finding.concerns("CVE-2026-1299"), count > 0);
            assert!(
                !finding.has_id("CVE-2025-12345"),
                "an exception for one CVE must not cover the whole advisory"
            );
        }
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
