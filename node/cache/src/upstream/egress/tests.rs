//! When a failure begins and ends.

use super::*;

fn fail(egress: &Egress, host: &Host, url: &str) -> Instant {
    let sent_at = Instant::now();
    egress.record_failure(host, Obstacle::Unreachable(url.parse().unwrap()), "timed out".into(), sent_at);
    sent_at
}

#[test]
fn only_a_response_from_the_unreachable_origin_ends_a_failure() {
    let (egress, host) = (Egress::default(), "quay.io".parse().unwrap());
    fail(&egress, &host, "https://cdn.example/blob");
    egress.record_response(&host, &"https://quay.io/v2/".parse().unwrap());
    egress.record_success(&host);
    assert_eq!((egress.problems().len(), egress.since_reached(&host)), (1, None));
    egress.record_response(&host, &"https://cdn.example/".parse().unwrap());
    assert!(egress.problems().is_empty() && egress.since_reached(&host).is_some());
}

#[test]
fn a_rate_limit_is_local_only_during_its_backoff() {
    let (egress, host, now) = (Egress::default(), "quay.io".parse().unwrap(), Instant::now());
    for (until, lasts) in [(now, false), (now + FAILURE_TTL, true)] {
        egress.record_failure(&host, Obstacle::RateLimited(until), "429".into(), now);
        egress.set_local(&host, now, true);
        egress.record_success(&host);
        assert_eq!((egress.fails_locally(&host), !egress.problems().is_empty()), (lasts, lasts));
    }
    assert!(egress.to_probe().is_empty());
}

#[test]
fn hosts_that_clients_invent_do_not_hide_a_local_failure() {
    let (egress, host) = (Egress::default(), "quay.io".parse().unwrap());
    egress.set_local(&host, fail(&egress, &host, "https://quay.io/"), true);
    for number in 0..2 * HOSTS_MAX {
        fail(&egress, &format!("h{number}.example").parse().unwrap(), "https://h.example/");
    }
    let problems = egress.problems();
    assert_eq!((problems.len(), &problems[0].host), (HOSTS_MAX, &host));
}

#[test]
fn a_stall_ends_with_a_large_download_but_not_with_a_response_or_a_small_one() {
    let (egress, host, now) = (Egress::default(), "quay.io".parse().unwrap(), Instant::now());
    egress.record_stall(&host, "stalled".into(), now);
    egress.record_response(&host, &"https://quay.io/v2/".parse().unwrap());
    egress.record_success(&host);
    egress.record_download(&host, Digest::sha256(b"config"), 500);
    assert_eq!(egress.problems().len(), 1);
    egress.record_download(&host, Digest::sha256(b"layer"), MIN_PROGRESS);
    assert_eq!(egress.problems(), []);
}

#[test]
fn rejected_credentials_are_checked_again_without_requests_at_growing_intervals() {
    let name = UpstreamName::new("quay.io".parse().unwrap(), &"app".parse().unwrap()).unwrap();
    for (rejected_for, interval) in [(0, 30), (120, 120)] {
        let (egress, began) = (Egress::default(), Instant::now() - Duration::from_secs(rejected_for));
        egress.record_login(&name, true);
        egress.record_login_check(name.host(), Ok(()), began);
        let due_in = |seconds| egress.logins_to_check(Instant::now() + Duration::from_secs(seconds)).len();
        assert_eq!(due_in(3600), 0, "accepted credentials need no check");

        let obstacle = Obstacle::CredentialsRejected(Instant::now() + REJECTION_TTL);
        egress.record_failure(name.host(), obstacle, "401".into(), began);
        assert_eq!((due_in(interval - 10), due_in(interval + 10)), (0, 1));
    }
}
