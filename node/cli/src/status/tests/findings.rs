//! Typed findings and warnings.

use trow_api_admin::health::Diagnosis;
use trow_api_admin::types::finding::Finding;
use trow_api_admin::types::node::PeerScrub;
use trow_api_admin::types::scrub::RESYNC_REMEDY;

use super::*;

#[test]
fn a_warning_of_any_kind_is_shown_as_text_below_a_healthy_headline() {
    let warning = Finding::warning("from_a_later_version", "the provider\nis unreachable", "check it");
    let warned =
        ClusterStatus { warnings: Some(vec![warning]), ..status(["n1", "n2", "n3"].map(member).to_vec()) };
    assert!(report(&warned).starts_with("The cluster is healthy"));
    assert_eq!(verdict(&warned), r"  note: the provider\nis unreachable: check it");
}

#[test]
fn warnings_are_derived_from_the_members_if_the_node_reports_none() {
    let scrub = Some(PeerScrub { too_slow_ms: Some(60_000), ..Default::default() });
    let zoned = |name| MemberStatus { zone: "a".into(), ..member(name) };
    let notes = verdict(&status(vec![zoned("n1"), zoned("n2"), MemberStatus { scrub, ..member("n3") }]));
    assert!(notes.starts_with("  note: n1, n2 share a; a single failure"), "{notes}");
    assert!(
        notes.contains("\n  note: n3 needs 1 min") && notes.ends_with(": increase either setting"),
        "{notes}"
    );
}

#[test]
fn each_finding_has_its_kind_severity_and_action() {
    let full = Some(DiskStatus { total: 100, free: 1, ..Default::default() });
    let mut moving = status(vec![member("n1"), member("n2"), MemberStatus { disk: full, ..member("n3") }]);
    moving.blobs.under_replicated = 1;
    moving.partitions.moving = 1;
    let details = Diagnosis::of(&moving).document(&moving, 0).details;
    let found: Vec<_> = details
        .iter()
        .map(|finding| {
            (&*finding.kind, finding.severity.as_str(), finding.action.as_ref().unwrap().automatic)
        })
        .collect();
    let expected = [
        ("under_replicated", "repairing", true),
        ("moving_partitions", "repairing", true),
        ("low_disk_space", "degraded", false),
    ];
    assert_eq!(found, expected);
}

#[test]
fn a_resync_needs_no_action_but_other_metadata_problems_do() {
    for (remedy, is_automatic) in [(RESYNC_REMEDY, true), ("replace its disk", false)] {
        let scrub =
            PeerScrub { problem: Some("differs".into()), remedy: Some(remedy.into()), ..Default::default() };
        let differs =
            status(vec![member("n1"), member("n2"), MemberStatus { scrub: Some(scrub), ..member("n3") }]);
        assert_eq!(Diagnosis::of(&differs).document(&differs, 0).todo[0].automatic, is_automatic, "{remedy}");
    }
}
