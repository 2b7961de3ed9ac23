//! Parses the lifetimes of secrets and tokens.

use std::time::Duration;

use trow_api_admin::text::human_duration;
use trow_api_oci::Auth;

use super::error::AdminError;

/// The maximum of any duration.
const TIME_MAX: Duration = Duration::from_secs(100 * 366 * 24 * 3600);
/// The default lifetime of a personal access token and of a scoped robot account's secret, in milliseconds.
pub(super) const DEFAULT_LIFETIME: u64 = 90 * 24 * 3600 * 1000;

/// Parses the duration in `field` into milliseconds.
pub(super) fn milliseconds(field: &str, text: &str) -> Result<u64, AdminError> {
    let time = trow_api_policy::duration::parse_period(text).ok().filter(|time| *time <= TIME_MAX);
    let why = || {
        format!("{field}: expected a duration of at most 100 years, such as 90d, 12h or 30min, not {text:?}")
    };
    time.map(|time| time.as_millis() as u64).ok_or_else(|| AdminError::BadRequest(why()))
}

/// Parses a lifetime that may be `never`.
pub(super) fn unlimited(text: &str) -> Result<Option<u64>, AdminError> {
    match (text != "never").then(|| milliseconds("expires", text)).transpose()? {
        Some(0) => Err(AdminError::BadRequest("expires: expected more than 0s, or never".to_owned())),
        life => Ok(life),
    }
}

/// Parses a lifetime of at most `auth.sso.max_token_ttl`. The `default` is shortened to that if necessary.
pub(super) fn limited(auth: &Auth, text: Option<&str>, default: u64) -> Result<u64, AdminError> {
    let max = auth.parts().settings.max_token_ttl.min(TIME_MAX).as_millis() as u64;
    let Some(text) = text else { return Ok(default.min(max)) };
    let life = (text != "never").then(|| milliseconds("expires", text)).transpose()?;
    life.filter(|life| (1..=max).contains(life)).ok_or_else(|| {
        let max = human_duration(max);
        AdminError::BadRequest(format!(
            "expires: expected more than 0s and at most {max} (auth.sso.max_token_ttl)"
        ))
    })
}
