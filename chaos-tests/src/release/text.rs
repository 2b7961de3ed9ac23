//! The report in text form.

use std::fmt;

use super::Progress;

/// The maximum number of missing items to list.
const NAMED: usize = 25;

impl Progress {
    /// Summarizes the progress in one line.
    pub(super) fn summary(&self) -> String {
        let [classes, pairs, _] = self.missing();
        let faults: u64 = self.faults.values().map(|count| count.effective).sum();
        format!(
            "{faults} faults, {} classes and {} pairs below their count, {} violations",
            classes.len(),
            pairs.len(),
            self.violations.len()
        )
    }
}

impl fmt::Display for Progress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let verdict = match (self.violations.is_empty(), self.is_complete()) {
            (true, true) => "PASSED",
            (true, false) => "NOT COMPLETE",
            (false, true) => "FAILED",
            (false, false) => "FAILED, and not complete",
        };
        writeln!(f, "{verdict}: {}", self.summary())?;
        writeln!(f, "seed {}, {} rounds, {:.1} minutes", self.seed, self.rounds, self.seconds / 60.0)?;

        self.programs.iter().try_for_each(|(round, program)| writeln!(f, "from round {round}: {program}"))?;

        let classes = self.goal.classes();
        writeln!(f, "\nFaults that took effect")?;
        writeln!(f, "   {:17} times  required  on leader  writes meanwhile  last evidence", "")?;
        for (number, class) in (1..).zip(&classes) {
            let count = self.faults.get(class).cloned().unwrap_or_default();
            let (times, leader, writes) = (count.effective, count.on_leader, count.acknowledged);
            let (required, evidence) = (class.required(self.goal.each), count.evidence);
            writeln!(f, "{number:2} {class:17} {times:5} {required:9} {leader:10} {writes:17}  {evidence}")?;
        }

        let least = self.goal.pairs;
        write!(f, "\nPairs in force together, each at least {least} times (-: incompatible)\n{:20}", "")?;
        (1..classes.len()).try_for_each(|number| write!(f, "{number:3}"))?;
        for (row, class) in classes.iter().enumerate().skip(1) {
            write!(f, "\n{:2} {class:17}", row + 1)?;
            for other in &classes[..row] {
                if class.pairs_with(*other) {
                    write!(f, "{:3}", self.together(*class, *other))?;
                } else {
                    write!(f, "  -")?;
                }
            }
        }

        writeln!(f, "\n\n{:14}      ok  refused  unknown", "Operations")?;
        for (name, outcomes) in &self.operations.0 {
            writeln!(f, "{name:14} {:7} {:8} {:8}", outcomes.ok, outcomes.refused, outcomes.unknown)?;
        }

        let missing = self.missing().concat();
        if !missing.is_empty() {
            let more = if missing.len() > NAMED { ", …" } else { "" };
            writeln!(f, "\nToo few of: {}{more}", missing[..missing.len().min(NAMED)].join(", "))?;
        }
        write!(f, "\nViolations: {}", self.violations.len())?;
        for failure in &self.violations {
            let what = failure.what.lines().next().unwrap_or_default();
            write!(f, "\nround {}, {}: {what}", failure.round, failure.rule)?;
        }
        Ok(())
    }
}
