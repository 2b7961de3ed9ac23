//! The result of a metadata check, and its description for operators.

use trow_api_admin::types::scrub::{StateReport, Verdict};

use super::compare::Finding;
use super::judge::Judgement;

/// Returns the report that follows this one, given the result of a new comparison.
pub(super) fn after(previous: StateReport, found: &Finding, was_fetched: bool) -> StateReport {
    let (verdict, why) = match found.judgement {
        Judgement::Agrees => (Verdict::Sound, String::new()),
        Judgement::Differs { index, .. } => {
            let verdict = if was_fetched { Verdict::DiffersAgain } else { Verdict::Differs };
            (verdict, format!("state hash mismatch at log index {index}"))
        }
        // Only a majority can reverse a majority's decision.
        _ if previous.refuses_clients() => return previous,
        Judgement::Split => {
            (Verdict::NoMajority, "the metadata of other voters is corrupt or differs".to_owned())
        }
        Judgement::TooFew => {
            (Verdict::NotCompared, "too few voters are reachable and support scrubbing".to_owned())
        }
    };
    StateReport { verdict, damaged: found.damage.is_some(), why: found.damage.clone().unwrap_or(why) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_majority_lets_a_node_answer_again() {
        let found = |judgement| Finding { judgement, damage: None, installs: 0 };
        let differs = found(Judgement::Differs { index: 7, majority: Vec::new() });
        let refusing = after(StateReport::default(), &differs, true);
        for (judgement, refuses) in
            [(Judgement::TooFew, true), (Judgement::Split, true), (Judgement::Agrees, false)]
        {
            assert_eq!(after(refusing.clone(), &found(judgement), true).refuses_clients(), refuses);
        }
    }
}
