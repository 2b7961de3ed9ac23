//! Who received the secrets of robot accounts, and whether those people still have access.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use trow_api_policy::access::{AccessRules, Caller, Permissions, ROBOT_PREFIX, Restriction};
use trow_raft_state::{StateError, View};
use trow_raft_types::{Recipient, clock};

use super::login::Auth;
use super::scoped_robot::ScopedRobot;
use super::sso_user::{RefreshToken, SsoUser, UserState, user_id};
use crate::records::Record as _;

/// A secret that has not expired.
pub struct ValidSecret {
    /// The account's full name.
    pub account: String,
    /// The actor that created the account.
    pub created_by: String,
    /// `None` if it is unknown.
    pub recipient: Option<Recipient>,
    /// The permissions, if it is a scoped account.
    pub restriction: Option<Restriction>,
}

/// What has become of a recipient.
pub enum Standing {
    /// The recipient is not a person, such as the admin token.
    NoPerson,
    /// The person has these permissions.
    Active(Permissions),
    /// The provider has not confirmed the person recently, so they may have left. They last had these permissions.
    Unconfirmed(Permissions),
    /// The person has no access. The text completes a sentence about them.
    Gone(&'static str),
}

impl Standing {
    /// Returns whether the person has lost the permission to get an account's secret. `restriction` is set for a scoped
    /// account. An active or expired person does not count if the account has no manager, because it then has no access.
    fn has_lost(&self, restriction: Option<&Restriction>) -> bool {
        match self {
            Standing::NoPerson => false,
            Standing::Active(permissions) | Standing::Unconfirmed(permissions) => {
                !permissions.is_admin()
                    && restriction.is_none_or(|it| {
                        permissions.check_manages(it).is_err()
                            && !permissions.rules().managers_of(it).is_empty()
                    })
            }
            Standing::Gone(_) => true,
        }
    }
}

/// The names of the accounts with a valid secret that a former user may know.
#[derive(Default)]
pub struct RobotsAtRisk {
    /// The recipient is blocked, suspended or no longer a user, or could no longer get the secret.
    pub exposed: BTreeSet<String>,
    /// The recipient is a single sign-on user who has expired, or has no refresh token.
    pub unchecked: BTreeSet<String>,
}

/// Returns the valid secrets of all robot accounts. Blocks.
///
/// # Errors
/// Fails if the metadata store cannot be read.
pub fn valid_secrets(view: &View, now: u64) -> Result<Vec<ValidSecret>, StateError> {
    let mut all = Vec::new();
    let mut add = |key: &str, created_by: &str, recipient, restriction| {
        all.push(ValidSecret {
            account: format!("{ROBOT_PREFIX}{key}"),
            created_by: created_by.to_owned(),
            recipient,
            restriction,
        });
    };
    for (key, row) in view.robots()? {
        row.robot
            .secrets_at(now)
            .for_each(|secret| add(&key, &row.robot.created_by, secret.recipient.clone(), None));
    }
    ScopedRobot::scan(view, |key, account| {
        account.value.secrets_at(now).for_each(|secret| {
            add(key, &account.value.created_by, Some(secret.recipient()), account.value.restriction())
        });
    })?;
    Ok(all)
}

/// Describes `caller` as the recipient of a new secret.
///
/// # Errors
/// Fails if the metadata store cannot be read.
pub fn of(view: &View, caller: &Caller) -> Result<Recipient, StateError> {
    let sub = match caller {
        Caller::Sso(user) => Some(SsoUser::get(view, &user_id(&user.name))?.unwrap_or_default().value.sub),
        _ => None,
    };
    Ok(Recipient { name: caller.name().to_owned(), sub, is_local_user: matches!(caller, Caller::User(_)) })
}

impl Auth {
    /// Returns what has become of `recipient`.
    ///
    /// # Errors
    /// Fails if the metadata store cannot be read.
    pub fn standing(
        &self,
        view: &View,
        rules: &Arc<AccessRules>,
        recipient: &Recipient,
    ) -> Result<Standing, StateError> {
        let (name, removed) = (recipient.name.as_str(), Standing::Gone("is no longer a user"));
        let Some(sub) = &recipient.sub else {
            return Ok(match recipient.is_local_user {
                true if self.is_user(name) => Standing::Active(rules.permissions(Caller::User(name.into()))),
                true => removed,
                false => Standing::NoPerson,
            });
        };
        let user = SsoUser::get(view, &user_id(name))?.map(|it| it.value);
        let Some(user) = user.filter(|user| user.sub == *sub && user.is_of(rules)) else {
            return Ok(removed);
        };
        Ok(match user.state(rules, clock::now()) {
            UserState::Active => Standing::Active(user.permissions(rules)),
            UserState::Expired => Standing::Unconfirmed(user.permissions(rules)),
            UserState::Suspended => Standing::Gone("is suspended"),
            UserState::Blocked => Standing::Gone("is blocked"),
        })
    }

    /// Returns the accounts with a valid secret whose recipient has left, or could leave unnoticed. Blocks.
    ///
    /// # Errors
    /// Fails if the metadata store cannot be read.
    pub fn robots_at_risk(&self, view: &View) -> Result<RobotsAtRisk, StateError> {
        let (rules, mut by_recipient) = (self.parts().rules.get()?, HashMap::<_, Vec<_>>::new());
        for ValidSecret { account, recipient, restriction, .. } in valid_secrets(view, clock::now())? {
            if let Some(recipient) = recipient {
                by_recipient.entry(recipient).or_default().push((account, restriction));
            }
        }
        let mut found = RobotsAtRisk::default();
        for (recipient, accounts) in by_recipient {
            let standing = self.standing(view, &rules, &recipient)?;
            let is_unchecked = matches!(standing, Standing::Unconfirmed(_))
                || recipient.sub.is_some()
                    && view.record(RefreshToken::KIND, &user_id(&recipient.name))?.is_none();
            for (account, restriction) in accounts {
                if standing.has_lost(restriction.as_ref()) {
                    found.exposed.insert(account);
                } else if is_unchecked {
                    found.unchecked.insert(account);
                }
            }
        }
        Ok(found)
    }
}
