//! Interprets what people type into a search, and matches it against a report.

use std::collections::BTreeMap;

use memchr::memmem;
use trow_api_admin::types::scan::ScanSummary;
use trow_api_admin::types::scan::search::{AffectedImage, AffectedPackage};
use trow_api_policy::vulnerability::{Counts, Finding, ID_MAX, Package, Report};

use crate::ScanError;

/// The maximum length of a search term as typed, in bytes. It may be a URL.
const TYPED_MAX: usize = 2048;

/// The conditions of a search.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Filter {
    pub(super) id: Option<String>,
    /// Part of a name, in lower case.
    pub(super) package: Option<String>,
    /// Whether one word is both conditions, of which either must hold.
    pub(super) is_either: bool,
    /// Whether only findings with a fix count.
    pub(super) needs_fix: bool,
}

impl Filter {
    pub(super) fn new(id: Option<&str>, package: Option<&str>) -> Result<Filter, ScanError> {
        let package = package.map(|text| package_name(&clean("package", text)?)).transpose()?;
        let Some(text) = id.map(|text| clean("id", text)).transpose()? else {
            return Ok(Filter { id: None, package, is_either: false, needs_fix: false });
        };
        Ok(match (standard_id(&text)?, package) {
            (Some(id), package) => Filter { id: Some(id), package, is_either: false, needs_fix: false },
            (None, Some(package)) => Filter {
                id: Some(word("id", &text)?),
                package: Some(package),
                is_either: false,
                needs_fix: false,
            },
            (None, None) => {
                let word = package_name(&text)?;
                Filter { id: Some(word.clone()), package: Some(word), is_either: true, needs_fix: false }
            }
        })
    }

    pub(super) fn is_empty(&self) -> bool {
        self.id.is_none() && self.package.is_none()
    }

    /// Returns whether only an image with findings can match.
    pub(super) fn needs_finding(&self) -> bool {
        self.needs_fix || self.id.is_some() && !self.is_either
    }

    pub(super) fn keeps(&self, finding: &Finding) -> bool {
        !self.needs_fix || finding.fixed_in.is_some()
    }

    /// Returns the counts of the findings that it keeps.
    pub(super) fn counts(&self, summary: &ScanSummary) -> Counts {
        if self.needs_fix { summary.fixable } else { summary.counts }
    }

    /// Returns whether an examined image is listed. One with a gap is, because nothing is known about it.
    pub(super) fn matches(&self, image: &AffectedImage) -> bool {
        match self.is_empty() {
            true => self.counts(&image.summary) != Counts::default() || !image.summary.gaps.is_empty(),
            false => image.package_count > 0,
        }
    }

    /// Returns the matching packages of a report.
    pub(super) fn apply(&self, json: &[u8]) -> serde_json::Result<Vec<AffectedPackage>> {
        let versioned = self.package.as_deref().map(versions).unwrap_or_default();
        let word =
            versioned.first().map(|(name, _)| *name).or(self.id.as_deref()).or(self.package.as_deref());
        let word = word.and_then(|word| word.split('/').next());
        // Most reports do not match, and this is much faster than parsing them. JSON escapes nothing in a valid word.
        if let Some(word) = word
            && memmem::find(&fold(json), &fold(word.as_bytes())).is_none()
        {
            return Ok(Vec::new());
        }
        let Report { packages, findings, .. } = serde_json::from_slice(json)?;
        let contains =
            |text: &str, part| memmem::find(&fold(text.as_bytes()), &fold(str::as_bytes(part))).is_some();
        let has_name = |it: &Package| {
            let file = it.path.rsplit('/').next().filter(|file| file.ends_with("ar")).unwrap_or_default();
            let is_named = |part| [&*it.name, &it.source, file].iter().any(|name| contains(name, part));
            self.package.as_deref().is_none_or(|part| is_named(part) || is_import_path(part, &it.name))
                || versioned.iter().any(|&(name, version)| is_named(name) && contains(&it.version, version))
        };
        let has_id = |it: &Finding| self.id.as_ref().is_none_or(|id| it.concerns(id));
        let is_wanted = |it: &&Finding| match self.is_either {
            true => has_id(it) || has_name(&it.package),
            false => has_id(it) && has_name(&it.package),
        };
        let without_purl = |package: &Package| Package { purl: String::new(), ..package.clone() };

        let mut worst: BTreeMap<Package, Option<&Finding>> = BTreeMap::new();
        if !self.needs_finding() {
            worst.extend(packages.iter().filter(|it| has_name(it)).map(|it| (without_purl(it), None)));
        }
        for finding in findings.iter().filter(|it| self.keeps(it)).filter(is_wanted) {
            let worst = worst.entry(without_purl(&finding.package)).or_default();
            *worst = worst.filter(|worst| worst.severity >= finding.severity).or(Some(finding));
        }
        let describe = |(package, finding): (Package, Option<&Finding>)| AffectedPackage {
            package,
            id: finding.map(|it| it.id.clone()),
            severity: finding.map(|it| it.severity),
            fixed_in: finding.and_then(|it| it.fixed_in.clone()),
        };
        Ok(worst.into_iter().map(describe).collect())
    }
}

