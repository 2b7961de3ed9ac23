//! Plans the changes of robot accounts.

use std::collections::HashMap;
use std::sync::Arc;

use trow_api_admin::types::apply::ChangeAction;
use trow_api_oci::Auth;
use trow_api_oci::auth::robot::hash;
use trow_api_policy::access::ROBOT_PREFIX;
use trow_api_policy::access::check::Accounts;
use trow_api_policy::access::robot::read_secret;
use trow_api_policy::access::{AccessPolicy, AccessRules};
use trow_api_policy::declaration::{DeclaredRobot, ObjectName, PolicyName, SecretLocation};
use trow_raft_state::{RobotRow, StateError};
use trow_raft_types::{Command, Robot, RobotSecret, clock};

use super::owner::Owner;
use super::plan::{Phase, Planner, Step};
use super::pruned;
use crate::robots::{disable, unmatched_warning};

/// An expiry time that has passed on every clock, and does not mean that the secret is disabled.
pub(crate) const REVOKED: u64 = RobotSecret::DISABLED + 1;

impl Planner {
    /// Plans the declared and the pruned accounts. Returns all accounts as they will be.
    pub(super) fn plan_robots(&mut self, auth: &Auth, changes_access: bool) -> Result<Accounts, StateError> {
        let (mut accounts, mut holders, now) = (auth.accounts()?, HashMap::new(), clock::now());
        let (declared, rules) =
            (self.input.declaration.robots.clone(), self.access_rules(auth, changes_access)?);
        declared.iter().flatten().for_each(|(name, _)| self.keep(&ObjectName::Robot(name.clone())));
        let select =
            |name: &ObjectName| if let ObjectName::Robot(name) = name { Some(name.clone()) } else { None };
        let pruned = self.prunable(("robots", declared.is_some()), select)?;
        for (name, row) in self.view.robots()? {
            if !declared.as_ref().is_some_and(|all| all.contains_key(&name))
                && pruned.iter().all(|(_, it)| *it != name)
            {
                holders.insert(row.robot.secret.hash, name);
            }
        }
        for (name, robot) in declared.iter().flatten() {
            let (object, full, old) =
                (ObjectName::Robot(name.clone()), format!("{ROBOT_PREFIX}{name}"), self.view.robot(name)?);
            // A rollback may declare a pruned account whose Secret is deleted.
            if !self.input.secrets.contains_key(name) && pruned::is_gone(&self.view, name)? {
                self.plan
                    .skipped
                    .push(format!("{object} was pruned, and is not created again without a secret"));
                accounts.inactive_groups.extend(robot.groups.iter().cloned());
                continue;
            }
            // An account with an error also counts, so that its groups cause no further errors.
            accounts.robots.insert(full.clone(), robot.groups.clone());
            let (Some(claim), Some(hash)) =
                (self.require_claim(&object, old.is_some())?, self.secret_hash(name, robot))
            else {
                continue;
            };
            if let Some(other) = holders.insert(hash, name.clone()) {
                self.errors.push(format!(
                    "{object} has the same secret as robot/{other}: generate one for each account"
                ));
            }
            if old.is_none() && auth.is_user(&full) {
                self.errors.push(format!("{full} is a user in auth.htpasswd: choose another name"));
            }
            let rotated_at = match &old {
                Some(row) if row.robot.secret.hash != hash => now,
                _ => Owner::of(&self.view, &object)?.map_or(0, |owner| owner.rotated_at),
            };
            let old_robot = old.as_ref().map(|row| &row.robot);
            let mut new = declared_state(old_robot, robot, hash, (&self.input.actor, now), rotated_at);
            disable::keep_disabled(&self.view, &mut new)?;
            // A secondary may still have the record of a secret that its primary has revived.
            let is_in_use = old_robot
                .is_some_and(|old| old.secret.hash == hash && old.secrets_at(now).any(|it| it.hash == hash));
            if is_in_use || !self.keep_pruned(&object, &mut new)? {
                self.plan.skipped.extend(unusable_warning(&object, &new.secret, now));
            }
            if new.secrets_at(now).next().is_none() {
                accounts.robots.remove(&full);
                accounts.inactive_groups.extend(new.groups.iter().cloned());
            }
            self.claim(&object, claim, Owner { created_at: new.created_at, rotated_at, ..Owner::default() })?;
            if old.as_ref().is_none_or(|row| row.robot != new) {
                self.plan.warnings.extend(unmatched_warning(&rules, &full, &new.groups));
                self.put_robot(name, old, new, changes_access, now);
            }
        }
        for (object, name) in pruned {
            accounts.robots.remove(&format!("{ROBOT_PREFIX}{name}"));
            self.report(&object, ChangeAction::Deleted, Vec::new());
            self.remember_pruned(&object)?;
            if let Some(row) = self.view.robot(&name)? {
                // An account that is renamed keeps its secret.
                let secrets = row.robot.secrets_at(0).filter(|secret| !holders.contains_key(&secret.hash));
                self.remember_secrets(&name, secrets, now)?;
            }
            self.step(Phase::ReduceRobots, Step::Command(Command::RemoveRobot { name }.into()));
        }
        Ok(accounts)
    }

