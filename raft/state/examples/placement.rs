//! How the planner spreads ten million blobs over 3 to 100 equal nodes, and how many copies move when one joins or dies.
//!
//! `cargo run --release -p trow-raft-state --example placement` prints the table in
//! `docs/development/component-benchmarks.md`.

use std::collections::BTreeMap;
use std::error::Error;
use std::io::{Write, stdout};

use sha2::{Digest as _, Sha256};
use trow_raft_state::placement::plan;
use trow_raft_types::{
    Algorithm, Digest, Generation, Member, MemberState, NodeId, Owner, Partition, PartitionId,
};

const BLOBS: u64 = 10_000_000;
const COPIES: u32 = 3;
/// Blobs of 1 MiB at the default `repair.rate`.
const BLOBS_AN_HOUR: f64 = 100.0 * 3600.0;

/// A number of blobs for each node.
type Counts = BTreeMap<NodeId, u64>;

#[derive(Clone)]
struct Cluster<'a> {
    members: Vec<Member>,
    partitions: Vec<Partition>,
    /// How many blobs each partition has.
    blobs: &'a [u64],
}

impl Cluster<'_> {
    fn join(&mut self) {
        let name = format!("n{}", self.members.len() + 1);
        self.members.push(Member {
            id: NodeId::from_public_key(name.as_bytes()),
            name,
            zone: String::new(),
            state: MemberState::Active,
            generation: Generation(0),
            max_level: 1,
            weight: 100,
            client: String::new(),
            peer: String::new(),
        });
    }

    /// Carries out plans until there is nothing to do. Returns what each node had to fetch.
    fn settle(&mut self) -> Result<Counts, &'static str> {
        let live = self.members.iter().map(|member| member.id).collect();
        let mut fetched = Counts::new();
        for _ in 0..10 {
            let changes = plan(&self.members, &self.partitions, COPIES, &live);
            if changes.is_empty() {
                return Ok(fetched);
            }
            for (id, owners) in changes {
                let at = usize::from(id.index());
                for new in owners.iter().filter(|node| !self.partitions[at].owned_by(**node)) {
                    *fetched.entry(*new).or_default() += self.blobs[at];
                }
                self.partitions[at].owners =
                    owners.into_iter().map(|node| Owner { node, added_at: 0, ready: true }).collect();
            }
        }
        Err("ten plans did not settle the cluster")
    }

    fn held_by(&self, member: &Member) -> u64 {
        let owned = self.partitions.iter().zip(self.blobs).filter(|(row, _)| row.owned_by(member.id));
        owned.map(|(_, blobs)| blobs).sum()
    }

    fn row(&self) -> Result<String, &'static str> {
        let (nodes, all) = (self.members.len(), BLOBS * u64::from(COPIES));
        let share = |copies: u64| format!("{:.1} %", 100.0 * copies as f64 / all as f64);
        let of_mean = |copies: Option<u64>| (copies.unwrap_or(0) * nodes as u64) as f64 / all as f64;
        let held = || self.members.iter().map(|member| self.held_by(member));
        let spread = format!("{:.2} to {:.2}", of_mean(held().min()), of_mean(held().max()));

        let mut larger = self.clone();
        larger.join();
        let joins =
            format!("{} ({})", share(larger.settle()?.values().sum()), share(all / (nodes as u64 + 1)));

        let mut smaller = self.clone();
        let lost = self.held_by(&smaller.members.remove(0));
        let fetched = smaller.settle()?;
        let dies = match fetched.values().max() {
            Some(most) => {
                let hours = *most as f64 / BLOBS_AN_HOUR;
                format!("{} ({}) | {hours:.2} h", share(fetched.values().sum()), share(lost))
            }
            None => "none | needs a new node".to_owned(),
        };
        Ok(format!("| {nodes} | {spread} | {joins} | {dies} |"))
    }
}

fn main() -> Result<(), Box<dyn Error>> {
    let mut blobs = vec![0; usize::from(PartitionId::COUNT)];
    for number in 0..BLOBS {
        let digest = Digest::new(Algorithm::Sha256, &Sha256::digest(number.to_be_bytes()))?;
        blobs[usize::from(digest.partition().index())] += 1;
    }
    let partitions = vec![Partition::default(); blobs.len()];
    let mut cluster = Cluster { members: Vec::new(), partitions, blobs: &blobs };
    let mut out = stdout();
    writeln!(
        out,
        "| Nodes | Blobs of a node, by the mean | Copies moved when one joins | when one dies | Repair |"
    )?;
    writeln!(out, "|---|---|---|---|---|")?;
    // One after another, as clusters grow: the planner leaves small imbalances alone, and they could add up.
    for nodes in 1..=100 {
        cluster.join();
        cluster.settle()?;
        if [3, 4, 5, 10, 20, 50, 100].contains(&nodes) {
            writeln!(out, "{}", cluster.row()?)?;
        }
    }
    Ok(())
}
