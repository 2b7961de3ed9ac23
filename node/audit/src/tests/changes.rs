//! Changes through crashes, snapshots, limits and failing disks.

use std::fs;

use trow_api_admin::audit::record::kind;
use trow_raft_types::clock;

use super::*;
use crate::change_queue::CHANGES_MAX;

/// Without the gap that a crash leaves in the requests.
async fn lines(nodes: &[&Node]) -> Vec<Value> {
    let nodes: Vec<_> = nodes.iter().copied().map(Some).collect();
    let changes = Filter { types: vec![kind::PUSHED.to_owned()], ..Filter::default() };
    round(&mut Query::new(trails(&nodes), changes)).await
}

#[tokio::test]
async fn entries_that_are_applied_again_after_a_crash_are_not_written_again() {
    let mut node = Node::new();
    node.push(0, 2);
    node.audit.sync();
    node.push(2, 3);
    node.write();
    node.push(3, 4);
    node.restart();
    node.apply(1, 1, Vec::new());
    node.push(1, 5);
    assert_eq!(ids_of(&lines(&[&node]).await), ["1.0", "2.0", "3.0", "4.0", "5.0"]);
    assert_eq!(fs::read_to_string(&node.files("changes")[0]).unwrap().lines().count(), 5);
}

#[tokio::test]
async fn entries_without_changes_are_no_gap_after_a_restart() {
    let mut node = Node::new();
    node.apply(0, 9, vec![pushed(2, &["a"])]);
    node.audit.sync();
    node.restart();
    node.apply(9, 9, Vec::new());
    node.push(9, 10);
    assert_eq!(ids_of(&lines(&[&node]).await), ["2.0", "10.0"]);
}

#[tokio::test]
async fn an_entry_that_a_crash_cut_short_anywhere_is_written_whole_and_once() {
    let records = || vec![pushed(1, &["a"]), pushed(2, &["a", "b", "c"])];
    let mut node = Node::new();
    node.apply(0, 2, records());
    node.write();
    let file = node.files("changes").remove(0);
    let whole = fs::read(&file).unwrap();
    let ends = (0..whole.len()).filter(|at| at % 97 == 0 || whole[*at] == b'\n' || whole[at - 1] == b'\n');
    for len in ends {
        fs::write(&file, &whole[..len]).unwrap();
        node.restart();
        node.apply(0, 2, records());
        assert_eq!(ids_of(&lines(&[&node]).await), ["1.0", "2.0", "2.1", "2.2"], "cut at {len}");
    }
}

#[tokio::test]
async fn what_came_by_snapshot_is_a_gap_as_far_as_no_other_node_has_it() {
    let (one, two) = (Node::new(), Node::new());
    one.push(0, 1);
    one.push(4, 5);
    two.push(2, 5);
    assert_eq!(ids_of(&lines(&[&one]).await), ["1.0", "gap.2-4", "5.0"]);
    for nodes in [[&one, &two], [&two, &one]] {
        assert_eq!(ids_of(&lines(&nodes).await), ["1.0", "gap.2-2", "3.0", "4.0", "5.0"]);
    }
}

#[tokio::test]
async fn what_does_not_fit_the_queue_is_a_gap() {
    let node = Node::new();
    let mut large = pushed(2, &["a"]);
    large.changes = vec![large.changes[0].clone(); CHANGES_MAX];
    node.push(0, 1);
    node.apply(1, 2, vec![large]);
    node.push(2, 3);
    let lines = lines(&[&node]).await;
    assert_eq!(ids_of(&lines), ["1.0", "gap.2-2", "3.0"]);
    assert!(reason(&lines[1]).contains("faster than they could be written"), "{}", lines[1]);
}

#[tokio::test]
async fn what_the_disk_does_not_take_is_a_gap_at_once_and_stays_one() {
    let mut node = Node::new();
    let in_the_way = node.dir.path().join("changes");
    fs::write(&in_the_way, "").unwrap();
    node.push(0, 2);
    assert_eq!(ids_of(&lines(&[&node]).await), ["gap.1-2"]);
    assert_eq!(node.audit.meter.for_kind("changes").lost.get(), 2);
    fs::remove_file(&in_the_way).unwrap();
    node.push(2, 3);
    node.audit.sync();
    node.restart();
    let lines = lines(&[&node]).await;
    assert_eq!(ids_of(&lines), ["gap.1-2", "3.0"]);
    assert!(reason(&lines[0]).contains("failed to write"), "{}", lines[0]);
}

