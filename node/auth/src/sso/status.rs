//! The result of the last pass of rechecks. The leader stores it, so that every node can report it.

use std::collections::{BTreeMap, HashMap};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use trow_api_oci::auth::sso_user::{RefreshToken, SsoUser, UserState};
use trow_api_oci::records::{self, Record, UnknownFields, Update, UpdateError};
use trow_raft_consensus::blocking;
use trow_raft_state::{StateError, View};
use trow_raft_types::command::SYSTEM;
use trow_raft_types::{RecordClass, RecordKind, RecordName, clock};

use super::pass::OVERDUE;
use super::{Sso, millis};

/// How long a mass suspension is reported, in milliseconds.
const REPORTED_FOR: u64 = 24 * 3600 * 1000;

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct RecheckStatus {
    /// The number of users in each state.
    pub users: BTreeMap<String, u64>,
    /// The number of users for whom the provider gave no result.
    pub failed: u64,
    /// The time since which every pass has had such users, in Unix milliseconds.
    pub failing_since: Option<u64>,
    /// The cause for one of them.
    pub cause: String,
    /// The number of users who were suspended together and still are, or 0 unless there are many.
    pub mass_suspended: u64,
    #[serde(flatten)]
    unknown: UnknownFields,
}

impl Record for RecheckStatus {
    const KIND: RecordKind =
        RecordKind { name: RecordName::SsoStatus, class: RecordClass::ClusterLocal, limit: 1 };
}

impl RecheckStatus {
    pub fn load(view: &View) -> Result<RecheckStatus, StateError> {
        Ok(RecheckStatus::get(view, "")?.unwrap_or_default().value)
    }
}

impl Sso {
    /// Stores the result of a pass that has run for `elapsed`, if it differs from the last one. `failures` has the cause
    /// for each user whose recheck failed.
    pub(super) async fn store_status(
        &self,
        failures: &HashMap<String, String>,
        elapsed: Duration,
    ) -> Result<(), UpdateError> {
        let (view, rules, now) = (self.metadata().local(), self.0.auth.parts().rules.get()?, clock::now());
        let period = millis(self.0.settings.recheck_interval.max(elapsed));
        let count = move || {
            let (mut users, mut suspensions) = (BTreeMap::new(), Vec::new());
            SsoUser::scan(&view, |_, user| {
                let state = user.value.state(&rules, now);
                *users.entry(state.as_str().to_owned()).or_default() += 1;
                let is_recent =
                    |at: &u64| state == UserState::Suspended && now.saturating_sub(*at) < REPORTED_FOR;
                suspensions.extend(user.value.suspended_at.filter(is_recent));
            })?;
            let rechecked = view.record_summary(RefreshToken::KIND)?.count;
            Ok::<_, StateError>((users, mass_suspension(suspensions, period, rechecked)))
        };
        let ((users, mass_suspended), failed) = (blocking(count).await?, failures.len() as u64);
        let cause =
            failures.values().min_by_key(|cause| (*cause == OVERDUE, *cause)).cloned().unwrap_or_default();
        let plan = |view: &View| {
            let old = RecheckStatus::get(view, "")?.unwrap_or_default();
            let failing_since = old.value.failing_since.or(Some(now)).filter(|_| failed > 0);
            let new = RecheckStatus {
                users: users.clone(),
                failed,
                failing_since,
                cause: cause.clone(),
                mass_suspended,
                ..old.value.clone()
            };
            let changes = Vec::from_iter((new != old.value).then(|| new.put("", old.revision)));
            Ok::<_, UpdateError>(Update { changes, audit: None, result: old.value })
        };
        let (old, _) = records::update(self.metadata(), SYSTEM, plan).await?;
        match old.cause != cause {
            true if failed > 0 => {
                tracing::warn!(users = failed, cause, "failed to recheck single sign-on users")
            }
            true => tracing::info!("single sign-on rechecks succeed again"),
            false => {}
        }
        if mass_suspended > old.mass_suspended {
            tracing::warn!(users = mass_suspended, "suspended many single sign-on users");
        }
        Ok(())
    }
}

/// Returns the largest number of suspensions within one `period`, if that is too many for people leaving.
/// `times` has the time of each, and `total` is the number of users who are rechecked.
fn mass_suspension(mut times: Vec<u64>, period: u64, total: u64) -> u64 {
    times.sort_unstable();
    let within = |(first, at): (usize, &u64)| {
        times.partition_point(|later| *later <= at.saturating_add(period)) - first
    };
    let most = times.iter().enumerate().map(within).max().unwrap_or(0) as u64;
    let (tenth, majority) = (total.div_ceil(10).clamp(5, 50), (total / 2 + 1).max(2));
    if most >= tenth.min(majority) { most } else { 0 }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_majority_or_a_tenth_within_one_period_is_a_mass_suspension() {
        for (total, threshold) in [(1, 2), (2, 2), (3, 2), (6, 4), (20, 5), (200, 20), (10_000, 50)] {
            let found = |count| mass_suspension((0..count).collect(), 100, total);
            assert_eq!((found(threshold - 1), found(threshold)), (0, threshold), "of {total}");
        }
        assert_eq!(mass_suspension((0..20).map(|day| day * 101).collect(), 100, 20), 0);
    }
}
