//! Faults of the links between nodes. Clients can always reach every node.
//!
//! A link carries one node's calls to another. If one direction is cut, calls in the other still succeed.

use std::time::Duration;

use anyhow::{Result, ensure};
use rand::RngExt;
use rand::seq::SliceRandom;

use super::{EFFECT, Hold, PlannedFault, Struck};
use crate::release::Class;
use crate::release::testbed::Testbed;
use crate::wait::until_ok;

impl PlannedFault<'_> {
    pub(super) async fn hinder(&mut self, class: Class) -> Result<Struck> {
        let awake = self.testbed.awake();
        // Another fault may have hit the node by now, and a link to a dead node carries no traffic.
        let is_sound = |node: &usize| self.testbed.members.contains_key(node) && !self.doomed.contains(node);
        let mut nodes: Vec<usize> = (0..self.testbed.machines.len()).collect();
        nodes.shuffle(self.rng);
        nodes.sort_by_key(|node| (!awake.contains(node), !is_sound(node), *node != self.node));
        self.node = nodes.remove(0);
        let node = self.node;
        // Half of the partitions are partial, so some nodes reach both sides. With too few nodes left, cut all links.
        if class != Class::SlowLink && awake.len() > 3 && self.rng.random() {
            nodes.truncate(self.rng.random_range(2..awake.len() - 1));
        }
        let (from, to) = (nodes.iter().map(|other| (node, *other)), nodes.iter().map(|other| (*other, node)));
        let links: Vec<(usize, usize)> = match class {
            Class::CutOneWay if self.rng.random() => from.collect(),
            Class::CutOneWay => to.collect(),
            _ => from.chain(to).collect(),
        };
        let delay = Duration::from_millis(self.rng.random_range(20..200));
        let all = &self.testbed.links;
        let hindered = || links.iter().map(|link| all[link].stalls()).sum::<u64>();
        let before = hindered();
        for link in &links {
            if class == Class::SlowLink { all[link].delay(delay) } else { all[link].hold_at(0) }
        }
        let waiting = until_ok("bytes wait on the links", EFFECT, async || {
            ensure!(hindered() > before, "none came to {links:?}");
            Ok(hindered() - before)
        });
        let how = if class == Class::SlowLink { format!("for {delay:?}") } else { "for good".to_owned() };
        let waiting = waiting.await.inspect_err(|_| {
            mend(self.testbed, &links);
            speed_up(self.testbed, &links);
        })?;
        let evidence = format!("{waiting} pieces wait {how} on {} links", links.len());
        Ok((if class == Class::SlowLink { Hold::Slow(links) } else { Hold::Cut(links) }, Some(evidence)))
    }
}

/// Restores the links, which delivers the stalled bytes.
pub(super) fn mend(testbed: &Testbed, links: &[(usize, usize)]) {
    links.iter().for_each(|link| testbed.links[link].release());
}

pub(super) fn speed_up(testbed: &Testbed, links: &[(usize, usize)]) {
    links.iter().for_each(|link| testbed.links[link].delay(Duration::ZERO));
}
