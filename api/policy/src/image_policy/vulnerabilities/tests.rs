use super::*;
use crate::image_policy::{DecidedBy, Decision, Facts, Labels, Mode, Policy, Verdict};
use crate::vulnerability::Package;

/// 2027-01-10T00:00:00Z.
const NOW: u64 = 1_799_539_200;
const IMAGE: &str = "trow.example.com/legacy/app:1";

fn policy(rest: &str) -> Policy {
    Policy::parse(&format!("version: 1\ndefault: allow\n{rest}")).unwrap()
}

fn errors(rest: &str) -> String {
    let errors = Policy::parse(&format!("version: 1\n{rest}")).unwrap_err();
    errors.iter().map(|error| format!("{}: {}\n", error.field, error.why)).collect()
}

fn finding(id: &str, severity: Severity, days_ago: Option<u64>) -> Finding {
    Finding {
        id: id.to_owned(),
        package: Package { name: "log4j".to_owned(), version: "2.14.1".to_owned(), ..Package::default() },
        severity,
        fixed_in: Some("2.15.0".to_owned()),
        published: days_ago.map(|days| NOW - days * DAY),
        ..Finding::default()
    }
}

fn scanned(findings: Vec<Finding>) -> ScanFacts {
    with_reports(vec![report(None, findings)])
}

fn report(platform: Option<&str>, findings: Vec<Finding>) -> PlatformReport {
    let report = Arc::new(Report { findings, ..Report::default() });
    PlatformReport { platform: platform.map(str::to_owned), report }
}

fn with_reports(reports: Vec<PlatformReport>) -> ScanFacts {
    with_outcome(Fact::Known(ScanOutcome::Scanned { reports, gaps: Vec::new(), unscanned: None }))
}

fn with_outcome(outcome: Fact<ScanOutcome>) -> ScanFacts {
    ScanFacts { outcome, now: NOW, ..ScanFacts::default() }
}

fn critical() -> ScanFacts {
    scanned(vec![finding("CVE-1", Severity::Critical, Some(30))])
}

fn decide_in(policy: &Policy, namespace: &str, image: &str, scan: ScanFacts) -> Decision {
    let facts = Facts { scan, ..Facts::default() };
    policy.in_namespace(namespace, &Labels::new()).decide(&image.parse().unwrap(), &facts)
}

fn decide(policy: &Policy, scan: ScanFacts) -> Decision {
    decide_in(policy, "shop", IMAGE, scan)
}

#[test]
fn a_denial_names_only_the_platforms_whose_findings_cause_it() {
    let facts = with_reports(vec![
        report(Some("linux/amd64"), vec![finding("CVE-1", Severity::Critical, Some(1))]),
        report(Some("linux/arm64"), vec![finding("CVE-2", Severity::Critical, Some(30))]),
    ]);
    let why = decide(&policy("vulnerabilities: { severity: critical, grace: 14d }"), facts).why;
    assert!(why.starts_with("the image for linux/arm64 has CVE-2 "), "{why}");
}

#[test]
fn a_finding_denies_from_the_severity_on_if_it_has_a_fix() {
    let high = policy("vulnerabilities: { severity: high }");
    let denial = |policy, finding| decide(policy, scanned(vec![finding])).denial;
    for (severity, expected) in [
        (Severity::Medium, None),
        (Severity::High, Some(Denial::Vulnerable)),
        (Severity::Critical, Some(Denial::Vulnerable)),
    ] {
        assert_eq!(denial(&high, finding("CVE-1", severity, None)), expected, "{severity}");
    }
    let unfixed = Finding { fixed_in: None, ..finding("CVE-1", Severity::Critical, None) };
    let all = policy("vulnerabilities: { severity: low, fixable: false }");
    assert_eq!(denial(&high, unfixed.clone()), None);
    assert_eq!(denial(&all, unfixed), Some(Denial::Vulnerable));
    assert_eq!(denial(&all, finding("CVE-1", Severity::Unknown, None)), None);
}

#[test]
fn a_denial_names_the_three_worst_vulnerabilities_in_printable_text() {
    let ids = ["CVE-1", "CVE-2", "CVE-2", "CVE-3", "CVE-4"];
    let mut findings: Vec<_> = ids.map(|id| finding(id, Severity::High, None)).into();
    findings.push(finding("CVE-9\u{1b}[2J", Severity::Critical, None));
    let decision = decide(&policy("vulnerabilities: { severity: high }"), scanned(findings));
    let rest = "log4j 2.14.1, fixed in 2.15.0";
    let named =
        format!("CVE-9?[2J (critical, {rest}), CVE-1 (high, {rest}), CVE-2 (high, {rest}), and 2 more");
    assert!(decision.why.contains(&named), "{}", decision.why);
    assert_eq!(decision.rule, DecidedBy::Vulnerabilities);
}

