//! Requests, and queries over several nodes.

use trow_api_admin::audit::record::kind;
use trow_raft_types::clock;

use super::*;
use crate::repeats::{TRACKED_MAX, WINDOW};
use crate::request_queue::QUEUE_MAX;

fn pull() -> RequestEvent<'static> {
    RequestEvent {
        actor: Some("alice"),
        client_ip: Some([10, 1, 2, 3].into()),
        user_agent: Some("docker/29.4.0"),
        registry: Some("trow.example.com"),
        repository: Some("team/app"),
        tag: Some("v1"),
        digest: Some("sha256:e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855"),
        ..RequestEvent::new(RequestKind::Pulled)
    }
}

fn denial(who: &str) -> RequestEvent<'_> {
    RequestEvent { actor: Some(who), ..RequestEvent::new(RequestKind::Denied) }
}

#[tokio::test]
async fn settings_turn_pulls_and_addresses_off() {
    let node = Node::with(AuditSettings { pulls: false, addresses: false, ..SETTINGS });
    node.audit.record(&pull());
    node.audit.record(&RequestEvent { kind: RequestKind::LoggedIn, ..pull() });
    let lines = lines(&[&node]).await;
    assert!(lines.len() == 1 && lines[0]["type"] == kind::LOGGED_IN && lines[0]["data"]["from"].is_null());
    assert_eq!(lines[0]["data"]["digest"], Digest::sha256(b"").to_string());
}

#[tokio::test]
async fn a_clients_texts_are_cut_and_cannot_forge_a_line() {
    let (node, text) = (Node::new(), "\"}}\n{\"ä\u{1b}".repeat(100_000));
    node.audit.record(&RequestEvent { user_agent: Some(&text), reason: Some(&text), ..denial(&text) });
    let lines = lines(&[&node]).await;
    assert!(lines.len() == 1 && text.starts_with(lines[0]["data"]["who"].as_str().unwrap()));
    assert!(node.size("requests") < 4096);
}

#[tokio::test]
async fn repeated_refusals_are_counted_and_none_is_lost_when_there_are_too_many_kinds() {
    let node = Node::new();
    let names: Vec<String> = (0..TRACKED_MAX + 10).map(|number| number.to_string()).collect();
    (0..3).for_each(|_| names.iter().for_each(|name| node.audit.record(&denial(name))));
    assert_eq!(lines(&[&node]).await.len(), TRACKED_MAX + 30);
    node.audit.flush_and_prune(clock::now() + WINDOW);
    let counts: Vec<u64> =
        lines(&[&node]).await.iter().map(|line| line["data"]["count"].as_u64().unwrap_or(1)).collect();
    assert_eq!((counts.len(), counts.iter().sum()), (2 * TRACKED_MAX + 30, 3 * names.len() as u64));
}

#[tokio::test]
async fn a_flood_of_requests_becomes_gaps_and_pushes_out_no_change() {
    let (node, long) = (Node::with(AuditSettings { max_size: 1 << 20, ..SETTINGS }), "x".repeat(512));
    node.push(0, 1);
    let event = RequestEvent { actor: Some(&long), repository: Some(&long), ..pull() };
    let sent = QUEUE_MAX as u64 / 1024;
    (0..sent).for_each(|_| node.audit.record(&event));
    node.write();
    assert!(node.size("requests") <= 512 << 10);
    let (lines, meter) = (lines(&[&node]).await, node.audit.meter.for_kind("requests"));
    let gaps: Vec<_> = lines.iter().filter(|line| line["type"] == kind::GAP).collect();
    assert!(
        lines[0]["id"] == "1.0" && gaps.len() == 2 && reason(gaps[0]).contains("audit.max_size"),
        "{gaps:?}"
    );
    assert_eq!(gaps[1]["data"]["count"], meter.lost.get());
    assert_eq!(meter.lines.get() - 1 + meter.lost.get(), sent);
}