/// Returns the ways to read a text such as `xz-5.6.0.tar.gz` or `kafka_2.13:3.6.0` as a name and a dotted version number,
/// shortest name first.
fn versions(text: &str) -> Vec<(&str, &str)> {
    let split = |(at, _): (usize, &str)| {
        let rest = text[at + 1..].trim_start_matches('v');
        let version = rest.split(|c: char| !c.is_ascii_digit() && c != '.').next()?.trim_matches('.');
        (at > 0 && version.contains('.')).then(|| (&text[..at], version))
    };
    text.match_indices(['-', '_', ':', '/']).filter_map(split).collect()
}

/// Returns whether a text is a path below a module, as `golang.org/x/crypto/ssh` is. Go's advisories name these.
fn is_import_path(text: &str, module: &str) -> bool {
    text.split_at_checked(module.len())
        .is_some_and(|(it, rest)| it.eq_ignore_ascii_case(module) && rest.starts_with('/'))
}

/// Removes the differences between spellings of a name, such as `Typing_Extensions` and `typing-extensions`.
fn fold(text: &[u8]) -> Vec<u8> {
    text.iter().map(|byte| if b"_.:/".contains(byte) { b'-' } else { byte.to_ascii_lowercase() }).collect()
}

/// Undoes what word processors, web pages and chat programs do to copied text.
fn clean(field: &str, typed: &str) -> Result<String, ScanError> {
    if typed.len() > TYPED_MAX {
        return Err(ScanError::Invalid(format!("{field} must not exceed {TYPED_MAX} bytes")));
    }
    let plain = typed.chars().filter_map(|c| match c {
        '\u{2010}'..='\u{2015}' | '\u{2212}' | '\u{fe58}' | '\u{fe63}' => Some('-'),
        '\u{ad}'
        | '\u{200b}'..='\u{200f}'
        | '\u{202a}'..='\u{202e}'
        | '\u{2060}'..='\u{2069}'
        | '\u{feff}' => None,
        '\u{2018}'..='\u{201f}' | '«' | '»' => Some('"'),
        // Full-width forms.
        '\u{ff01}'..='\u{ff5e}' => char::from_u32(c as u32 - 0xfee0),
        _ => Some(if c.is_whitespace() { ' ' } else { c }),
    });
    Ok(plain.collect::<String>().trim_matches(|c| " \"'`()[]{}<>.,;:!?".contains(c)).to_ascii_lowercase())
}

/// Returns the CVE or GHSA ID in a text, which may be a URL, a heading or only the number.
fn standard_id(text: &str) -> Result<Option<String>, ScanError> {
    let spaced = text.replace("cve", "cve-");
    let parts: Vec<&str> =
        spaced.split(|c: char| !c.is_ascii_alphanumeric()).filter(|it| !it.is_empty()).collect();
    let is_number = |part: &str| part.bytes().all(|byte| byte.is_ascii_digit());
    let is_cve = |year: &str, number: &str| year.len() == 4 && is_number(year) && is_number(number);
    let mut ids: Vec<String> = (0..parts.len())
        .filter_map(|at| match parts[at..] {
            ["cve", year, number, ..] if is_cve(year, number) => Some(format!("CVE-{year}-{number}")),
            [year, number] if at == 0 && is_cve(year, number) => Some(format!("CVE-{year}-{number}")),
            ["ghsa", a, b, c, ..] if [a, b, c].iter().all(|it| it.len() == 4) => {
                Some(format!("GHSA-{a}-{b}-{c}"))
            }
            _ => None,
        })
        .collect();
    ids.dedup();
    // As in "CVE-2021-44228/45046", or a truncated copy of the next ID.
    let numbers = parts.iter().filter(|part| part.len() >= 4 && is_number(part)).count();
    if ids.len() > 1 || ids.len() == 1 && numbers > 2 && !text.contains("://") {
        return Err(ScanError::Invalid("search for one vulnerability at a time".to_owned()));
    }
    Ok(ids.pop())
}

