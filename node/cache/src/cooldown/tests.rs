//! The rules on a real metadata store, with the test's clock.

mod bench;
mod model;
mod previous_rules;

use trow_api_oci::cooldown::legacy::{Converted, Cooldown, ReleaseDate, Withdrawal};
use trow_api_oci::cooldown::{Approval, DAY, Kept, Release, TagHistory};
use trow_api_oci::records::Record;
use trow_raft_types::Reference;

use super::workloads::{AWAIT_MAX, Workloads};
use bench::{Bench, digest, tag};
use model::{Rules as _, Upstream};

const POLICY: &str = "minimumReleaseAge: 3d";

fn counts(bench: &Bench) -> [u64; 4] {
    [Release::KIND, TagHistory::KIND, Kept::KIND, Approval::KIND]
        .map(|kind| bench.view().record_summary(kind).unwrap().count)
}

/// Returns a cluster in which `prod` was admitted with release 1, which the upstream has since replaced.
fn after_admission(is_listed: bool) -> (Bench, Upstream) {
    let (mut bench, mut upstream) = (Bench::new(is_listed), Upstream::default());
    bench.set_policy(&upstream, POLICY);
    upstream.publish("a", 1);
    bench.approve(&upstream, 1);
    assert_eq!(bench.admit(&mut upstream, "prod", Some("a"), None, false), Some(1));
    upstream.publish("a", 2);
    bench.purge(&upstream, 1);
    (bench, upstream)
}

#[test]
fn records_last_while_their_image_runs_and_for_ninety_days_more() {
    let (mut bench, mut upstream) = after_admission(true);
    upstream.is_down = true;
    let mut after = |days, running: &[_]| {
        upstream.now += days * DAY;
        (0..3).for_each(|_| bench.run_jobs(&mut upstream, running));
        counts(&bench)
    };
    assert_eq!(after(400, &[("prod", Some("a"), 1)]), [1, 1, 1, 1]);
    assert_eq!(after(90, &[]), [1, 1, 1, 1]);
    assert_eq!(after(2, &[]), [0, 0, 0, 0]);
}

#[test]
fn without_a_list_of_workloads_an_admitted_digest_is_kept() {
    let (mut bench, mut upstream) = after_admission(false);
    upstream.now += 400 * DAY;
    bench.run_jobs(&mut upstream, &[]);
    assert_eq!(counts(&bench)[2], 1);
}

#[test]
fn a_namespace_keeps_its_digest_while_a_tag_is_rebuilt_more_often_than_the_history_holds() {
    let (mut bench, mut upstream) = (Bench::new(false), Upstream::default());
    bench.set_policy(&upstream, "mode: warn\nminimumReleaseAge: 3d");
    for release in 1..=100 {
        upstream.now += DAY / 24;
        upstream.publish("a", release);
        if release <= 2 {
            assert_eq!(bench.admit(&mut upstream, "prod", Some("a"), None, false), Some(release));
        } else if release == 10 {
            bench.set_policy(&upstream, POLICY);
        }
        assert_eq!(bench.pull(&mut upstream, "a"), Some(release.min(9)));
    }
    assert_eq!(bench.releases(upstream.now, |it| it.history(&tag("a"))).value.digests.len(), 33);
    assert_eq!(bench.admit(&mut upstream, "prod", Some("a"), None, false), Some(2));
    assert_eq!(bench.admit(&mut upstream, "other", Some("a"), None, false), None);
}

#[test]
fn a_digest_that_one_namespace_names_with_a_tag_does_not_become_that_tag_for_others() {
    let (mut bench, mut upstream) = (Bench::new(false), Upstream::default());
    bench.set_policy(&upstream, POLICY);
    upstream.publish("a", 1);
    upstream.publish("b", 2);
    bench.approve(&upstream, 2);
    assert_eq!(bench.admit(&mut upstream, "dev", Some("a"), Some(2), false), Some(2));
    assert_eq!(bench.admit(&mut upstream, "prod", Some("a"), None, false), None);
    assert_eq!(bench.pull(&mut upstream, "a"), None);
}