#[tokio::test]
async fn what_is_dropped_for_size_or_age_is_a_gap() {
    let node = Node::with(AuditSettings { max_size: 1 << 20, ..SETTINGS });
    node.push(0, 3000);
    node.write();
    assert!((400 << 10..=512 << 10).contains(&node.size("changes")), "{}", node.size("changes"));
    let found = lines(&[&node]).await;
    let dropped = found[0]["data"]["log_id"].as_u64().unwrap();
    assert!(reason(&found[0]).contains("audit.max_size") && found[0]["data"]["first_log_id"] == 1);
    assert_eq!(
        ids_of(&found[1..]),
        (dropped + 1..=3000).map(|index| format!("{index}.0")).collect::<Vec<_>>()
    );

    (1..=2).for_each(|hours| node.audit.flush_and_prune(clock::now() + hours * 3_700_000));
    assert_eq!(node.size("changes"), 0);
    assert_eq!(lines(&[&node]).await[0]["id"], "gap.1-3000");
}

#[tokio::test]
async fn a_damaged_line_and_a_deleted_file_are_gaps() {
    let node = Node::with(AuditSettings { max_size: 1 << 20, ..SETTINGS });
    node.push(0, 300);
    node.write();
    let files = node.files("changes");
    let text = fs::read_to_string(&files[0]).unwrap();
    fs::write(&files[0], text.replace(r#""id":"2.0""#, r#"\id":"2.0""#)).unwrap();
    fs::remove_file(&files[2]).unwrap();
    let mut node = node;
    node.restart();
    let found = lines(&[&node]).await;
    assert_eq!(ids_of(&found[..3]), ["1.0", "gap.2-2", "3.0"]);
    let covered = |line: &Value| {
        let last = line["data"]["log_id"].as_u64().unwrap();
        line["data"]["first_log_id"].as_u64().unwrap_or(last)..=last
    };
    assert!(found.iter().flat_map(covered).eq(1..=300) && found.len() < 250, "{:?}", ids_of(&found));
}

#[tokio::test]
async fn a_large_file_is_read_from_any_entry_on() {
    let node = Node::new();
    node.apply(0, 4000, (1..=2000).map(|half| pushed(half * 2, &["a", "b"])).collect());
    assert_eq!(lines(&[&node]).await.len(), 4000);
    let (trails, filter) = (trails(&[Some(&node)]), Filter::default());
    for after in [1, 2, 1999, 2000, 3001, 3998] {
        let ChangePage::Lines { lines, .. } =
            trails.changes(&[NodeId(0)], CLUSTER, after, &filter).await.page
        else {
            panic!("no lines after {after}");
        };
        assert_eq!(AuditRecord::parse(lines[0].as_bytes()).unwrap().id, format!("{}.0", after / 2 * 2 + 2));
    }
}

#[tokio::test]
async fn the_trail_of_a_replaced_cluster_comes_first_and_a_gap_marks_the_change() {
    let (node, old) = (Node::new(), ClusterId(3));
    node.audit.applied(Batch { cluster: old, after: 0, through: 5, records: vec![pushed(5, &["a"])] });
    node.push(1000, 1001);
    let roster =
        QueryScope { members: vec![(NodeId(0), "n1".into())], replaced: vec![(old, 5)], cluster: CLUSTER };
    let trails = AuditClient { scope: Arc::new(move || Ok(roster.clone())), ..trails(&[Some(&node)]) };
    let found = round(&mut Query::new(trails, Filter::default())).await;
    assert_eq!(ids_of(&found), ["5.0", "gap.1-1000", "1001.0"]);
    assert!(reason(&found[1]).contains("recovery") && found[0]["source"] != found[2]["source"]);
}