/// Returns the part of a package's name that a text asks for. A package URL counts as its name.
fn package_name(text: &str) -> Result<String, ScanError> {
    if let Some((kind, path)) = text.strip_prefix("pkg:").and_then(|rest| rest.split_once('/')) {
        let path = path.split(['?', '#']).next().unwrap_or_default();
        let path = path.replace("%40", "@").replace("%2b", "+").replace("%2f", "/").replace("%3a", ":");
        let path =
            path.rsplit_once('@').map(|(path, _)| path).filter(|path| !path.is_empty()).unwrap_or(&path);
        // The namespace of these is the distribution.
        let is_os = ["deb", "rpm", "apk"].contains(&kind);
        return word("package", if is_os { path.rsplit('/').next().unwrap_or_default() } else { path });
    }
    let has_version = text.contains(['=', '<', '>']) || text.trim_start_matches('@').contains('@');
    match text.split_once("://") {
        Some(_) => {
            Err(ScanError::Invalid("the URL has no CVE or GHSA ID: search for an ID or a package".to_owned()))
        }
        None if has_version => Err(ScanError::Invalid("search for a package without its version".to_owned())),
        None => word("package", text),
    }
}

fn word(field: &str, text: &str) -> Result<String, ScanError> {
    let is_allowed = |byte: u8| byte.is_ascii_graphic() && !b"*?%,|\"\\".contains(&byte);
    match (1..=ID_MAX).contains(&text.len()) && text.bytes().all(is_allowed) {
        true => Ok(text.to_owned()),
        false => Err(ScanError::Invalid(format!(
            "{field} must be one word of up to {ID_MAX} ASCII characters, without wildcards"
        ))),
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    use super::*;

    #[test]
    fn an_id_is_recognized_as_people_paste_it() {
        for typed in [
            "cve-2021-44228",
            "CVE\u{2011}2021\u{2011}44228",
            "\u{feff}CVE\u{2013}2021\u{2013}442\u{200b}28\u{a0}\r\n",
            "2021-44228",
            "CVE 2021 44228",
            "CVE2021_44228",
            "“CVE-2021-44228”.",
            "Log4Shell (CVE-2021-44228)",
            "ＣＶＥ－２０２１－４４２２８",
            "https://nvd.nist.gov/vuln/detail/CVE-2021-44228#range-1234567",
            "https://www.cve.org/CVERecord?id=CVE-2021-44228",
            "[CVE-2021-44228](https://example.com/cve-2021-44228/)",
        ] {
            let expected = Filter {
                id: Some("CVE-2021-44228".to_owned()),
                package: None,
                is_either: false,
                needs_fix: false,
            };
            assert_eq!(Filter::new(Some(typed), None).unwrap(), expected, "{typed}");
        }
        let advisory = Filter::new(Some("https://github.com/advisories/GHSA-jfh8-c2jp-5v3q"), None).unwrap();
        assert_eq!(advisory.id.as_deref(), Some("GHSA-jfh8-c2jp-5v3q"));
    }

    #[test]
    fn a_search_that_could_only_fail_to_match_is_rejected() {
        for typed in [
            "",
            "log4j*",
            "xz 5.6.0",
            "lodash@4.17.20",
            "requests==2.0",
            "CVE-2021-44228, CVE-2021-45046",
            "CVE-2021-44228/45046",
            "https://example.com/advisory",
            "lоg4j",
        ] {
            assert!(Filter::new(Some(typed), None).is_err(), "{typed}");
        }
    }

    #[test]
    fn a_word_matches_an_id_or_the_name_of_a_package_its_source_or_its_archive() {
        let package = |name: &str, source: &str, path: &str| Package {
            name: name.to_owned(),
            source: source.to_owned(),
            path: path.to_owned(),
            ..Package::default()
        };
        let packages = vec![
            package("libssl3", "openssl", ""),
            package("typing_extensions", "", "site/METADATA"),
            package("org.apache:log4j-core", "", "app/log4j-core-2.14.1.jar"),
            package("@babel/core", "", ""),
        ];
        let findings =
            vec![Finding { id: "DSA-5343-1".to_owned(), package: packages[0].clone(), ..Finding::default() }];
        let json = serde_json::to_vec(&Report { packages, findings, gaps: Vec::new() }).unwrap();
        for (typed, expected) in [
            ("OpenSSL", "libssl3"),
            ("dsa-5343-1", "libssl3"),
            ("pkg:deb/debian/openssl@3.0.11?arch=amd64", "libssl3"),
            ("Typing-Extensions", "typing_extensions"),
            ("pkg:maven/org.apache/log4j-core@2.14.1", "org.apache:log4j-core"),
            ("log4j-core-2.14.1.jar", "org.apache:log4j-core"),
            ("pkg:npm/%40babel/core", "@babel/core"),
            ("@babel/core", "@babel/core"),
            ("dsa-5343", ""),
            ("metadata", ""),
        ] {
            let found = Filter::new(Some(typed), None).unwrap().apply(&json).unwrap();
            assert_eq!(
                Vec::from_iter(found.iter().map(|it| &*it.package.name)).join(" "),
                expected,
                "{typed}"
            );
        }
    }

    #[test]
    fn a_name_may_end_with_a_version_or_a_path_below_the_module() {
        let package = |name: &str, source: &str, version: &str| Package {
            name: name.to_owned(),
            source: source.to_owned(),
            version: version.to_owned(),
            ..Package::default()
        };
        let packages = vec![
            package("liblzma5", "xz-utils", "5.6.0-0.2"),
            package("org.apache:log4j-core", "", "2.14.1"),
            package("org.apache:log4j-1.2-api", "", "2.17.0"),
            package("org.apache:kafka_2.13", "", "3.6.0"),
            package("golang.org/x/net", "", "v0.17.0"),
            package("libstdc++6", "gcc-12", "12.2.0-14"),
        ];
        let json = serde_json::to_vec(&Report { packages, ..Report::default() }).unwrap();
        for (typed, expected) in [
            ("xz-5.6.0", "liblzma5"),
            ("xz-5.6.0.tar.gz", "liblzma5"),
            ("liblzma5_5.6.0-0.2_amd64.deb", "liblzma5"),
            ("xz-5.6.1", ""),
            ("org.apache:log4j-core:2.14.1", "org.apache:log4j-core"),
            ("log4j-core-2.14.1.jar", "org.apache:log4j-core"),
            ("log4j-1.2-api", "org.apache:log4j-1.2-api"),
            ("log4j-1.2-api-2.17.0", "org.apache:log4j-1.2-api"),
            ("org.apache:kafka_2.13:3.6.0", "org.apache:kafka_2.13"),
            ("golang.org/x/net/http2", "golang.org/x/net"),
            ("golang.org/x/network", ""),
            ("golang.org/x/net:v0.17.0", "golang.org/x/net"),
            ("pkg:deb/debian/libstdc%2B%2B6@12.2.0", "libstdc++6"),
        ] {
            let found = Filter::new(Some(typed), None).unwrap().apply(&json).unwrap();
            assert_eq!(
                Vec::from_iter(found.iter().map(|it| &*it.package.name)).join(" "),
                expected,
                "{typed}"
            );
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

        #[test]
        fn an_accepted_word_needs_no_escaping_in_json(typed in "(cve|pkg:|.){0,12}") {
            if let Ok(filter) = Filter::new(Some(&typed), None) {
                let id = filter.id.unwrap();
                prop_assert_eq!(serde_json::to_string(&id).unwrap(), format!("\"{id}\""));
            }
        }
    }
}
