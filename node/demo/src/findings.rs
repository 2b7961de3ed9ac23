//! The sample findings. Their packages and IDs are made up.

use anyhow::Result;
use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use serde_json::{Value, json};
use trow_api_admin::client::Call;
use trow_api_admin::endpoints::scan::{PollScanQueue, SubmitScan};
use trow_api_admin::types::scan::worker::{Poll, SAMPLE_SCANNER, Submission, WorkerState};
use trow_api_policy::vulnerability::Severity::{Critical, High, Low, Medium};
use trow_api_policy::vulnerability::{Finding, Package, Report, Severity};

use crate::client::Client;
use crate::images::{Image, Stack};

const SYSTEM: [(&str, &str); 4] =
    [("libdemo-c", "1.2.5"), ("libdemo-tls", "3.1.4"), ("libdemo-zip", "1.3.1"), ("demo-shell", "1.36.1")];
const OUTDATED: [(&str, &str); 4] =
    [("demo-http", "4.17.0"), ("demo-json", "2.0.3"), ("demo-template", "2.4.0"), ("demo-yaml", "1.9.2")];
const UPDATED: [(&str, &str); 4] =
    [("demo-http", "4.18.2"), ("demo-json", "2.0.3"), ("demo-template", "2.4.1"), ("demo-yaml", "1.9.2")];

/// The affected package and version, the severity, the fixed version and the title.
const ADVISORIES: [(&str, &str, Severity, Option<&str>, &str); 9] = [
    ("demo-template", "2.4.0", Critical, Some("2.4.1"), "code execution through a crafted template"),
    ("demo-http", "4.17.0", High, Some("4.18.2"), "request smuggling with chunked bodies"),
    ("libdemo-tls", "3.1.4", High, Some("3.1.6"), "crash while parsing a certificate"),
    ("demo-http", "4.17.0", Medium, Some("4.18.0"), "open redirect"),
    ("demo-yaml", "1.9.2", Medium, None, "excessive memory use with nested aliases"),
    ("libdemo-zip", "1.3.1", Medium, Some("1.3.2"), "read past the end of a buffer"),
    ("demo-shell", "1.36.1", Low, None, "escape sequences in file names"),
    ("libdemo-c", "1.2.5", Low, Some("1.2.6"), "memory leak in the resolver"),
    ("demo-json", "2.0.3", Low, None, "slow parsing of long numbers"),
];

fn packages(stack: Stack) -> Vec<Package> {
    let dependencies: &[_] = match stack {
        Stack::Base => &[],
        Stack::Outdated => &OUTDATED,
        Stack::Updated => &UPDATED,
    };
    let package = |(name, version): &(&str, &str)| Package {
        name: (*name).to_owned(),
        version: (*version).to_owned(),
        ..Package::default()
    };
    SYSTEM.iter().chain(dependencies).map(package).collect()
}

/// Returns the packages as a CycloneDX document.
pub(crate) fn sbom(stack: Stack) -> String {
    let component = |Package { name, version, .. }| json!({ "type": "library", "name": name, "version": version, "licenses": [{ "license": { "id": "MIT" } }] });
    let components = Value::from_iter(packages(stack).into_iter().map(component));
    json!({ "bomFormat": "CycloneDX", "specVersion": "1.6", "components": components }).to_string()
}

fn report(stack: Stack) -> Report {
    let packages = packages(stack);
    let findings =
        ADVISORIES.into_iter().zip(1..).filter_map(|((name, version, severity, fix, title), number)| {
            Some(Finding {
                id: format!("SAMPLE-{number:04}"),
                package: packages.iter().find(|it| it.name == name && it.version == version)?.clone(),
                severity,
                fixed_in: fix.map(str::to_owned),
                title: format!("Sample finding: {title}"),
                ..Finding::default()
            })
        });
    Report { findings: findings.collect(), packages, gaps: Vec::new() }
}

/// Submits the findings of each platform, as a scan worker would.
pub(crate) async fn submit(admin: &Client, image: &Image) -> Result<()> {
    let submission = Submission {
        repo: image.repo.parse()?,
        scanner: SAMPLE_SCANNER.to_owned(),
        // Any real database is newer, so a real worker replaces the samples.
        database: 0,
        report: Some(report(image.stack)),
        sbom: Some(BASE64_STANDARD.encode(trow_scan::compress(sbom(image.stack).as_bytes()))),
        analysis: None,
        used_analysis: false,
        incomplete_java_database: None,
        error: None,
        is_temporary: false,
    };
    for platform in image.manifest.platforms() {
        admin.call(Call::json(SubmitScan { digest: platform.file.digest }, &submission)).await?;
    }
    Ok(())
}

/// Records that the samples stand in for a scan worker.
pub(crate) async fn announce(admin: &Client) -> Result<()> {
    let state = WorkerState { scanner: SAMPLE_SCANNER.to_owned(), ..WorkerState::default() };
    admin.call(Call::json(PollScanQueue {}, &Poll { state, ..Poll::default() })).await.map(drop)
}
