//! Faults of a process or its machine: kills, pauses, power loss and a wrong clock.

use std::os::unix::process::ExitStatusExt;
use std::time::Duration;

use anyhow::{Result, ensure};
use rand::seq::IndexedRandom;

use super::{EFFECT, Hold, PlannedFault, Struck};
use crate::clock;
use crate::wait::until_ok;

impl PlannedFault<'_> {
    pub(super) fn kill(&mut self) -> Result<Struck> {
        ensure!(self.testbed.runs(self.node), "the node does not run");
        self.testbed.kill(self.node);
        let ended = self.testbed.machines[self.node].ended;
        ensure!(ended.and_then(|status| status.signal()) == Some(9), "it ended with {ended:?}");
        Ok((Hold::Dead(vec![self.node]), Some("the process ended by signal 9".to_owned())))
    }

    pub(super) async fn pause(&mut self) -> Result<Struck> {
        ensure!(self.testbed.runs(self.node), "the node does not run");
        let node = self.testbed.node(self.node);
        node.pause();
        let stands = async || {
            ensure!(node.is_stopped(), "some thread goes on");
            Ok(())
        };
        until_ok("it stands still", Duration::from_secs(5), stands).await?;
        Ok((Hold::Paused, Some("every thread is stopped".to_owned())))
    }

    pub(super) fn cut_all_power(&mut self) -> Result<Struck> {
        let running = (0..self.testbed.machines.len()).filter(|node| self.testbed.runs(*node)).collect();
        self.cut_power(running)
    }

    /// Cuts all disks before killing any process, so that nothing is written in between.
    pub(super) fn cut_power(&mut self, nodes: Vec<usize>) -> Result<Struck> {
        let testbed = &mut *self.testbed;
        ensure!(!nodes.is_empty(), "no node runs");
        for node in &nodes {
            let machine = &mut testbed.machines[*node];
            (machine.may_end, machine.is_off) = (true, true);
            machine.disk.cut(&testbed.namespace)?;
        }
        for node in &nodes {
            testbed.kill(*node);
            let made = std::fs::File::create(testbed.node(*node).data_dir.join("witness"));
            let error = made.err().and_then(|error| error.raw_os_error());
            ensure!(
                error == Some(rustix::io::Errno::IO.raw_os_error()),
                "a write to its disk gives {error:?}"
            );
        }
        let evidence = format!("EIO from the disks of the {} that died", nodes.len());
        Ok((Hold::Dead(nodes), Some(evidence)))
    }

    /// Shifts the clock by less than a day, which is how far the nodes' certificates are backdated.
    pub(super) async fn move_clock(&mut self) -> Result<Struck> {
        let hours = *[-11, -1, 1, 11].choose(self.rng).expect("there are some");
        clock::set(&self.testbed.machines[self.node].clock, hours)?;
        // The `Date` header cannot show this, because it never goes backwards.
        until_ok("the node logs another time", EFFECT, async || {
            let off = clock::read(self.testbed.node(self.node))?;
            ensure!(off == hours, "it is off by {off} h");
            Ok(())
        })
        .await?;
        Ok((Hold::Clock, Some(format!("the time in its log is off by {hours:+} h"))))
    }
}
