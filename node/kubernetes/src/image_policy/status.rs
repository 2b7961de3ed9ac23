//! Builds the `status` of an `ImagePolicy`.

use serde_json::{Value, json};

/// The maximum number of errors or warnings listed.
const LISTED_MAX: usize = 10;

/// The outcome of reconciling an object.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Outcome {
    /// The object is the cluster's policy.
    Accepted {
        /// The policy's revision.
        revision: u64,
        warnings: Vec<String>,
    },
    /// The policy is invalid for this cluster.
    Rejected {
        why: Vec<String>,
        /// The revision that remains in effect.
        current: Option<u64>,
    },
}

/// Builds the status. `before` is the existing one, from which unchanged conditions keep their transition time.
pub(super) fn status(
    outcome: &Outcome,
    enforced: Result<(), String>,
    generation: i64,
    before: &Value,
    now: &str,
) -> Value {
    let condition = |name: &str, holds: bool, reason: &str, message: String| {
        let status = if holds { "True" } else { "False" };
        let known = before["conditions"].as_array().into_iter().flatten();
        let same = known.into_iter().find(|known| known["type"] == name && known["status"] == status);
        let since = same.and_then(|same| same["lastTransitionTime"].as_str()).unwrap_or(now);
        json!({
            "type": name,
            "status": status,
            "observedGeneration": generation,
            "lastTransitionTime": since,
            "reason": reason,
            "message": message,
        })
    };
    let (revision, accepted, in_force) = match outcome {
        Outcome::Accepted { revision, warnings } => (
            Some(*revision),
            condition("Accepted", true, "Valid", listed(warnings)),
            match enforced {
                Ok(()) => condition("InForce", true, "Agreed", format!("applied as revision {revision}")),
                Err(why) => condition("InForce", false, "WebhookMissing", why),
            },
        ),
        Outcome::Rejected { why, current: stays } => {
            let instead = match stays {
                Some(revision) => format!("revision {revision} remains in effect"),
                None => "no policy is set: every image is allowed".to_owned(),
            };
            let accepted = condition("Accepted", false, "Invalid", listed(why));
            (None, accepted, condition("InForce", false, "NotAccepted", instead))
        }
    };
    json!({ "observedGeneration": generation, "revision": revision, "conditions": [accepted, in_force] })
}

/// Returns whether the existing status differs from the new one. Missing fields count as null.
pub(super) fn differs(before: &Value, status: &Value) -> bool {
    ["observedGeneration", "revision", "conditions"].iter().any(|field| before[field] != status[field])
}

fn listed(all: &[String]) -> String {
    let mut named = all.iter().take(LISTED_MAX).cloned().collect::<Vec<_>>().join("; ");
    if all.len() > LISTED_MAX {
        named.push_str(&format!("; and {} more", all.len() - LISTED_MAX));
    }
    named
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of<'s>(status: &'s Value, name: &str) -> &'s Value {
        status["conditions"].as_array().unwrap().iter().find(|one| one["type"] == name).unwrap()
    }

    #[test]
    fn a_condition_keeps_its_time_until_it_changes() {
        let good = Outcome::Accepted { revision: 7, warnings: vec!["odd".to_owned()] };
        let first = status(&good, Ok(()), 1, &Value::Null, "10:00");
        assert_eq!((&first["revision"], &of(&first, "Accepted")["message"]), (&json!(7), &json!("odd")));
        assert!(differs(&Value::Null, &first));
        let again = status(&good, Ok(()), 1, &first, "11:00");
        assert!(!differs(&first, &again), "{again}");

        let bad = Outcome::Rejected { why: vec!["spec.mode: wrong".to_owned(); 12], current: Some(7) };
        let second = status(&bad, Ok(()), 2, &first, "12:00");
        assert_eq!(second["revision"], Value::Null, "so that it is taken away");
        let accepted = of(&second, "Accepted");
        assert_eq!((&accepted["status"], &accepted["observedGeneration"]), (&json!("False"), &json!(2)));
        assert_eq!(accepted["lastTransitionTime"], "12:00");
        assert!(accepted["message"].as_str().unwrap().ends_with("; and 2 more"), "{accepted}");
        assert_eq!(of(&second, "InForce")["message"], "revision 7 remains in effect");

        let mut stored = second.clone();
        stored.as_object_mut().unwrap().remove("revision");
        assert!(!differs(&stored, &status(&bad, Ok(()), 2, &stored, "13:00")), "as the API gives it back");
        assert!(differs(&json!({ "conditions": "nonsense" }), &second));
    }
}
