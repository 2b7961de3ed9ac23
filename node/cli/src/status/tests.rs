//! The status texts of clusters in all states.

mod findings;

use trow_api_admin::types::status::{
    BlobSummary, ClusterStatus, DiskStatus, Lag, MemberCondition, MemberRole, MemberStatus, MissingReplicas,
    PartitionSummary, PendingFeatureLevel, StatefulSetInfo,
};

use super::report;

fn member(name: &str) -> MemberStatus {
    MemberStatus {
        id: "00000000000000a1".into(),
        name: name.into(),
        zone: String::new(),
        role: MemberRole::Voter,
        state: MemberCondition::Up,
        client: Some("127.0.0.1:5000".into()),
        peer: Some("127.0.0.1:5001".into()),
        applied: Some(90),
        max_level: 1,
        version: None,
        last_seen_ms: Some(0),
        silent_ms: None,
        repair_in_ms: None,
        missing: Some(MissingReplicas { blobs: 0, bytes: 0, done_in_ms: None }),
        disk: Some(DiskStatus { total: 100 << 30, free: 50 << 30, blobs: 1 << 30, ..Default::default() }),
        uploads: None,
        scrub: None,
        not_ready: None,
        lag: None,
        problems: Vec::new(),
    }
}

fn down(name: &str, silent: u64, repair: Option<u64>) -> MemberStatus {
    let gone = MemberStatus {
        state: MemberCondition::Down,
        applied: None,
        disk: None,
        missing: None,
        ..member(name)
    };
    MemberStatus { last_seen_ms: Some(silent), repair_in_ms: repair, ..gone }
}

fn status(members: Vec<MemberStatus>) -> ClusterStatus {
    ClusterStatus {
        cluster_id: Some("00000000000000c1".into()),
        quorum: true,
        stale: false,
        leader: Some("n1".into()),
        term: 3,
        level: 1,
        rf: 3,
        applied: 90,
        state_hash: "0".into(),
        state_hash_at: 80,
        members,
        partitions: PartitionSummary { total: 1024, ready: 1024, moving: 0 },
        blobs: BlobSummary {
            durable: 9,
            bytes: 1,
            under_replicated: 0,
            counted: true,
            away: 0,
            lost: 0,
            cached: 0,
        },
        policy_revision: None,
        level_rise: None,
        stateful_set: None,
        restoring: false,
        last_backup_at: None,
        asked_at: None,
        verdict: None,
        warnings: None,
    }
}

#[test]
fn what_the_feature_level_waits_for_is_shown_with_what_to_do() {
    let mut upgrading = status(["n1", "n2", "n3"].map(member).to_vec());
    let level = |status: &ClusterStatus| {
        let report = report(status);
        let lines = report.lines().filter_map(|line| line.strip_prefix("level       "));
        lines.map(str::to_owned).collect::<Vec<_>>()
    };
    assert_eq!(level(&upgrading), [""; 0]);
    upgrading.members.iter_mut().for_each(|member| member.max_level = 2);
    upgrading.level_rise = Some(PendingFeatureLevel { level: 2, in_ms: 86_340_000 });
    let rises = "the feature level rises to 2 in 23 h 59 min, and rollback is possible until then; `trow cluster \
        upgrade --finish` raises it now";
    assert_eq!(level(&upgrading), [rises]);
    upgrading.members[0].max_level = 3;
    let waits = "the feature level stays at 2 until a version that supports 3 runs on n2, n3";
    assert_eq!(level(&upgrading), [rises, waits]);
    upgrading.level_rise = None;
    assert_eq!(
        level(&upgrading),
        ["the feature level stays at 1 until a version that supports 3 runs on n2, n3"]
    );
}

#[test]
fn the_policy_in_force_is_named() {
    let alone = status(vec![member("n1")]);
    assert!(report(&alone).ends_with("\npolicy      no policy is set: every image is allowed"));
    let set = ClusterStatus { policy_revision: Some(12), ..alone };
    assert!(report(&set).ends_with("\npolicy      revision 12"));
}

/// The verdict, without the headline above and the tables below it.
fn verdict(status: &ClusterStatus) -> String {
    report(status).split("\n\n").next().unwrap().split_once('\n').unwrap().1.to_owned()
}