    /// Returns the access rules as they will be.
    fn access_rules(&self, auth: &Auth, changes_access: bool) -> Result<Arc<AccessRules>, StateError> {
        let policy = self.input.declaration.policies.get(&PolicyName::Access).filter(|_| changes_access);
        match policy.and_then(|policy| AccessPolicy::parse(&policy.text).ok()) {
            Some(policy) => {
                Ok(Arc::new(AccessRules::new(policy, 0, Vec::new(), auth.parts().rules.limits())))
            }
            None => auth.parts().rules.get(),
        }
    }

    fn secret_hash(&mut self, name: &str, robot: &DeclaredRobot) -> Option<[u8; 32]> {
        let secret = self.input.secrets.get(name).map_or(Err("was not sent"), |content| read_secret(content));
        let location = match &robot.secret {
            SecretLocation::File(path) => format!("the file {path}"),
            SecretLocation::Kubernetes { name, key } => format!("the key {key} of the Secret {name}"),
        };
        let hashed = secret.map(|secret| hash(secret.as_bytes()));
        hashed.map_err(|why| self.errors.push(format!("robot/{name}: {location} {why}"))).ok()
    }

    fn put_robot(&mut self, name: &str, old: Option<RobotRow>, new: Robot, changes_access: bool, now: u64) {
        let (base, old) = (old.as_ref().map_or(0, |row| row.revision), old.map(|row| row.robot));
        let action = match &old {
            None => ChangeAction::Created,
            Some(old) if old.secret.hash != new.secret.hash => ChangeAction::Rotated,
            Some(_) => ChangeAction::Updated,
        };
        let diff = trow_api_admin::diff::lines(
            &old.as_ref().map(|old| fields(old, now)).unwrap_or_default(),
            &fields(&new, now),
        );
        self.report(&ObjectName::Robot(name.to_owned()), action, diff);
        let put = |robot| Step::PutRobot { name: name.to_owned(), base, robot: Box::new(robot) };
        let reduced = old
            .filter(|_| changes_access)
            .and_then(|old| Some(common_part(&old, &new, now)).filter(|it| *it != old));
        let is_complete = reduced.as_ref() == Some(&new);
        self.plan.steps.extend(reduced.map(|robot| (Phase::ReduceRobots, put(robot))));
        self.plan.steps.extend((!is_complete).then(|| (Phase::ExtendRobots, put(new))));
    }
}

/// Returns the account as `declared`, with the secret whose hash is `hash`. The overlap counts from `rotated_at`, or
/// from now if that is 0.
fn declared_state(
    old: Option<&Robot>,
    declared: &DeclaredRobot,
    hash: [u8; 32],
    (actor, now): (&str, u64),
    rotated_at: u64,
) -> Robot {
    let previous = old.filter(|_| !declared.overlap.is_zero()).and_then(|old| {
        let secret = if old.secret.hash == hash { old.previous.clone()? } else { old.secret.clone() };
        let overlap_end =
            Some(if rotated_at == 0 { now } else { rotated_at } + declared.overlap.as_millis() as u64);
        let expires_at = [secret.expires_at, overlap_end, declared.expires_at].into_iter().flatten().min();
        Some(RobotSecret { expires_at, ..secret })
    });
    Robot {
        groups: declared.groups.clone(),
        secret: RobotSecret {
            hash,
            expires_at: declared.expires_at,
            // An adopted secret is still known to its recipient.
            recipient: old.filter(|old| old.secret.hash == hash).and_then(|old| old.secret.recipient.clone()),
        },
        previous,
        secret_lifetime: old.and_then(|old| old.secret_lifetime),
        created_at: old.map_or(now, |old| old.created_at),
        created_by: old.map_or(actor, |old| &old.created_by).to_owned(),
    }
}

