//! The result of the last pass of rechecks. The leader stores it, so that every node can report it.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use trow_api_admin::text::{human_duration, pluralize};
use trow_api_admin::types::finding::Finding;
use trow_api_admin::types::status::ClusterStatus;
use trow_api_admin::warnings::WarningSource;
use trow_api_oci::auth::sso_user::SsoUser;
use trow_api_oci::records::{self, Record, UnknownFields, Update, UpdateError};
use trow_raft_consensus::blocking;
use trow_raft_state::{StateError, View};
use trow_raft_types::command::SYSTEM;
use trow_raft_types::{RecordClass, RecordKind, clock};

use super::Sso;

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct RecheckStatus {
    /// The number of users in each state.
    pub users: BTreeMap<String, u64>,
    /// The number of users for whom the provider gave no result.
    pub failed: u64,
    /// The time since which every pass has had such users, in Unix milliseconds.
    failing_since: Option<u64>,
    /// The cause for one of them.
    cause: String,
    #[serde(flatten)]
    unknown: UnknownFields,
}

impl Record for RecheckStatus {
    const KIND: RecordKind = RecordKind { name: "sso-status", class: RecordClass::ClusterLocal, limit: 1 };
}

impl RecheckStatus {
    pub fn load(view: &View) -> Result<RecheckStatus, StateError> {
        Ok(RecheckStatus::get(view, "")?.unwrap_or_default().value)
    }
}

impl Sso {
    /// Stores the result of a pass, if it differs from the last one. `outages` has the cause of each failure.
    pub(super) async fn store_status(&self, outages: Vec<String>) -> Result<(), UpdateError> {
        let (view, rules, now) = (self.metadata().local(), self.0.auth.parts().rules.get()?, clock::now());
        let count = move || {
            let mut users = BTreeMap::new();
            SsoUser::scan(&view, |_, user| {
                *users.entry(user.value.state(&rules, now).as_str().to_owned()).or_default() += 1
            })?;
            Ok::<_, StateError>(users)
        };
        let (users, failed) = (blocking(count).await?, outages.len() as u64);
        let cause = outages.into_iter().min().unwrap_or_default();
        let plan = |view: &View| {
            let old = RecheckStatus::get(view, "")?.unwrap_or_default();
            let failing_since = old.value.failing_since.or(Some(now)).filter(|_| failed > 0);
            let new = RecheckStatus {
                users: users.clone(),
                failed,
                failing_since,
                cause: cause.clone(),
                ..old.value.clone()
            };
            let changes = Vec::from_iter((new != old.value).then(|| new.put("", old.revision)));
            Ok::<_, UpdateError>(Update { changes, audit: None, result: old.value.cause != cause })
        };
        match records::update(self.metadata(), SYSTEM, plan).await? {
            (true, _) if failed > 0 => {
                tracing::warn!(users = failed, cause, "failed to recheck single sign-on users")
            }
            (true, _) => tracing::info!("single sign-on rechecks succeed again"),
            (false, _) => {}
        }
        Ok(())
    }
}

/// Warns while rechecks fail.
pub struct RecheckWarnings;

impl WarningSource for RecheckWarnings {
    fn warnings(&self, view: &View, _: &ClusterStatus) -> Result<Vec<Finding>, StateError> {
        let RecheckStatus { failed, failing_since: Some(since), cause, .. } = RecheckStatus::load(view)?
        else {
            return Ok(Vec::new());
        };
        let (users, time) =
            (pluralize(failed, "single sign-on user"), human_duration(clock::now().saturating_sub(since)));
        let text = format!("rechecks of {users} have been failing for {time} ({cause})");
        let action = "check the OIDC provider; `trow sso list` shows when each user's access ends";
        Ok(vec![Finding::warning("sso_rechecks_failing", text, action)])
    }
}
