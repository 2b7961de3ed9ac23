//! Reads the packages of an SPDX or CycloneDX document, which may be wrapped in an attestation.
//!
//! The document is never parsed into a tree, because that can take a hundred times its size.

use std::fmt;
use std::io::Read as _;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use flate2::read::GzDecoder;
use serde::Deserialize;
use serde::de::{Deserializer as _, SeqAccess, Visitor};
use serde_json::Value;
use serde_json::value::RawValue;
use trow_api_admin::text::human_bytes;
use trow_api_admin::types::contents::{ArtifactContents, Package, Sbom};

use super::{FILE_MAX, first_text, truncate};

/// The maximum number of packages in a response.
const PACKAGES_MAX: usize = 1000;
/// The maximum depth of wrappers, and of nested components. Each level reads its text again.
const DEPTH_MAX: usize = 9;
/// The depth that is charged for a wrapper whose content must be copied.
const COPY_DEPTH: usize = 3;
/// The licenses of a component are read up to this size, in bytes.
const LICENSES_MAX: usize = 4 << 10;
const UNSUPPORTED: &str =
    "only SPDX 2 as JSON or tag-value, and CycloneDX as JSON, can be shown: download the file";

/// An SBOM, or one of the wrappers around it: a Sigstore bundle, a DSSE envelope or an in-toto statement.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Document<'d> {
    #[serde(borrow)]
    dsse_envelope: Option<&'d RawValue>,
    payload: Option<String>,
    predicate: Option<&'d RawValue>,
    /// Earlier versions of cosign wrap the predicate once more.
    #[serde(rename = "Data")]
    data: Option<&'d RawValue>,
    spdx_version: Option<&'d RawValue>,
    packages: Option<&'d RawValue>,
    bom_format: Option<&'d RawValue>,
    components: Option<&'d RawValue>,
}

/// An SPDX package or a CycloneDX component.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Entry<'d> {
    name: Option<String>,
    group: Option<String>,
    #[serde(alias = "versionInfo")]
    version: Option<String>,
    #[serde(rename = "type")]
    kind: Option<String>,
    license_concluded: Option<String>,
    license_declared: Option<String>,
    #[serde(borrow)]
    licenses: Option<&'d RawValue>,
    components: Option<&'d RawValue>,
}

/// Counts packages, and keeps the first matching ones in name order.
struct Collector {
    /// A part of the name, in lower case.
    filter: String,
    total: u64,
    matching: u64,
    packages: Vec<Package>,
}

pub(super) fn read(file: Result<Vec<u8>, String>, filter: &str) -> ArtifactContents {
    let mut found =
        Collector { filter: filter.trim().to_lowercase(), total: 0, matching: 0, packages: Vec::new() };
    match file.and_then(decompress).and_then(|bytes| read_document(&bytes, &mut found, 0)) {
        Ok(format) => {
            found.keep_first();
            let Collector { total, matching, packages, .. } = found;
            let sbom = Sbom { format: format.to_owned(), total, matching, packages };
            ArtifactContents { sbom: Some(sbom), ..ArtifactContents::default() }
        }
        Err(why) => ArtifactContents { problem: Some(why), ..ArtifactContents::default() },
    }
}

fn decompress(bytes: Vec<u8>) -> Result<Vec<u8>, String> {
    if !bytes.starts_with(&[0x1f, 0x8b]) {
        return Ok(bytes);
    }
    let mut plain = Vec::new();
    match GzDecoder::new(&bytes[..]).take(FILE_MAX + 1).read_to_end(&mut plain) {
        Ok(size) if size as u64 <= FILE_MAX => Ok(plain),
        Ok(_) => Err(format!(
            "the unpacked file is larger than {}: pull the artifact to read it",
            human_bytes(FILE_MAX)
        )),
        Err(_) => Err("the file is not valid gzip".to_owned()),
    }
}