#[test]
fn the_first_line_says_the_worst_and_what_to_do_about_it() {
    let says =
        |status: &ClusterStatus, headline: &str| assert_eq!(report(status).lines().next(), Some(headline));
    says(&status(vec![member("n1")]), "Each image is on only one disk: add 2 nodes.");
    says(&status(["n1", "n2"].map(member).to_vec()), "Each image is on only 2 disks: add 1 node.");
    let mut status = status(["n1", "n2", "n3"].map(member).to_vec());
    says(&status, "The cluster is healthy: 3 nodes are up, and every image has 3 replicas.");
    status.members.push(MemberStatus { state: MemberCondition::Joining, ..member("n4") });
    says(&status, "n4 is joining. No action is needed.");
    status.members[3].state = MemberCondition::Draining;
    status.partitions.moving = 7;
    says(&status, "n4 is draining: keep it running until it has left.");
    status.members.pop();
    status.members[2].missing = Some(MissingReplicas { blobs: 4, bytes: 9, done_in_ms: None });
    says(&status, "n3 is rebuilding its replicas. No action is needed.");
    status.members[1].disk = Some(DiskStatus { total: 400 << 30, free: 31 << 30, ..Default::default() });
    says(&status, "n2 has 31.0 GiB of disk space left.");
    status.members[2] = down("n3", 5000, None);
    says(&status, "n3 is unreachable: restart it.");
    status.blobs.lost = 4;
    says(&status, "4 blobs are lost: see `trow lost list`.");
    (status.members[1], status.quorum) = (down("n2", 5000, None), false);
    says(&status, "No quorum, pushes are rejected: n2 and n3 are unreachable.");
    status.cluster_id = None;
    says(&status, "This node has not joined a cluster yet: it is waiting for other nodes.");
}

#[test]
fn rebalancing_does_not_hide_that_there_are_too_few_nodes() {
    for (names, headline) in [
        (&["n1", "n2"][..], "Each image is on only 2 disks: add 1 node."),
        (&["n1", "n2", "n3"], "Replicas are being rebalanced. No action is needed."),
    ] {
        let mut status = status(names.iter().copied().map(member).collect());
        status.partitions.moving = 7;
        assert_eq!(report(&status).lines().next(), Some(headline));
    }
}

#[test]
fn a_healthy_cluster_takes_one_line() {
    let healthy = status(["n1", "n2", "n3"].map(member).to_vec());
    let text = report(&ClusterStatus { state_hash_at: 0, ..healthy });
    assert!(
        text.starts_with("The cluster is healthy: 3 nodes are up, and every image has 3 replicas.\n\nNAME"),
        "{text}"
    );
    assert!(text.matches("leader,voter").count() == 1 && !text.contains(", state "), "{text}");
}

#[test]
fn fewer_nodes_than_copies_are_not_called_healthy() {
    assert_eq!(
        verdict(&status(vec![member("n1")])),
        "too few nodes: each blob is on 1 node, but replication.factor is 3\n  to do: start 2 more with a copy of \
         the cluster directory and `--join HOST:PORT`, see docs/operations/add-and-remove-nodes.md; until then, a \
         disk failure loses data"
    );
    let two = verdict(&status(["n1", "n2"].map(member).to_vec()));
    assert!(two.starts_with("too few nodes: each blob is on 2 nodes, "), "{two}");
    assert!(two.contains("start 1 more with") && two.contains("pushes fail while"), "{two}");
    let mut third = status(["n1", "n2", "n3"].map(member).to_vec());
    third.members[2].state = MemberCondition::Joining;
    let third = verdict(&third);
    assert!(third.starts_with("changing: n3 is joining; each blob is on 2 nodes"), "{third}");
    let one_down = verdict(&status(vec![member("n1"), down("n2", 20_300, None)]));
    assert!(!one_down.contains("each blob is on"), "{one_down}");
    assert!(one_down.contains("the remaining node is not enough for 3 replicas"), "{one_down}");
}

