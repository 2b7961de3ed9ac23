//! A node that is partly broken does no more harm than one that is down.
//!
//! Clients use three or five nodes through a load balancer, while one thing breaks on the leader or on a follower. No request
//! fails once a stopped node has been noticed, so after [`GRACE`] none may fail with any other fault either.

mod fault;
mod testbed;
mod workload;

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use chaos_tests::report::scenario;
use chaos_tests::wait::until_ok;
use serde_json::Value;

use fault::Fault;
use testbed::Testbed;
use workload::Workload;

/// How long requests may fail after a fault.
const GRACE: Duration = Duration::from_secs(30);
/// The number of rounds of all requests that must then succeed.
const ROUNDS: usize = 16;
const LIMIT: Duration = Duration::from_secs(400);
const WAIT: Duration = Duration::from_secs(60);

#[derive(Clone, Copy, Debug)]
enum Role {
    Leader,
    Follower,
}

/// Defines two tests for each row: one that breaks the leader, and one that breaks a follower.
macro_rules! table {
    ($($name:ident: $fault:expr,)*) => {
        table!(@role no_request_fails_if_the_leader Role::Leader, $($name: $fault,)*);
        table!(@role no_request_fails_if_a_follower Role::Follower, $($name: $fault,)*);
    };
    (@role $module:ident $role:expr, $($name:ident: $fault:expr,)*) => {
        mod $module {
            use super::*;
            $(
                #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
                async fn $name() {
                    let fault = $fault;
                    if fault.is_supported() {
                        scenario(stringify!($name), LIMIT, run(fault, $role)).await;
                    }
                }
            )*
        }
    };
}

table! {
    is_stopped: Fault::Stopped,
    loses_its_egress: Fault::EgressDropped,
    loses_its_link_to_the_first_peer: Fault::Links { to: &[0], from: &[0] },
    loses_its_link_to_the_second_peer: Fault::Links { to: &[1], from: &[1] },
    loses_both_links: Fault::Links { to: &[0, 1], from: &[0, 1] },
    cannot_connect_to_the_first_peer: Fault::Links { to: &[0], from: &[] },
    cannot_connect_to_the_second_peer: Fault::Links { to: &[1], from: &[] },
    cannot_connect_to_any_peer: Fault::Links { to: &[0, 1], from: &[] },
    cannot_be_reached_by_any_peer: Fault::Links { to: &[], from: &[0, 1] },
    loses_its_links_to_two_of_four_peers: Fault::Links { to: &[2, 3], from: &[2, 3] },
    has_a_wrong_mtu: Fault::LargePacketsDropped(&[0, 1]),
    has_a_wrong_mtu_to_the_second_peer: Fault::LargePacketsDropped(&[1]),
    loses_the_kubernetes_api: Fault::KubernetesApi,
    has_its_kubernetes_token_rejected: Fault::KubernetesToken,
    has_a_full_disk: Fault::FullDisk,
    has_a_slow_disk: Fault::SlowDisk,
    has_a_read_only_disk: Fault::ReadOnlyDisk,
    is_an_hour_ahead: Fault::Clock { hours: 1 },
    is_an_hour_behind: Fault::Clock { hours: -1 },
    loses_its_credentials_file: Fault::NoCredentials,
}

async fn run(fault: Fault, role: Role) -> Result<()> {
    let mut testbed = Testbed::start(fault).await?;
    let workload = Workload::prepare(&mut testbed).await?;
    let leader = testbed.cluster.leader(WAIT).await?;
    // A follower's first peer is the leader.
    let mut peers: Vec<usize> = (0..fault.nodes()).map(|step| (leader + step) % fault.nodes()).collect();
    let node = peers.remove(match role {
        Role::Leader => 0,
        Role::Follower => 1,
    });
    let held = fault.inject(&mut testbed, node, &peers).await?;

    let injected = Instant::now();
    let client = async || {
        let mut failures = Vec::new();
        while injected.elapsed() < GRACE {
            failures.extend(workload.round(&testbed).await);
            tokio::time::sleep(Duration::from_millis(500)).await;
        }
        failures
    };
    // One client may hang on the broken node while the other continues.
    let early = futures::future::join_all([client(), client()]);
    let measured = async {
        tokio::time::sleep(GRACE).await;
        let status = status_names(&testbed, node).await;
        let mut failures = Vec::new();
        for _ in 0..ROUNDS {
            failures.extend(workload.round(&testbed).await);
            if injected.elapsed() > 4 * GRACE {
                failures.push("the rounds are too slow".to_owned());
                break;
            }
        }
        (failures, status)
    };
    let (early, (failures, status)) = tokio::join!(early, measured);
    let (early, serving) = (early.concat().len(), testbed.balancer.eligible().len());
    eprintln!(
        "{role:?}, {fault:?}: {early} requests failed within {GRACE:?} and {} later; {serving} nodes serve",
        failures.len()
    );
    ensure!(failures.is_empty(), "{failures:#?}");
    eprintln!("the status says: {}", status?);
    drop(held);
    testbed.cluster.done();
    Ok(())
}

/// Checks that a finding or a warning begins with the name of `node`, in the status of every node that gets traffic.
/// Returns one of them.
async fn status_names(testbed: &Testbed, node: usize) -> Result<String> {
    let (nodes, mut found) = (&testbed.cluster.nodes, String::new());
    let name = &nodes[node].name;
    let is_about =
        |text: &&str| text.starts_with(&format!("{name} ")) || text.contains(&format!("disk of {name} "));
    for serving in testbed.balancer.eligible() {
        let status = until_ok("there is a status", WAIT, async || {
            testbed.cluster.admin.status(&nodes[serving].client()).await
        })
        .await?;
        let lists = [&status["verdict"]["details"], &status["warnings"]];
        let findings = lists.into_iter().filter_map(Value::as_array).flatten();
        // The nodes of a test always share a host.
        let texts: Vec<&str> =
            findings.filter(|it| it["kind"] != "shared_zone").filter_map(|it| it["text"].as_str()).collect();
        found = texts.iter().copied().filter(is_about).collect::<Vec<_>>().join("; ");
        ensure!(!found.is_empty(), "the status of {} does not name {name}: {texts:#?}", nodes[serving].name);
    }
    Ok(found)
}