/// Collects the packages, and returns the name of the format.
fn read_document(bytes: &[u8], found: &mut Collector, depth: usize) -> Result<&'static str, String> {
    let text = std::str::from_utf8(bytes).map_err(|_| "the file is not UTF-8".to_owned())?;
    let text = text.trim_start_matches('\u{feff}').trim_start();
    let invalid = |error: serde_json::Error| truncate(&format!("the SBOM is invalid: {error}"));
    if depth > DEPTH_MAX {
        return Err(UNSUPPORTED.to_owned());
    }
    if text.starts_with('"') {
        return read_document(
            serde_json::from_str::<String>(text).map_err(invalid)?.as_bytes(),
            found,
            depth + COPY_DEPTH,
        );
    }
    if !text.starts_with('{') {
        return read_tag_value(text, found);
    }
    let document: Document<'_> = serde_json::from_str(text).map_err(invalid)?;
    let (format, list) = match document {
        Document { spdx_version: Some(_), packages, .. } => ("SPDX", packages),
        Document { bom_format: Some(_), components, .. } => ("CycloneDX", components),
        Document { payload: Some(payload), .. } => {
            let statement =
                BASE64_STANDARD.decode(payload).map_err(|_| "the payload is not valid base64".to_owned())?;
            return read_document(&statement, found, depth + COPY_DEPTH);
        }
        Document { dsse_envelope, predicate, data, .. } => {
            let inner = dsse_envelope.or(predicate).or(data).ok_or(UNSUPPORTED)?;
            return read_document(inner.get().as_bytes(), found, depth + 1);
        }
    };
    list.map_or(Ok(()), |list| EntryList { found, depth: 0 }.read(list)).map_err(invalid)?;
    Ok(format)
}

fn read_tag_value(text: &str, found: &mut Collector) -> Result<&'static str, String> {
    let (mut is_spdx, mut in_text, mut package) = (false, false, None::<Package>);
    for line in text.lines() {
        let field = line.split_once(':').filter(|_| !in_text).map(|(tag, value)| (tag, value.trim()));
        in_text = (in_text || line.contains("<text>")) && !line.contains("</text>");
        match (field, &mut package) {
            (Some(("SPDXVersion", _)), _) => is_spdx = true,
            (Some(("PackageName", name)), _) => {
                let next = Package { name: truncate(name), ..Package::default() };
                package.replace(next).into_iter().for_each(|done| found.add(done));
            }
            (Some(("PackageVersion", version)), Some(package)) => package.version = stated(Some(version)),
            (Some(("PackageLicenseConcluded" | "PackageLicenseDeclared", license)), Some(package)) => {
                package.license = package.license.take().or_else(|| stated(Some(license)));
            }
            _ => {}
        }
    }
    package.into_iter().for_each(|last| found.add(last));
    if is_spdx { Ok("SPDX") } else { Err(UNSUPPORTED.to_owned()) }
}

/// Returns a value unless it is one of SPDX's placeholders.
fn stated(value: Option<&str>) -> Option<String> {
    value.filter(|text| !["", "NOASSERTION", "NONE"].contains(text)).map(truncate)
}

/// Passes each entry of a JSON array to the collector.
struct EntryList<'c> {
    found: &'c mut Collector,
    depth: usize,
}

impl EntryList<'_> {
    fn read(self, list: &RawValue) -> serde_json::Result<()> {
        if self.depth > DEPTH_MAX {
            return Err(serde::de::Error::custom(format!(
                "components are nested deeper than {DEPTH_MAX} levels"
            )));
        }
        serde_json::Deserializer::from_str(list.get()).deserialize_seq(self)
    }
}

impl<'d> Visitor<'d> for EntryList<'_> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a list of packages")
    }

    fn visit_seq<A: SeqAccess<'d>>(self, mut entries: A) -> Result<(), A::Error> {
        while let Some(entry) = entries.next_element::<Entry<'_>>()? {
            entry.package().into_iter().for_each(|package| self.found.add(package));
            if let Some(nested) = entry.components {
                EntryList { found: self.found, depth: self.depth + 1 }
                    .read(nested)
                    .map_err(serde::de::Error::custom)?;
            }
        }
        Ok(())
    }
}

impl Entry<'_> {
    fn package(&self) -> Option<Package> {
        let name = self.name.as_deref().filter(|_| self.kind.as_deref() != Some("file"))?;
        let group = self.group.as_deref().filter(|group| !group.is_empty());
        let declared = [&self.license_concluded, &self.license_declared]
            .into_iter()
            .find_map(|it| stated(it.as_deref()));
        Some(Package {
            name: truncate(&group.map_or_else(|| name.to_owned(), |group| format!("{group}/{name}"))),
            version: stated(self.version.as_deref()),
            license: declared.or_else(|| self.component_licenses()),
        })
    }

    fn component_licenses(&self) -> Option<String> {
        let text = self.licenses.map(RawValue::get).filter(|text| text.len() <= LICENSES_MAX)?;
        let name = |one: &Value| first_text(one, &["/expression", "/license/id", "/license/name"]);
        let names: Vec<String> =
            serde_json::from_str::<Vec<Value>>(text).ok()?.iter().filter_map(name).collect();
        stated(Some(&names.join(", ")))
    }
}