#[test]
fn the_ages_approvals_and_marks_of_earlier_versions_carry_over() {
    let (mut bench, mut upstream) = (Bench::of_earlier_version(), Upstream::default());
    let (start, now) = (upstream.now, upstream.now + 10 * DAY);
    for (release, tag, at) in
        [(1, Some("a"), start), (2, None, start), (3, Some("b"), start), (4, None, now - DAY)]
    {
        bench.cache(release, tag, at);
    }
    for release in [5, 6] {
        bench.cache(release, None, now);
    }
    let key = |reference: &str| format!("f/up.test/app {reference}");
    bench.commit(
        now,
        vec![
            Withdrawal { digest: digest(3), after_ms: DAY }.put(&key("b"), 0),
            Cooldown { digest: digest(4), at: now - DAY }.put(&key("a"), 0),
            ReleaseDate { published: start }.put(&key(&digest(5).to_string()), 0),
            Approval::default().put(&key(&digest(6).to_string()), 0),
        ],
    );
    (upstream.now, upstream.is_down) = (now, true);
    bench.set_policy(&upstream, POLICY);
    let admitted = |bench: &mut Bench, upstream: &mut Upstream| -> Vec<u32> {
        (1..=6).filter_map(|release| bench.admit(upstream, "new", None, Some(release), true)).collect()
    };
    assert_eq!(admitted(&mut bench, &mut upstream), [1, 2, 5, 6], "before the conversion");
    bench.convert(now);
    bench.run_jobs(&mut upstream, &[("prod", Some("b"), 3), ("prod", None, 7)]);
    assert_eq!(bench.view().record_summary(Withdrawal::KIND).unwrap().count, 0);
    assert!(Converted::get(&bench.view(), "").unwrap().is_some());
    assert_eq!((bench.pull(&mut upstream, "a"), bench.pull(&mut upstream, "b")), (Some(1), None));
    assert_eq!(bench.admit(&mut upstream, "prod", None, Some(3), true), None, "it is marked");
    assert_eq!(bench.admit(&mut upstream, "prod", None, Some(7), true), Some(7), "it runs");

    (1..=6).for_each(|release| bench.purge(&upstream, release));
    upstream.now += 2 * DAY;
    assert_eq!(admitted(&mut bench, &mut upstream), [1, 2, 5, 6], "an error confirms nothing");
    upstream.is_down = false;
    upstream.publish("a", 4);
    bench.run_jobs(&mut upstream, &[]);
    upstream.is_down = true;
    assert_eq!(admitted(&mut bench, &mut upstream), [1, 2, 4, 5, 6]);
}

/// Returns the workloads of `prod` that name the tag `a`.
fn workloads(started: &[u32], named: &[u32], finished: &[u32]) -> Workloads {
    let [started, named, finished] =
        [started, named, finished].map(|it| it.iter().copied().map(digest).collect());
    Workloads { is_active: true, started, named, finished }
}

#[test]
fn an_idle_workload_keeps_the_digest_that_it_last_used_and_not_one_that_was_pulled_since() {
    for finished in [&[1][..], &[]] {
        let (mut bench, mut upstream) = (Bench::new(true), Upstream::default());
        upstream.publish("a", 1);
        if finished.is_empty() {
            bench.admit(&mut upstream, "prod", Some("a"), None, false);
        }
        upstream.publish("a", 2);
        bench.pull(&mut upstream, "a");
        bench.list(upstream.now, workloads(&[], &[], finished));
        bench.set_policy(&upstream, POLICY);
        assert_eq!(bench.admit(&mut upstream, "prod", Some("a"), None, true), Some(1), "{finished:?}");
    }
}

#[test]
fn raising_a_minimum_keeps_only_digests_that_have_started() {
    let (mut bench, mut upstream) = (Bench::new(true), Upstream::default());
    bench.set_policy(&upstream, POLICY);
    bench.list(upstream.now, workloads(&[1], &[1, 2], &[]));
    let mut admitted =
        |bench: &mut Bench| [1, 2].map(|it| bench.admit(&mut upstream, "prod", None, Some(it), true));
    assert_eq!(admitted(&mut bench), [None, None]);
    bench.set_policy(&Upstream::default(), "minimumReleaseAge: 7d");
    assert_eq!(admitted(&mut bench), [Some(1), None]);
}

#[test]
fn after_a_restore_a_tag_resolves_to_the_running_digest_and_not_to_that_of_the_backup() {
    let (mut bench, mut upstream) = (Bench::of_earlier_version(), Upstream::default());
    bench.cache(1, Some("a"), upstream.now);
    upstream.now += 10 * DAY;
    bench.set_policy(&upstream, POLICY);
    bench.convert(upstream.now);
    bench.list(upstream.now, workloads(&[2], &[], &[]));
    upstream.now += 1;
    upstream.publish("a", 3);
    assert_eq!(bench.admit(&mut upstream, "prod", Some("a"), None, true), Some(2));
    assert_eq!(bench.admit(&mut upstream, "other", Some("a"), None, true), Some(1));
}