#[tokio::test]
async fn a_crash_leaves_a_gap_and_a_stop_does_not() {
    let mut node = Node::new();
    node.audit.record(&pull());
    node.audit.clone().close().await;
    node.restart();
    node.audit.record(&pull());
    assert_eq!(lines(&[&node]).await.len(), 2);
    let file = node.files("requests").remove(0);
    std::fs::write(&file, std::fs::read_to_string(&file).unwrap() + "{\"specver").unwrap();
    node.restart();
    let lines = lines(&[&node]).await;
    assert!(lines.len() == 3 && reason(&lines[2]).contains("did not shut down cleanly"), "{lines:?}");
}

#[tokio::test]
async fn a_query_merges_by_time_goes_on_where_it_was_and_tells_of_a_silent_node_once() {
    let (one, two, now) = (Node::new(), Node::new(), clock::now());
    for at in 0..3000 {
        [&one, &two][at as usize % 7 % 2].audit.request_queue.record(CLUSTER, &pull(), now - 3000 + at);
    }
    for node in [&one, &two] {
        node.apply(0, 1, vec![Record { now: now - 1500, ..pushed(1, &["a"]) }]);
    }
    let mut query = Query::new(trails(&[Some(&one), None, Some(&two)]), Filter::default());
    let found = round(&mut query).await;
    assert!(found.len() == 3002 && found.iter().map(|line| line["time"].as_str()).is_sorted());
    assert!(found[1500]["id"] == "1.0" && reason(&found[3001]).starts_with("n2 is unreachable"));
    assert_eq!(round(&mut query).await.len(), 0);
    two.push(1, 2);
    assert_eq!(ids_of(&round(&mut query).await), ["2.0"]);
}

#[tokio::test]
async fn a_filter_leaves_out_other_lines_but_no_gap() {
    let node = Node::new();
    node.push(1, 2);
    node.write();
    node.audit.record(&pull());
    node.audit.record(&denial("bob"));
    let repo = |text: &str| Some(text.to_owned().try_into().unwrap());
    for (filter, expected) in [
        (Filter { who: Some("b*".into()), ..Filter::default() }, &[kind::DENIED][..]),
        (Filter { repo: repo("team/*"), ..Filter::default() }, &[kind::PUSHED, kind::PULLED]),
        (Filter { repo: repo("team"), ..Filter::default() }, &[]),
        (Filter { types: vec![kind::PUSHED.into()], ..Filter::default() }, &[kind::PUSHED]),
    ] {
        let found = round(&mut Query::new(trails(&[Some(&node)]), filter)).await;
        let (gaps, others): (Vec<_>, Vec<_>) =
            found.iter().map(|line| &line["type"]).partition(|of| *of == kind::GAP);
        assert!(gaps.len() == 1 && others == expected, "{found:?}");
    }
    let later = Filter { since: clock::now() + 60_000, ..Filter::default() };
    assert_eq!(round(&mut Query::new(trails(&[Some(&node)]), later)).await.len(), 0);
}

#[tokio::test]
async fn files_that_are_deleted_under_a_running_node_are_a_gap_and_the_trail_goes_on() {
    let node = Node::new();
    node.audit.record(&pull());
    node.push(0, 1);
    node.write();
    for kind in ["requests", "changes"] {
        node.files(kind).iter().for_each(|file| std::fs::remove_file(file).unwrap());
    }
    node.audit.record(&pull());
    node.push(1, 2);
    node.write();
    let lines = lines(&[&node]).await;
    let count =
        |kind: &str| lines.iter().filter(|line| line["type"].as_str().unwrap().ends_with(kind)).count();
    assert_eq!([count("image.pulled"), count("image.pushed"), count("audit.gap")], [1, 1, 2], "{lines:#?}");
}

#[tokio::test]
async fn requests_from_before_a_node_had_a_trail_are_a_gap_once() {
    let mut node = Node::new();
    for _ in 0..2 {
        node.audit.mark_restarted();
        node.audit.clone().close().await;
        node.restart();
    }
    let lines = lines(&[&node]).await;
    assert!(lines.len() == 1 && reason(&lines[0]).contains("before this start"), "{lines:?}");
}