/// Returns the `old` account with only the groups and the valid secrets that the `new` one has too.
pub(crate) fn common_part(old: &Robot, new: &Robot, now: u64) -> Robot {
    let reduce = |secret: &RobotSecret| {
        let is_valid = |robot: &Robot| robot.secrets_at(now).any(|it| it.hash == secret.hash);
        let expires_at = if is_valid(old) && !is_valid(new) { Some(REVOKED) } else { secret.expires_at };
        RobotSecret { expires_at, ..secret.clone() }
    };
    let groups = old.groups.iter().filter(|group| new.groups.contains(group)).cloned().collect();
    Robot { groups, secret: reduce(&old.secret), previous: old.previous.as_ref().map(reduce), ..old.clone() }
}

fn unusable_warning(name: &ObjectName, secret: &RobotSecret, now: u64) -> Option<String> {
    let end = secret.expires_at.filter(|end| *end <= now)?;
    Some(match secret.is_disabled() {
        true => format!("the secret of {name} was disabled, and stays rejected: supply a new one"),
        false => format!("the secret of {name} expired at {}: change `expires`", clock::timestamp(end)),
    })
}

/// Formats what a diff shows of an account.
fn fields(robot: &Robot, now: u64) -> String {
    let expires = match robot.secret.expires_at {
        Some(RobotSecret::DISABLED) => "disabled".to_owned(),
        end => end.map_or("never".to_owned(), clock::timestamp),
    };
    let until = robot.previous.as_ref().and_then(|secret| secret.expires_at).filter(|end| now < *end);
    let until =
        until.map(|end| format!("previous secret until: {}", clock::timestamp(end))).unwrap_or_default();
    format!("groups: [{}]\nexpires: {expires}\n{until}", robot.groups.join(", "))
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use proptest::prelude::*;

    use super::*;

    const NOW: u64 = 1000;

    /// Returns the pairs of a valid secret and a group through which it gets permissions.
    fn grants(robot: &Robot) -> Vec<([u8; 32], &str)> {
        let groups = || robot.groups.iter().map(String::as_str).chain(["itself"]);
        robot.secrets_at(NOW).flat_map(|secret| groups().map(|group| (secret.hash, group))).collect()
    }

    fn declaration() -> impl Strategy<Value = (DeclaredRobot, [u8; 32])> {
        let groups = prop::sample::subsequence(["a", "b", "c"].map(str::to_owned).to_vec(), 0..=3);
        let expires_at = prop::sample::select(vec![None, Some(NOW - 1), Some(NOW + 1)]);
        (groups, expires_at, 0..2u64, 0..3u8).prop_map(|(groups, expires_at, overlap, secret)| {
            let (overlap, location) = (Duration::from_secs(overlap), SecretLocation::File(String::new()));
            (DeclaredRobot { groups, expires_at, overlap, secret: location }, [secret; 32])
        })
    }

    #[test]
    fn a_shorter_overlap_applies_to_a_running_one() {
        let declare = |old: Option<&Robot>, secret: u8, overlap: u64, now: u64| {
            let (overlap, secret_file) =
                (Duration::from_millis(overlap), SecretLocation::File(String::new()));
            let declared =
                DeclaredRobot { groups: Vec::new(), expires_at: None, overlap, secret: secret_file };
            declared_state(old, &declared, [secret; 32], ("test", now), NOW)
        };
        let rotated = declare(Some(&declare(None, 1, 500, NOW)), 2, 500, NOW);
        let end = |overlap| declare(Some(&rotated), 2, overlap, NOW + 300).previous.unwrap().expires_at;
        assert_eq!([100, 500, 900].map(end), [100, 500, 500].map(|left| Some(NOW + left)));
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: prop::test_runner::RngSeed::Fixed(1), ..ProptestConfig::default() })]

        #[test]
        fn while_the_access_policy_changes_an_account_has_only_what_it_has_before_and_after(
            declarations in prop::collection::vec(declaration(), 2..6),
        ) {
            let mut current: Option<Robot> = None;
            for (declared, hash) in declarations {
                let new = declared_state(current.as_ref(), &declared, hash, ("test", NOW), NOW);
                prop_assert_eq!(&declared_state(Some(&new), &declared, hash, ("other", NOW + 5), NOW), &new);
                if let Some(old) = &current {
                    let between = common_part(old, &new, NOW);
                    let mut both = grants(old);
                    both.retain(|grant| grants(&new).contains(grant));
                    prop_assert_eq!(grants(&between), both);
                    // An interrupted run can be finished.
                    let resumed = declared_state(Some(&between), &declared, hash, ("test", NOW), NOW);
                    prop_assert_eq!(grants(&resumed), grants(&new));
                }
                current = Some(new);
            }
        }
    }
}
