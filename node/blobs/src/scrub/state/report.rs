//! The result of a metadata check, and its description for operators.

use trow_api_admin::types::scrub::{MetadataCondition, StateReport};

use super::compare::ComparisonResult;
use super::decide::Decision;

/// Returns the report that follows this one, given the result of a new comparison.
pub(super) fn after(previous: StateReport, found: &ComparisonResult, was_fetched: bool) -> StateReport {
    let (verdict, why) = match found.decision {
        Decision::Agrees => (MetadataCondition::Sound, String::new()),
        Decision::Differs { index, .. } => {
            let verdict =
                if was_fetched { MetadataCondition::DiffersAgain } else { MetadataCondition::Differs };
            (verdict, format!("state hash mismatch at log index {index}"))
        }
        // Only a majority can reverse a majority's decision.
        _ if previous.rejects_clients() => return previous,
        Decision::Split => {
            (MetadataCondition::NoMajority, "the metadata of other voters is corrupt or differs".to_owned())
        }
        Decision::TooFew => {
            (MetadataCondition::NotCompared, "too few voters are reachable and support scrubbing".to_owned())
        }
    };
    StateReport { verdict, damaged: found.corruption.is_some(), why: found.corruption.clone().unwrap_or(why) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_majority_lets_a_node_answer_again() {
        let found = |judgement| ComparisonResult { decision: judgement, corruption: None, installs: 0 };
        let differs = found(Decision::Differs { index: 7, majority: Vec::new() });
        let refusing = after(StateReport::default(), &differs, true);
        for (judgement, refuses) in
            [(Decision::TooFew, true), (Decision::Split, true), (Decision::Agrees, false)]
        {
            assert_eq!(after(refusing.clone(), &found(judgement), true).rejects_clients(), refuses);
        }
    }
}