impl Collector {
    fn add(&mut self, package: Package) {
        self.total += 1;
        if package.name.to_lowercase().contains(&self.filter) {
            self.matching += 1;
            self.packages.push(package);
            if self.packages.len() == 2 * PACKAGES_MAX {
                self.keep_first();
            }
        }
    }

    fn keep_first(&mut self) {
        self.packages.sort();
        self.packages.truncate(PACKAGES_MAX);
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;

    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;
    use serde_json::json;

    use super::*;

    fn spdx() -> Value {
        json!({ "spdxVersion": "SPDX-2.3", "packages": [
            { "name": "zlib", "versionInfo": "1.3", "licenseConcluded": "NOASSERTION", "licenseDeclared": "Zlib" },
            { "name": "org/log4j" },
        ] })
    }

    fn gzip(bytes: &[u8]) -> Vec<u8> {
        let mut encoder = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
        encoder.write_all(bytes).unwrap();
        encoder.finish().unwrap()
    }

    #[test]
    fn every_format_and_wrapper_yields_the_same_packages() {
        let cyclonedx = json!({ "bomFormat": "CycloneDX", "components": [
            { "name": "zlib", "version": "1.3", "licenses": [{ "license": { "id": "Zlib" } }],
              "components": [{ "group": "org", "name": "log4j" }, { "type": "file", "name": "/etc/hosts" }] },
        ] });
        let tag_value = "SPDXVersion: SPDX-2.3\r\nPackageName: zlib\r\nPackageVersion: 1.3\r\nPackageLicenseDeclared: Zlib\r\n\
                         PackageComment: <text>\r\nPackageName: quoted\r\n</text>\r\nPackageName: org/log4j\r\n";
        let statement = json!({ "predicate": spdx() }).to_string();
        let envelope = json!({ "payload": BASE64_STANDARD.encode(&statement) });
        let expected = [
            Package { name: "org/log4j".into(), ..Package::default() },
            Package { name: "zlib".into(), version: Some("1.3".into()), license: Some("Zlib".into()) },
        ];
        for file in [
            format!("\u{feff}{}", spdx()).into_bytes(),
            gzip(cyclonedx.to_string().as_bytes()),
            tag_value.into(),
            statement.into_bytes(),
            json!({ "predicate": { "Data": tag_value } }).to_string().into_bytes(),
            json!({ "dsseEnvelope": envelope }).to_string().into_bytes(),
        ] {
            let contents = read(Ok(file), "");
            assert_eq!(contents.problem, None);
            assert_eq!(contents.sbom.unwrap().packages, expected);
        }
    }

    #[test]
    fn a_filter_searches_all_packages_and_not_only_those_returned() {
        let packages: Vec<Value> =
            (0..5000).map(|number| json!({ "name": format!("P{number:04}") })).rev().collect();
        let file = json!({ "spdxVersion": "SPDX-2.3", "packages": packages }).to_string().into_bytes();
        let [all, one] = ["", "p4999"].map(|filter| read(Ok(file.clone()), filter).sbom.unwrap());
        assert_eq!(
            (all.total, all.packages.len(), &all.packages[999].name[..]),
            (5000, PACKAGES_MAX, "P0999")
        );
        assert_eq!((one.total, one.matching, one.packages.len()), (5000, 1, 1));
    }

    #[test]
    fn an_unreadable_file_is_reported_and_never_shown_as_empty() {
        let nested = format!(
            r#"{{"bomFormat":"","components":{}[]{}}}"#,
            r#"[{"components":"#.repeat(10_000),
            "}]".repeat(10_000)
        );
        for (file, cause) in [
            (b"{}".to_vec(), "only SPDX 2"),
            (b"<bom/>".to_vec(), "only SPDX 2"),
            (br#"{"spdxVersion":"","packages":7}"#.to_vec(), "invalid"),
            (nested.into_bytes(), "nested deeper"),
            (gzip(&vec![b' '; FILE_MAX as usize + 1]), "larger than 16.0 MiB"),
        ] {
            let contents = read(Ok(file), "");
            assert!(contents.sbom.is_none() && contents.problem.unwrap().contains(cause), "{cause}");
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

        #[test]
        fn a_corrupt_document_yields_either_packages_or_a_problem(at: prop::sample::Index, byte: u8) {
            let mut file = json!({ "predicate": spdx() }).to_string().into_bytes();
            *at.get_mut(&mut file) = byte;
            let contents = read(Ok(file), "");
            prop_assert_ne!(contents.sbom.is_some(), contents.problem.is_some());
        }
    }
}