#[test]
fn a_silent_node_is_named_with_the_time_that_is_left() {
    let members = vec![member("n1"), member("n2"), down("n3", 40_300, Some(559_700)), member("n4")];
    let mut degraded = status(members);
    degraded.blobs.under_replicated = 14;
    assert_eq!(
        verdict(&degraded),
        "DEGRADED: n3 has been unreachable for 40 s; 14 blobs are below 3 replicas\n  to do: restart n3; otherwise \
         its replicas are rebuilt on other nodes in 9 min 19 s\n  to do: if n3 is permanently lost: `trow cluster \
         remove n3`"
    );
    // A node that was only slow for a moment still has all its copies.
    degraded.members[2] = down("n3", 3_000, Some(597_000));
    assert!(verdict(&degraded).contains("n3 has been unreachable for 3 s"), "{}", verdict(&degraded));
    assert_eq!(verdict(&degraded).matches("to do:").count(), 1, "{}", verdict(&degraded));
    degraded.members[2].last_seen_ms = None;
    assert!(!verdict(&degraded).contains("remove"), "{}", verdict(&degraded));
    degraded.members[2].silent_ms = Some(31_000);
    assert!(verdict(&degraded).contains("trow cluster remove n3"), "{}", verdict(&degraded));
    degraded.members[2].repair_in_ms = Some(0);
    assert!(verdict(&degraded).contains("restart n3; its replicas are being rebuilt on other nodes"));
    degraded.members.pop();
    assert!(
        verdict(&degraded).contains("the 2 remaining nodes are not enough for 3 replicas"),
        "{}",
        verdict(&degraded)
    );
}

#[test]
fn what_is_not_counted_yet_is_called_unknown() {
    let mut counting = status(["n1", "n2", "n3"].map(member).to_vec());
    (counting.members[1].missing, counting.blobs.counted) = (None, false);
    assert!(
        verdict(&counting).starts_with("counting: n2 is still checking local files"),
        "{}",
        verdict(&counting)
    );
    assert!(
        verdict(&counting).contains("to do: nothing: replication is automatic"),
        "{}",
        verdict(&counting)
    );
    assert!(report(&counting).contains(", under-replicated count pending, "), "{}", report(&counting));
}

#[test]
fn what_a_member_lacks_is_shown_with_the_time_that_it_takes() {
    let mut repairing = status(["n1", "n2", "n3"].map(member).to_vec());
    repairing.blobs.under_replicated = 120;
    let missing = MissingReplicas { blobs: 120, bytes: 3 << 30, done_in_ms: Some(130_000) };
    repairing.members[2].missing = Some(missing);
    let shown = report(&repairing);
    assert!(shown.contains("  120 (3.0 GiB), about 2 min 10 s  "), "{shown}");
    assert!(shown.contains("  MISSING  "), "{shown}");
}

#[test]
fn without_a_quorum_it_names_the_nodes_to_start_and_what_still_works() {
    let mut alone = status(vec![down("n1", 5000, None), down("n2", 61_000, None), member("n3")]);
    (alone.quorum, alone.stale, alone.leader) = (false, true, None);
    let text = verdict(&alone);
    assert!(
        text.starts_with("NO QUORUM: 1 of 3 voters are reachable from this node; n1 has been unreachable"),
        "{text}"
    );
    assert!(text.contains("to do: start n1 and n2, or fix the network"), "{text}");
    assert!(text.contains("writes are rejected"), "{text}");
    assert!(!text.contains("remove"), "nobody may be removed without a quorum: {text}");
}

#[test]
fn the_worst_comes_first_and_everything_is_named() {
    let mut bad = status(["n1", "n2", "n3"].map(member).to_vec());
    bad.blobs.away = 1;
    assert!(verdict(&bad).starts_with("repairing: 1 blob is waiting to be rebalanced\n  to do: nothing"));
    bad.members[1].disk =
        Some(DiskStatus { total: 100 << 30, free: 3 << 30, blobs: 90 << 30, ..Default::default() });
    assert!(verdict(&bad).starts_with("DEGRADED: 1 blob is"), "{}", verdict(&bad));
    assert!(verdict(&bad).contains("n2 has 3.0 GiB of disk space left"), "{}", verdict(&bad));
    bad.blobs.lost = 2;
    assert!(
        verdict(&bad).starts_with("DATA LOST: 2 blobs are missing from all nodes; "),
        "{}",
        verdict(&bad)
    );
    let else_nothing = "upload nothing while the manifest exists)\n  to do: nothing else: replication";
    assert!(verdict(&bad).contains(else_nothing), "{}", verdict(&bad));
    bad.members[2].state = MemberCondition::Joining;
    assert!(verdict(&bad).contains("n3 is joining"), "{}", verdict(&bad));
    bad.cluster_id = None;
    assert!(verdict(&bad).starts_with("NO CLUSTER: "), "{}", verdict(&bad));
}