#[test]
fn the_grace_period_runs_from_the_publication_and_warns_with_its_end() {
    let policy = policy("vulnerabilities: { severity: high, grace: 14d }");
    let after = |days| decide(&policy, scanned(vec![finding("CVE-1", Severity::High, days)]));
    assert_eq!(after(Some(13)).verdict, Verdict::Allow);
    assert!(after(Some(13)).warnings[0].contains("ends on 2027-01-11 for CVE-1"));
    assert_eq!([after(Some(14)).verdict, after(None).verdict], [Verdict::Deny; 2]);
}

#[test]
fn without_a_grace_period_a_date_in_the_future_denies() {
    let early = Finding { published: Some(u64::MAX), ..finding("CVE-1", Severity::High, None) };
    let decision = decide(&policy("vulnerabilities: { severity: high }"), scanned(vec![early]));
    assert_eq!(decision.verdict, Verdict::Deny);
}

#[test]
fn an_exception_covers_one_vulnerability_of_matching_images_until_its_day() {
    let policy = policy(
        "vulnerabilities: { severity: high }\nvulnerabilityExceptions:\n  \
         - { id: cve-1, image: trow.example.com/legacy/**, until: 2027-01-11, reason: SEC-412 }",
    );
    let at = |now| decide(&policy, ScanFacts { now, ..critical() }).verdict;
    assert_eq!([at(NOW + DAY - 1), at(NOW + DAY)], [Verdict::Allow, Verdict::Deny]);
    assert_eq!(decide(&policy, scanned(vec![finding("CVE-2", Severity::High, None)])).verdict, Verdict::Deny);

    assert_eq!(decide(&policy, critical()).warnings, ["an exception allows cve-1 until 2027-01-11"]);

    let other = "trow.internal/legacy/app:1";
    assert_eq!(decide_in(&policy, "shop", other, critical()).verdict, Verdict::Deny);
    let same_image = ScanFacts { aliases: vec![IMAGE.parse().unwrap()], ..critical() };
    assert_eq!(decide_in(&policy, "shop", other, same_image).verdict, Verdict::Allow);

    assert_eq!(policy.check_exceptions(NOW), Ok(vec![]));
    assert!(policy.check_exceptions(NOW + DAY).unwrap()[0].contains("expired on 2027-01-11"));
    assert!(policy.check_exceptions(NOW - 365 * DAY).is_ok());
    assert!(
        policy.check_exceptions(NOW - 366 * DAY).unwrap_err()[0].why.contains("use 2027-01-10 or earlier")
    );
}

#[test]
fn an_exception_for_a_package_covers_only_that_package_until_its_day() {
    for (fields, expected) in [
        ("package: Log4j", Verdict::Allow),
        ("package: log4j, id: CVE-1", Verdict::Allow),
        ("package: log4j, id: CVE-2", Verdict::Deny),
        ("package: log4", Verdict::Deny),
    ] {
        let policy = policy(&format!(
            "vulnerabilities: {{ severity: high }}\nvulnerabilityExceptions:\n  \
             - {{ {fields}, image: trow.example.com/**, until: 2027-01-11, reason: r }}"
        ));
        assert_eq!(decide(&policy, critical()).verdict, expected, "{fields}");
        assert_eq!(decide(&policy, ScanFacts { now: NOW + DAY, ..critical() }).verdict, Verdict::Deny);
        assert_eq!(policy.level(), trow_raft_types::command::WORKLOADS_LEVEL);
    }
}

#[test]
fn unscanned_decides_for_a_missing_or_unreadable_result() {
    let [deny, warn] =
        ["", ", unscanned: warn"].map(|it| policy(&format!("vulnerabilities: {{ severity: high{it} }}")));
    for (outcome, denial) in [
        (Fact::Known(ScanOutcome::NotScanned("no result".to_owned())), Denial::NotScanned),
        (Fact::Unknown("timed out".to_owned()), Denial::LookupFailed),
        (Fact::NotChecked, Denial::LookupFailed),
    ] {
        assert_eq!(decide(&deny, with_outcome(outcome.clone())).denial, Some(denial));
        let warned = decide(&warn, with_outcome(outcome));
        assert_eq!((warned.verdict, warned.warnings.len()), (Verdict::Allow, 1));
    }
}

#[test]
fn an_unscanned_platform_does_not_hide_the_findings_of_another() {
    let mut facts = critical();
    let Fact::Known(ScanOutcome::Scanned { unscanned, .. }) = &mut facts.outcome else { panic!("{facts:?}") };
    *unscanned = Some("no result".to_owned());
    for (fields, denial) in [("", Denial::NotScanned), (", unscanned: warn", Denial::Vulnerable)] {
        let policy = policy(&format!("vulnerabilities: {{ severity: high{fields} }}"));
        assert_eq!(decide(&policy, facts.clone()).denial, Some(denial));
    }
}

