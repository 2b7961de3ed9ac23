//! The things that can break on one node.

use std::time::Duration;

use anyhow::{Context, Result};
use chaos_tests::strace::Strace;
use chaos_tests::{clock, require};

use super::testbed::Testbed;
use crate::disk_full::fill;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    Stopped,
    /// The node's packets to the upstream registry are dropped.
    EgressDropped,
    /// The packets on the node's connections to these peers, and on those from these peers, are dropped.
    Links {
        to: &'static [usize],
        from: &'static [usize],
    },
    /// The node's links to these peers pass only small packets.
    LargePacketsDropped(&'static [usize]),
    KubernetesApi,
    /// The Kubernetes API responds to the node with 401.
    KubernetesToken,
    FullDisk,
    SlowDisk,
    ReadOnlyDisk,
    Clock {
        hours: i64,
    },
    /// The `auth_file` for upstream registries is deleted. A node cannot start without it.
    NoCredentials,
}

/// A TLS handshake fits into this many bytes.
const MTU: usize = 4000;

impl Fault {
    /// Returns the size of the cluster that the fault needs.
    pub fn nodes(self) -> usize {
        match self {
            Fault::Links { to, from } if to.iter().chain(from).any(|peer| *peer > 1) => 5,
            _ => 3,
        }
    }

    /// Returns whether this machine can inject the fault, and reports `not run` if not.
    pub fn is_supported(self) -> bool {
        match self {
            Fault::FullDisk | Fault::ReadOnlyDisk => require::loop_disks(),
            Fault::SlowDisk => require::tools(&["strace"]),
            Fault::Clock { .. } => clock::is_installed(),
            _ => true,
        }
    }

    /// Breaks `node`. The result must be kept for as long as the fault should last.
    pub async fn inject(self, testbed: &mut Testbed, node: usize, peers: &[usize]) -> Result<Option<Strace>> {
        let (machine, log) = (&testbed.machines[node], testbed.cluster.root().join("strace"));
        let process = &mut testbed.cluster.nodes[node];
        let disk = || {
            machine.disk.as_ref().zip(testbed.namespace.as_ref()).context("the node has no disk of its own")
        };
        match self {
            Fault::Stopped => process.kill(),
            Fault::EgressDropped => machine.egress.hold_at(0),
            Fault::Links { to, from } => {
                to.iter().for_each(|peer| machine.links[&peers[*peer]].hold_at(0));
                from.iter().for_each(|peer| testbed.machines[peers[*peer]].links[&node].hold_at(0));
            }
            Fault::LargePacketsDropped(affected) => {
                for peer in affected.iter().map(|peer| peers[*peer]) {
                    machine.links[&peer].limit_packets(MTU);
                    testbed.machines[peer].links[&node].limit_packets(MTU);
                }
            }
            Fault::KubernetesApi => machine.kubernetes.as_ref().context("the node uses no API")?.hold_at(0),
            Fault::KubernetesToken => {
                testbed.kubernetes.as_ref().context("there is no API")?.revoke_token(&process.name);
            }
            Fault::FullDisk => fill(&process.data_dir.join("filler"), 0)?,
            Fault::SlowDisk => {
                let pid = process.pid().context("the node is not running")?;
                return Ok(Some(Strace::delay(pid, &log, Duration::from_secs(1))?));
            }
            Fault::ReadOnlyDisk => disk().and_then(|(disk, namespace)| disk.turn_read_only(namespace))?,
            Fault::Clock { hours } => clock::set(&machine.clock, hours)?,
            Fault::NoCredentials => std::fs::remove_file(&machine.auth_file)?,
        }
        Ok(None)
    }
}
