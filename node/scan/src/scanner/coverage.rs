//! Finds out from the database whether it has advisories for an image's OS release.
//!
//! Trivy reports no findings in either case. A *probe* is an SBOM for the same release whose packages have version 0, so
//! that every advisory for them matches. A release without any match is not covered.

use std::collections::BTreeSet;

use serde::Deserialize;
use serde_json::{Value, json};

/// Packages that have advisories in every covered release, by their source and binary names.
const CORE_PACKAGES: [&str; 5] = ["openssl", "openssl-libs", "libopenssl3", "glibc", "curl"];

/// The operating system in Trivy's report.
#[derive(Deserialize)]
pub(super) struct Os {
    #[serde(rename = "Family", default)]
    family: String,
    #[serde(rename = "Name", default)]
    release: String,
    #[serde(rename = "EOSL", default)]
    pub(super) is_end_of_life: bool,
    /// Whether Ubuntu's Expanded Security Maintenance is enabled.
    #[serde(rename = "extended", default)]
    is_extended: bool,
}

/// The properties of a package, other than its name and version, by which Trivy selects advisories.
#[derive(Clone, Default, PartialEq, Eq, PartialOrd, Ord, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(super) struct Origin {
    arch: String,
    build_info: Option<BuildInfo>,
}

/// The repositories of a package from Red Hat.
#[derive(Clone, Default, PartialEq, Eq, PartialOrd, Ord, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct BuildInfo {
    content_sets: Option<Vec<String>>,
    nvr: String,
    arch: String,
}

/// Returns the probes for an image with these OS packages. Any match shows that its release is covered.
///
/// The first is small, and usually decides. The second has the image's own packages.
pub(super) fn probes(os: &Os, packages: &BTreeSet<(String, Origin)>) -> [Value; 2] {
    let origins: BTreeSet<&Origin> = packages.iter().map(|(_, origin)| origin).collect();
    let core = origins.into_iter().flat_map(|origin| CORE_PACKAGES.map(|name| (name, origin)));
    [probe(os, core), probe(os, packages.iter().map(|(name, origin)| (name.as_str(), origin)))]
}

fn probe<'p>(os: &Os, packages: impl Iterator<Item = (&'p str, &'p Origin)>) -> Value {
    // An SBOM has no other field for Alpine's branch or Ubuntu's extension.
    let release = match os.is_extended {
        _ if os.release.contains("_alpha") => "edge".to_owned(),
        true => format!("{}-ESM", os.release),
        false => os.release.clone(),
    };
    let system = json!({ "type": "operating-system", "name": os.family, "version": release });
    let components = packages.enumerate().map(|(at, (name, Origin { arch, build_info }))| {
        // Without an ID, Trivy keeps only one architecture of each package.
        let mut properties = vec![("PkgID", at.to_string())];
        if let Some(BuildInfo { content_sets, nvr, arch }) = build_info.clone() {
            properties.extend(content_sets.into_iter().flatten().map(|set| ("ContentSet", set)));
            properties.extend([("NVR", nvr), ("Arch", arch)].into_iter().filter(|(_, value)| !value.is_empty()));
        }
        let property = |(name, value)| json!({ "name": format!("aquasecurity:trivy:{name}"), "value": value });
        let properties: Vec<Value> = properties.into_iter().map(property).collect();
        let arch: String = arch.chars().filter(|c| c.is_ascii_alphanumeric() || *c == '_').collect();
        // The operating system selects the advisories, so the URL's type only has to be one for OS packages.
        json!({ "type": "library", "name": name, "purl": format!("pkg:rpm/probe@0?arch={arch}"), "properties": properties })
    });
    let components: Vec<Value> = std::iter::once(system).chain(components).collect();
    json!({ "bomFormat": "CycloneDX", "specVersion": "1.6", "components": components })
}