#[test]
fn a_gap_causes_a_warning() {
    let outcome = ScanOutcome::Scanned { reports: Vec::new(), gaps: vec![Gap::UnknownOs], unscanned: None };
    let decision = decide(&policy("vulnerabilities: { severity: high }"), with_outcome(Fact::Known(outcome)));
    assert_eq!(decision.warnings, ["the vulnerability scan is incomplete: OS packages not checked"]);
}

#[test]
fn a_controller_is_only_warned_but_must_meet_the_other_requirements() {
    let policy = policy("vulnerabilities: { severity: high }\nforbidTags: [latest]");
    let unscanned = with_outcome(Fact::Known(ScanOutcome::NotScanned("no result".to_owned())));
    for scan in [critical(), unscanned, with_outcome(Fact::Unknown("timed out".to_owned()))] {
        let scan = ScanFacts { is_from_controller: true, ..scan };
        let decision = decide(&policy, scan.clone());
        assert_eq!((decision.verdict, decision.mode), (Verdict::Deny, Mode::Warn));
        assert!(!decide_in(&policy, "shop", "quay.io/a/b:latest", scan).is_admitted());
    }
}

#[test]
fn the_most_specific_condition_replaces_the_others() {
    let policy = policy(
        "vulnerabilities: { severity: critical }\n\
         allow:\n  - { image: quay.io/exempt/*, vulnerabilities: none }\n  \
         - { image: quay.io/strict/*, vulnerabilities: { severity: low } }\n  - { image: quay.io/plain/* }\n\
         namespaces:\n  - { match: [dev], vulnerabilities: none }\n  \
         - { match: [bank], vulnerabilities: { severity: medium } }",
    );
    for (namespace, owner, expected) in [
        ("shop", "other", Some(Severity::Critical)),
        ("shop", "plain", Some(Severity::Critical)),
        ("shop", "exempt", None),
        ("dev", "plain", None),
        ("dev", "strict", Some(Severity::Low)),
        ("bank", "plain", Some(Severity::Medium)),
        ("bank", "exempt", None),
    ] {
        let image = format!("quay.io/{owner}/app:1").parse().unwrap();
        let (_, needs) = policy.in_namespace(namespace, &Labels::new()).decide_by_name(&image);
        assert_eq!(needs.scan.map(|it| it.severity), expected, "{namespace} {owner}");
    }
}

#[test]
fn any_use_of_the_fields_needs_their_feature_level() {
    for rest in [
        "vulnerabilities: none",
        "vulnerabilities:\n  severity: low",
        "vulnerabilityExceptions: []",
        "allow: [{ image: a.io/b, vulnerabilities: none }]",
        "namespaces: [{ match: [a], vulnerabilities: none }]",
    ] {
        assert_eq!(policy(rest).level(), trow_raft_types::command::SCAN_LEVEL, "{rest}");
        assert_eq!(policy(rest).needs_scans(), rest.contains("severity"), "{rest}");
    }
    assert_eq!(policy("").level(), 0);
}

#[test]
fn mistakes_name_the_field_and_the_remedy() {
    let exception = |fields: &str| format!("vulnerabilityExceptions: [{{ {fields} }}]");
    for (text, expected) in [
        ("vulnerabilities:".to_owned(), "vulnerabilities: is empty"),
        ("vulnerabilities: critical".to_owned(), "expected a mapping: severity"),
        ("vulnerabilities: { grace: 1d }".to_owned(), "vulnerabilities.severity: is missing"),
        ("vulnerabilities: { severity: unknown }".to_owned(), "is not one of low, medium, high, critical"),
        (
            "vulnerabilities: { severity: low, grace: 14 }".to_owned(),
            "grace: expected a duration with a unit",
        ),
        ("vulnerabilities: { severity: low, maxAge: 0s }".to_owned(), "maxAge: must be more than 0s"),
        ("deny: [{ image: a.io/b, vulnerabilities: none }]".to_owned(), "unknown field"),
        (exception("id: CVE-1, image: a.io/b, until: 2027-03-01"), "[0].reason: is missing"),
        (exception("id: CVE-*, image: a.io/b, until: 2027-03-01, reason: r"), "[0].id: is invalid"),
        (exception("id: CVE-1, image: a.io/b, until: 2027-02-30, reason: r"), "[0].until: is invalid"),
        (exception("id: CVE-1, until: 2027-03-01, reason: r"), "[0].image: is missing"),
        (exception("image: a.io/b, until: 2027-03-01, reason: r"), "[0].id: is missing"),
        (
            exception("package: linux-*, image: a.io/b, until: 2027-03-01, reason: r"),
            "[0].package: is invalid",
        ),
        (exception("package: a, image: a.io/b, reason: r"), "[0].until: is missing"),
        ("vulnerabilityControllers: ['system:serviceaccount:kafka:*']".to_owned(), "without wildcards"),
        ("vulnerabilityControllers: ['system:serviceaccount:operator']".to_owned(), "NAMESPACE:NAME"),
    ] {
        assert!(errors(&text).contains(expected), "{text}: {}", errors(&text));
    }
}
