//! Configuration written for an earlier version is still accepted, with the same meaning.

use std::time::Duration;

use super::{SAMPLE, load};

const OLD_SAMPLE: &str = include_str!("../../../../tests/fixtures/5c595833/trow.toml");

#[test]
fn the_sample_of_5c595833_differs_from_the_current_one_only_in_the_changed_defaults() {
    let changed = [("TROW_SERVER_SHUTDOWN_TIMEOUT", "10m"), ("TROW_CLUSTER_ROLLBACK_WINDOW", "24h")];
    let without_default = [("TROW_WEBHOOK_MAX_STALENESS", "5m")];
    assert_eq!(load(OLD_SAMPLE, &changed, vec![]).unwrap(), load(SAMPLE, &without_default, vec![]).unwrap());
}

#[test]
fn the_optional_settings_of_5c595833_are_known() {
    let all = format!("misspelt = 1\n{}", OLD_SAMPLE.replace("\n# ", "\n"));
    // The other problems are about files that do not exist here.
    let mut problems = load(&all, &[], vec![]).unwrap_err();
    problems.retain(|problem| problem.ends_with("unknown setting"));
    assert!(matches!(&problems[..], [only] if only.starts_with("misspelt")), "{problems:?}");
}

#[test]
fn a_former_name_means_the_same_in_a_file_and_as_a_variable() {
    let base = "kubernetes.pod = 'trow-0'\nupstream.'quay.io'.insecure = false\n";
    for (former, current, value) in [
        ("server.stop_within", "server.shutdown_timeout", "2m"),
        ("auth.token_life", "auth.token_ttl", "2m"),
        ("auth.login_life", "auth.session_ttl", "2m"),
        ("cluster.level_delay", "cluster.rollback_window", "2h"),
        ("cache.high", "cache.high_watermark", "95%"),
        ("cache.low", "cache.low_watermark", "5%"),
        ("kubernetes.set", "kubernetes.statefulset", "trow"),
        ("upstream.freshness", "upstream.tag_ttl", "2m"),
        ("upstream.'quay.io'.freshness", "upstream.'quay.io'.tag_ttl", "2m"),
    ] {
        let base = if former == "kubernetes.set" { base } else { base.split_once('\n').unwrap().1 };
        let in_file = |key| load(&format!("{base}{key} = '{value}'"), &[], vec![]).unwrap();
        let variable = format!("TROW_{}", former.replace('\'', "").replace('.', "_").to_uppercase());
        assert_ne!(Ok(in_file(current)), load(base, &[], vec![]), "{current} has no effect");
        assert_eq!(in_file(former), in_file(current));
        assert_eq!(load(base, &[(&variable, value)], vec![]).unwrap(), in_file(current));
    }
    let without_quorum = |value| load(&format!("reads.without_quorum = '{value}'"), &[], vec![]).unwrap();
    assert_eq!(without_quorum("refuse"), without_quorum("reject"));
}

#[test]
fn the_current_name_wins_within_a_source_and_a_variable_wins_over_the_file() {
    let file = "[server]\nstop_within = '20s'\nshutdown_timeout = '40s'";
    let timeout = |env| load(file, env, vec![]).unwrap().server.shutdown_timeout;
    assert_eq!(timeout(&[]), Duration::from_secs(40));
    assert_eq!(timeout(&[("TROW_SERVER_STOP_WITHIN", "50s")]), Duration::from_secs(50));
}
