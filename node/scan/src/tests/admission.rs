//! Which platforms of an index count for a review.

use std::time::Duration;

use trow_api_admission::ScanResults as _;
use trow_api_admission::signature::Purpose;
use trow_api_oci::workloads::placement::Placement;
use trow_api_policy::image_policy::{ScanOutcome, ScanRequirement};
use trow_api_spec::Repository;

use super::*;

/// Returns the findings with their platforms for a Pod that selects this architecture, or why the image counts as unscanned.
async fn findings(node: &Node, image: Digest, architecture: Option<&str>) -> Result<Vec<String>, String> {
    let spec = architecture.map(|it| json!({ "nodeSelector": { "kubernetes.io/arch": it } }));
    let placement = Placement::of(&spec.unwrap_or_default());
    let needs =
        ScanRequirement { severity: Severity::Critical, fixable: true, max_age: Duration::from_secs(3600) };
    let repository = Repository::Local(repo("a/app"));
    match node.scans.look_up(&repository, image, needs, &placement, Purpose::DryRun).await.unwrap() {
        ScanOutcome::NotScanned(why) | ScanOutcome::Scanned { unscanned: Some(why), .. } => Err(why),
        ScanOutcome::Scanned { reports, .. } => {
            let findings =
                reports.iter().flat_map(|of| of.report.findings.iter().map(move |it| (of, &it.id)));
            Ok(findings.map(|(of, id)| format!("{id} {}", of.platform.as_deref().unwrap_or("any"))).collect())
        }
    }
}

#[tokio::test]
async fn findings_count_for_every_scanned_platform_on_which_the_pod_can_run() {
    let node = Node::start().await;
    let (amd, arm) = (image("amd"), image("arm"));
    node.scanned(node.put("a/app", &amd).await, &[]).await;
    node.put("a/app", &arm).await;
    let both = node.put("a/app:1", &index(&[(&amd, "linux/amd64"), (&arm, "linux/arm64")])).await;
    assert_eq!(findings(&node, both, None).await, Ok(vec![]));
    let why = findings(&node, both, Some("arm64")).await.unwrap_err();
    assert!(why.contains(&format!("trow scan image a/app@{}", digest(&arm))), "{why}");

    node.scanned(digest(&arm), &["CVE-1"]).await;
    for architecture in [None, Some("arm64")] {
        assert_eq!(findings(&node, both, architecture).await, Ok(vec!["CVE-1 linux/arm64".to_owned()]));
    }
    assert_eq!(findings(&node, both, Some("amd64")).await, Ok(vec![]));
}