#[test]
fn an_old_digest_that_an_earlier_version_held_back_stays_admitted_but_is_not_served_by_tag() {
    let (mut bench, mut upstream) = (Bench::of_earlier_version(), Upstream::default());
    bench.cache(1, None, upstream.now);
    bench.commit(
        upstream.now,
        vec![Cooldown { digest: digest(1), at: upstream.now }.put("f/up.test/app a", 0)],
    );
    upstream.now += 10 * DAY;
    upstream.publish("a", 2);
    bench.set_policy(&upstream, POLICY);
    bench.convert(upstream.now);
    assert_eq!(bench.admit(&mut upstream, "prod", Some("a"), Some(1), true), Some(1));
    assert_eq!(bench.pull(&mut upstream, "a"), None);
}

#[test]
fn a_workload_does_not_return_to_the_cached_digest_from_one_that_its_node_pulled_directly() {
    let (mut bench, mut upstream) = (Bench::new(true), Upstream::default());
    upstream.publish("a", 1);
    bench.pull(&mut upstream, "a");
    bench.approve(&upstream, 1);
    upstream.now += DAY;
    bench.list(upstream.now, workloads(&[2], &[], &[]));
    bench.set_policy(&upstream, POLICY);
    upstream.publish("a", 3);
    assert_eq!(bench.admit(&mut upstream, "prod", Some("a"), None, true), Some(2));
}

#[test]
fn a_tag_without_a_minimum_does_not_waive_that_of_another_tag() {
    let (mut bench, mut upstream) = (Bench::new(true), Upstream::default());
    bench.set_policy(
        &upstream,
        "minimumReleaseAge: 3d\nallow: [{image: 'up.test/app:a', minimumReleaseAge: 0s}]",
    );
    ["a", "b"].into_iter().for_each(|tag| upstream.publish(tag, 1));
    assert_eq!(bench.admit(&mut upstream, "prod", Some("a"), None, false), Some(1));
    bench.list(upstream.now, workloads(&[1], &[1], &[]));
    assert_eq!(bench.admit(&mut upstream, "prod", Some("b"), None, false), None);
    assert_eq!(bench.admit(&mut upstream, "prod", None, Some(1), false), None);
}

#[test]
fn the_first_list_after_a_restore_does_not_admit_a_template_whose_digest_is_denied() {
    let (mut bench, mut upstream) = (Bench::of_earlier_version(), Upstream::default());
    bench.convert(upstream.now);
    bench.set_policy(&upstream, POLICY);
    upstream.publish("a", 1);
    assert_eq!(bench.admit(&mut upstream, "prod", Some("a"), Some(1), false), None);
    bench.list(upstream.now, workloads(&[], &[1, 2], &[]));
    assert_eq!(
        [1, 2].map(|it| bench.admit(&mut upstream, "prod", Some("a"), Some(it), true)),
        [None, Some(2)]
    );
}

#[test]
fn a_withdrawn_release_stays_denied_for_as_long_as_pods_name_it() {
    let (mut bench, mut upstream) = (Bench::new(true), Upstream::default());
    bench.set_policy(&upstream, POLICY);
    upstream.publish("a", 1);
    for month in 0..12 {
        assert_eq!(bench.admit(&mut upstream, "prod", Some("a"), Some(1), false), None, "month {month}");
        upstream.withdraw("a");
        upstream.now += 30 * DAY;
        bench.run_jobs(&mut upstream, &[]);
    }
}

#[test]
fn an_old_approval_of_an_uncached_digest_outlasts_the_upgrade() {
    let (mut bench, mut upstream) = (Bench::of_earlier_version(), Upstream::default());
    bench.approve(&upstream, 1);
    (upstream.now, upstream.is_down) = (upstream.now + 200 * DAY, true);
    bench.set_policy(&upstream, POLICY);
    bench.run_jobs(&mut upstream, &[]);
    bench.convert(upstream.now);
    upstream.now += 90 * DAY;
    (0..2).for_each(|_| bench.run_jobs(&mut upstream, &[]));
    assert_eq!(bench.admit(&mut upstream, "prod", None, Some(1), true), Some(1));
}

/// Publishes a release under the tag `a`, and looks that up as the leader does.
fn see(bench: &mut Bench, upstream: &mut Upstream, release: u32) {
    upstream.now += 61_000;
    upstream.publish("a", release);
    bench.look_up(upstream, Reference::Tag(tag("a"))).unwrap();
}

#[test]
fn a_workload_that_has_never_run_follows_its_tag_only_until_a_minimum_is_enforced() {
    let (mut bench, mut upstream) = (Bench::new(true), Upstream::default());
    for release in [1, 2, 3] {
        see(&mut bench, &mut upstream, release);
        if release == 3 {
            bench.relabel(POLICY);
        }
        bench.list(upstream.now, workloads(&[], &[], &[]));
    }
    let admitted = [None, Some(1), Some(3)].map(|it| bench.admit(&mut upstream, "prod", Some("a"), it, true));
    assert_eq!(admitted, [Some(2), None, None]);
    assert_eq!(bench.pull(&mut upstream, "a"), None, "a lookup is not a pull");
}