#[test]
fn in_kubernetes_the_advice_is_what_one_types_there() {
    let pods = |count: u32| (0..count).map(|at| member(&format!("trow-{at}"))).collect::<Vec<_>>();
    let set = |replicas| {
        Some(StatefulSetInfo { namespace: "images".into(), name: "trow".into(), replicas: Some(replicas) })
    };
    let mut one = ClusterStatus { stateful_set: set(1), ..status(pods(1)) };
    assert_eq!(
        verdict(&one),
        "too few nodes: each blob is on 1 node, but replication.factor is 3\n  to do: run `kubectl -n images scale \
         statefulset/trow --replicas=3`, and update `replicas` in the chart's values; until then, a disk failure \
         loses data"
    );
    one.stateful_set = set(3);
    assert!(verdict(&one).contains("check why the other Pods have not joined: `kubectl -n images get pods`"));

    let mut lost = ClusterStatus { stateful_set: set(3), ..status(pods(3)) };
    lost.members[2] = down("trow-2", 40_000, Some(60_000));
    let text = verdict(&lost);
    assert!(
        text.contains(
            "check why trow-2 is not running: `kubectl -n images describe pod trow-2`, or add a node"
        ),
        "{text}"
    );
    assert!(text.contains("`kubectl -n images delete pvc data-trow-2 --wait=false && "), "{text}");
    lost.members[1] = down("trow-1", 40_000, None);
    lost.quorum = false;
    let text = verdict(&lost);
    assert!(
        text.contains(
            "check why trow-1 and trow-2 are not running: `kubectl -n images describe pod trow-1 trow-2`"
        ),
        "{text}"
    );
    lost.stateful_set = set(1);
    let text = verdict(&lost);
    assert!(text.contains("`kubectl -n images scale statefulset/trow --replicas=3`"), "{text}");
    lost.members[0].disk = Some(DiskStatus { total: 100, free: 1, blobs: 90, ..Default::default() });
    lost.cluster_id = None;
    for status in [&one, &lost] {
        for wrong in ["--join", "cluster remove", "start trow", "start the"] {
            assert!(!verdict(status).contains(wrong), "{wrong}: {}", verdict(status));
        }
    }
}

#[test]
fn a_voter_that_is_stalled_or_not_ready_or_reports_a_problem_degrades_the_cluster() {
    let with = |n3| verdict(&status(vec![member("n1"), member("n2"), n3]));
    let stalled = with(MemberStatus { applied: Some(88), lag: Some(Lag::Stalled), ..member("n3") });
    assert!(stalled.starts_with("DEGRADED: n3 is not applying log entries, and is 2 behind"), "{stalled}");
    let unready = with(MemberStatus { not_ready: Some("stopping".into()), ..member("n3") });
    assert!(unready.starts_with("DEGRADED: n3 is not ready: stopping"), "{unready}");
    let problem = trow_api_admin::types::node::NodeProblem {
        kind: "k".into(),
        text: "is on fire".into(),
        remedy: "run".into(),
    };
    assert_eq!(
        with(MemberStatus { problems: vec![problem], ..member("n3") }),
        "DEGRADED: n3 is on fire\n  to do: run"
    );
}

#[test]
fn a_node_that_stopped_during_its_drain_must_keep_its_disk() {
    let draining = MemberStatus { state: MemberCondition::Draining, ..down("n3", 1000, None) };
    let text = verdict(&status(vec![member("n1"), member("n2"), draining]));
    assert!(text.starts_with("DEGRADED") && text.contains("keep the disk of n3"), "{text}");
    assert!(text.contains("start n3") && !text.contains("running") && !text.contains("remove"), "{text}");
}

#[test]
fn advice_to_give_up_a_node_warns_if_it_may_have_the_last_replica() {
    let three = status(vec![member("n1"), member("n2"), down("n3", 60_000, None)]);
    assert!(!verdict(&three).contains("last replica"));
    let advice = verdict(&ClusterStatus { rf: 1, ..three });
    assert!(advice.contains("keep the disk of n3, which may have the last replica"), "{advice}");
}

#[test]
fn the_first_line_of_a_healthy_cluster_says_if_nodes_share_a_zone() {
    for (zones, is_shared) in [(["a", "b", "c"], false), (["a", "b", "a"], true)] {
        let members = ["n1", "n2", "n3"].into_iter().zip(zones);
        let members = members.map(|(name, zone)| MemberStatus { zone: zone.into(), ..member(name) });
        let report = report(&status(members.collect()));
        assert_eq!(report.lines().next().unwrap().contains("share a host or zone"), is_shared, "{report}");
    }
}
