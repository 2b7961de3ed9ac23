//! The status warnings about people whose access may not end, or has ended by mistake.
//!
//! They name no user, because `view` does not allow listing users.

use std::collections::BTreeSet;

use trow_api_admin::text::{human_duration, join_names, pluralize};
use trow_api_admin::types::finding::{Finding, ROBOT_SECRETS_UNCHECKED, SSO_USERS_UNCHECKED};
use trow_api_admin::types::status::ClusterStatus;
use trow_api_admin::warnings::WarningSource;
use trow_api_oci::auth::sso_user::SsoUser;
use trow_raft_state::{StateError, View};
use trow_raft_types::clock;

use super::Sso;
use super::status::RecheckStatus;

const USER: &str = "single sign-on user";
/// The maximum number of robot accounts that a warning names.
const NAMED_MAX: usize = 3;

impl WarningSource for Sso {
    fn warnings(&self, view: &View, _: &ClusterStatus) -> Result<Vec<Finding>, StateError> {
        let (status, robots) = (RecheckStatus::load(view)?, self.0.auth.robots_at_risk(view)?);
        let all = [
            failing(&status),
            mass_suspension(status.mass_suspended),
            unchecked(self.count_unchecked(view)?),
            exposed(&robots.exposed),
            unchecked_recipients(&robots.unchecked),
        ];
        Ok(all.into_iter().flatten().collect())
    }
}

impl Sso {
    pub(super) fn count_unchecked(&self, view: &View) -> Result<u64, StateError> {
        Ok(SsoUser::unchecked(view, &*self.0.auth.parts().rules.get()?, clock::now())?.len() as u64)
    }
}

fn failing(status: &RecheckStatus) -> Option<Finding> {
    let time = human_duration(clock::now().saturating_sub(status.failing_since?));
    let text = format!(
        "rechecks of {} have been failing for {time} ({})",
        pluralize(status.failed, USER),
        status.cause
    );
    let action = "check the OIDC provider, and the leader's client secret and network; `trow sso list` shows when each user's access ends";
    Some(Finding::warning("sso_rechecks_failing", text, action))
}

fn mass_suspension(count: u64) -> Option<Finding> {
    let text = format!(
        "{} were suspended together, which suggests a mistake or an outage at the OIDC provider",
        pluralize(count, USER)
    );
    let action = "run `trow audit --type sso.changed` for the cause; they resume when the provider confirms them again, or when they log in";
    (count > 0).then(|| Finding::warning("sso_users_suspended", text, action))
}

fn unchecked(count: u64) -> Option<Finding> {
    let text = format!(
        "{} with working credentials cannot be rechecked without a refresh token, so disabling them at the OIDC provider does not end their access",
        pluralize(count, USER)
    );
    let action = "run `trow sso expire --unchecked` to make them log in again; if that does not help, make the provider issue refresh tokens";
    (count > 0).then(|| Finding::warning(SSO_USERS_UNCHECKED, text, action))
}

fn exposed(accounts: &BTreeSet<String>) -> Option<Finding> {
    let text = format!("a user who has lost access knows a working secret of {}", describe(accounts));
    let action = "see `trow robot list`, and replace each secret with `trow robot rotate NAME --overlap 0s`";
    (!accounts.is_empty()).then(|| Finding::warning("robot_secrets_exposed", text, action))
}

fn unchecked_recipients(accounts: &BTreeSet<String>) -> Option<Finding> {
    let text = format!(
        "a user who has expired or cannot be rechecked, and so may have left, knows a working secret of {}",
        describe(accounts)
    );
    let action = "ask the recipients in `trow robot list` to log in, or replace each secret with `trow robot rotate NAME --overlap 0s`";
    (!accounts.is_empty()).then(|| Finding::warning(ROBOT_SECRETS_UNCHECKED, text, action))
}

fn describe(accounts: &BTreeSet<String>) -> String {
    let more = format!("{} more", accounts.len().saturating_sub(NAMED_MAX));
    let named = accounts.iter().take(NAMED_MAX).chain((accounts.len() > NAMED_MAX).then_some(&more));
    let names = join_names(&named.map(String::as_str).collect::<Vec<_>>());
    format!("{}: {names}", pluralize(accounts.len() as u64, "robot account"))
}
