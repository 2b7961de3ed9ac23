//! Metrics for logins and rechecks. A cluster without a login provider has only the one for robot accounts.

use std::collections::BTreeMap;
use std::fmt;

use parking_lot::Mutex;
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, NoLabelSet};
use prometheus_client::metrics::MetricType;
use trow_api_oci::auth::sso_user::UserState;

use super::Sso;
use super::status::RecheckStatus;

/// Counters by the label `result`.
type Counters = Mutex<BTreeMap<&'static str, u64>>;

pub(super) struct Metrics {
    logins: Counters,
    rechecks: Counters,
}

impl Default for Metrics {
    fn default() -> Metrics {
        let zeros = |results: [&'static str; 3]| Mutex::new(results.map(|result| (result, 0)).into());
        Metrics {
            logins: zeros(["ok", "rejected", "unavailable"]),
            rechecks: zeros(["ok", "rejected", "outage"]),
        }
    }
}

impl Metrics {
    pub fn count_login(&self, result: &'static str) {
        *self.logins.lock().entry(result).or_default() += 1;
    }

    pub fn count_recheck(&self, result: &'static str) {
        *self.rechecks.lock().entry(result).or_default() += 1;
    }
}

impl Collector for Sso {
    fn encode(&self, mut out: DescriptorEncoder) -> fmt::Result {
        if let Ok(robots) = self.0.auth.robots_at_risk(&self.metadata().local()) {
            let help = "Robot accounts with a working secret whose recipient has lost access";
            out.encode_descriptor("trow_robot_secrets_exposed", help, None, MetricType::Gauge)?
                .encode_gauge(&(robots.exposed.len() as i64))?;
        }
        if !self.0.auth.parts().rules.get().is_ok_and(|rules| rules.login_provider().is_some()) {
            return Ok(());
        }
        for (name, help, counters) in [
            ("trow_sso_logins", "Single sign-on logins through this node", &self.0.metrics.logins),
            (
                "trow_sso_rechecks",
                "Rechecks of single sign-on users by this node as the leader",
                &self.0.metrics.rechecks,
            ),
        ] {
            let mut family = out.encode_descriptor(name, help, None, MetricType::Counter)?;
            for (result, count) in counters.lock().iter() {
                family
                    .encode_family(&[("result", *result)])?
                    .encode_counter::<NoLabelSet, _, u64>(count, None)?;
            }
        }
        let view = self.metadata().local();
        let (Ok(status), Ok(unchecked)) = (RecheckStatus::load(&view), self.count_unchecked(&view)) else {
            return Ok(());
        };
        let help = "Single sign-on users after the last pass of rechecks";
        let mut family = out.encode_descriptor("trow_sso_users", help, None, MetricType::Gauge)?;
        for state in UserState::ALL.map(UserState::as_str) {
            family
                .encode_family(&[("state", state)])?
                .encode_gauge(&(status.users.get(state).copied().unwrap_or(0) as i64))?;
        }
        for (name, help, count) in [
            (
                "trow_sso_rechecks_failing",
                "Single sign-on users whose last recheck got no result from the provider",
                status.failed,
            ),
            (
                "trow_sso_users_mass_suspended",
                "Single sign-on users who were suspended together, or 0 unless there are many",
                status.mass_suspended,
            ),
            (
                "trow_sso_users_unchecked",
                "Single sign-on users with working credentials and no refresh token",
                unchecked,
            ),
        ] {
            out.encode_descriptor(name, help, None, MetricType::Gauge)?.encode_gauge(&(count as i64))?;
        }
        Ok(())
    }
}

impl fmt::Debug for Sso {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Sso").finish_non_exhaustive()
    }
}
