//! Tracks a node whose log was corrupted: it may exit once it finds out, and the operator then repairs or replaces it.

use std::process::ExitStatus;

use anyhow::{Result, ensure};

pub(super) const REPAIR_FLAG: &str = "--repair-log";
/// Log messages of a node that found corruption and could start anyway.
const WARNINGS: [&str; 2] = ["corrected a flipped bit", "the end of the log is unreadable"];

/// How the node must react.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::release) enum Reaction {
    Starts,
    Exits,
    /// The bits may be in unused space, or be overwritten before they are read.
    Either,
}

/// What the operator does with a node that has rejected its log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::release) enum Remedy {
    /// Starts it once with [`REPAIR_FLAG`], if the error message offers that.
    Repair,
    Replace,
}

#[derive(Debug)]
pub(in crate::release) struct CorruptLog {
    expected: Reaction,
    remedy: Remedy,
    /// The length of the node's output when the bits were flipped.
    output_len: usize,
    has_exited: bool,
    is_remedy_due: bool,
}

impl CorruptLog {
    pub(in crate::release) fn new(expected: Reaction, remedy: Remedy, output_len: usize) -> Self {
        CorruptLog { expected, remedy, output_len, has_exited: false, is_remedy_due: false }
    }

    /// Records an exit, and returns whether it was the documented one: code 1, and a message that names the log.
    pub(super) fn explains_exit(&mut self, status: Option<ExitStatus>, last_line: &str) -> bool {
        let names_log = last_line.split(|c: char| !c.is_alphabetic()).any(|word| word == "log");
        if status.and_then(|status| status.code()) != Some(1) || !names_log {
            return false;
        }
        if !last_line.contains(REPAIR_FLAG) {
            self.remedy = Remedy::Replace;
        }
        (self.has_exited, self.is_remedy_due) = (true, true);
        true
    }

    pub(super) fn take_due_remedy(&mut self) -> Option<Remedy> {
        std::mem::take(&mut self.is_remedy_due).then_some(self.remedy)
    }

    /// Describes how the node reacted, given all its `output` once the cluster has settled.
    ///
    /// # Errors
    /// It did not react as it must.
    pub(in crate::release) fn outcome(&self, output: &str) -> Result<String> {
        if self.has_exited {
            ensure!(self.expected != Reaction::Starts, "the node exited instead of catching up");
            let remedy = if self.remedy == Remedy::Repair { "repaired" } else { "replaced" };
            return Ok(format!("the node exited naming its log, and was {remedy}"));
        }
        ensure!(self.expected != Reaction::Exits, "the node started with a corrupt entry");
        let output = output.get(self.output_len..).unwrap_or_default();
        Ok(match WARNINGS.iter().find(|warning| output.contains(**warning)) {
            Some(warning) => format!("the node logged {warning:?} and caught up"),
            None => "the node restarted and caught up".to_owned(),
        })
    }
}