#[test]
fn an_idle_workload_gets_the_digest_of_a_lookup_that_succeeds_soon_after_the_minimum_is_enforced() {
    for (delay, expected) in [(AWAIT_MAX / 2, Some(2)), (AWAIT_MAX, None)] {
        let (mut bench, mut upstream) = (Bench::new(true), Upstream::default());
        see(&mut bench, &mut upstream, 1);
        for wait in [0, 10 * DAY] {
            upstream.now += wait;
            bench.list(upstream.now, workloads(&[], &[], &[]));
        }
        bench.set_policy(&upstream, POLICY);
        upstream.now += delay;
        for release in [2, 3] {
            see(&mut bench, &mut upstream, release);
            bench.list(upstream.now, workloads(&[], &[], &[]));
        }
        assert_eq!(bench.admit(&mut upstream, "prod", Some("a"), None, true), expected);
    }
}

#[test]
fn a_template_does_not_spread_the_exemption_of_another_tag() {
    let (mut bench, mut upstream) = (Bench::new(true), Upstream::default());
    bench.set_policy(
        &upstream,
        "minimumReleaseAge: 3d\nallow: [{image: 'up.test/app:a', minimumReleaseAge: 0s}]",
    );
    let (exempt, template) =
        ((Some("a"), workloads(&[1], &[1], &[])), (Some("b"), workloads(&[], &[1], &[])));
    ["a", "b"].into_iter().for_each(|tag| upstream.publish(tag, 1));
    bench.list_by_tag(upstream.now, [exempt, template.clone()]);
    assert_eq!(bench.admit(&mut upstream, "prod", Some("b"), Some(1), true), None);
    bench.list_by_tag(upstream.now, [template]);
    assert_eq!(bench.admit(&mut upstream, "prod", Some("b"), Some(1), true), None);
}

#[test]
fn a_namespace_keeps_a_digest_under_each_name_even_if_its_pod_is_replaced_just_after_a_new_label() {
    let (mut bench, mut upstream) = (Bench::new(true), Upstream::default());
    bench.list_by_tag(upstream.now, [Some("a"), None].map(|tag| (tag, workloads(&[1], &[1], &[]))));
    bench.relabel(POLICY);
    for _ in 0..2 {
        let admitted = [Some("a"), None].map(|tag| bench.admit(&mut upstream, "prod", tag, Some(1), true));
        assert_eq!(admitted, [Some(1); 2]);
        bench.list_by_tag(upstream.now, []);
    }
}

#[test]
fn platforms_that_a_runtime_reports_resolve_to_their_cached_index_after_the_tag_has_moved() {
    let (mut bench, mut upstream) = (Bench::new(true), Upstream::default());
    bench.cache_index(10, &[1, 2], Some("a"), upstream.now);
    bench.cache_index(11, &[3, 4], Some("a"), upstream.now + 1);
    bench.list(upstream.now + 2, workloads(&[1, 2], &[], &[]));
    upstream.now += DAY;
    upstream.publish("a", 11);
    bench.set_policy(&upstream, POLICY);
    assert_eq!(bench.admit(&mut upstream, "prod", Some("a"), None, true), Some(10));
}

#[test]
fn only_the_first_index_of_a_tag_is_kept_for_listing_the_running_platforms() {
    for (first, expected) in [([1, 2], [Some(10), None]), ([1, 3], [None, None])] {
        let (mut bench, mut upstream) = (Bench::new(true), Upstream::default());
        bench.list(upstream.now, workloads(&[1, 2], &[], &[]));
        bench.set_policy(&upstream, POLICY);
        for (index, children) in [(10, &first[..]), (11, &[1, 2, 5])] {
            see(&mut bench, &mut upstream, index);
            bench.cache_index(index, children, None, upstream.now);
            bench.list(upstream.now, workloads(&[1, 2], &[], &[]));
        }
        assert_eq!(
            [10, 11].map(|it| bench.admit(&mut upstream, "prod", Some("a"), Some(it), true)),
            expected
        );
    }
}

#[test]
fn a_purge_does_not_undo_the_revocation_of_an_index_for_its_platforms() {
    let (mut bench, mut upstream) = (Bench::new(true), Upstream::default());
    bench.cache_index(10, &[1, 2], Some("a"), upstream.now);
    bench.list(upstream.now, workloads(&[1], &[], &[]));
    bench.set_policy(&upstream, POLICY);
    bench.approve(&upstream, 10);
    bench.revoke(&upstream, 10);
    bench.purge(&upstream, 10);
    for _ in 0..2 {
        assert_eq!(bench.admit(&mut upstream, "prod", Some("a"), Some(1), true), None);
        upstream.now += 4 * DAY;
    }
}
