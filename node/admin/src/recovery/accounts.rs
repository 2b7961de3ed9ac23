//! The accounts, approvals and trust roots of a restored cluster.
//!
//! **A restore never opens what was closed.** Whatever grants access is restored only if the newest backup of the same
//! cluster still has it. That backup never adds a grant, because an operator may choose an older one to undo an intrusion.
//! Single sign-on users may have left since either backup, so all of them must log in again.

use std::collections::BTreeMap;
use std::io::Read;

use trow_api_oci::auth::robot::{DisabledSecret, PrunedSecret};
use trow_api_oci::auth::scoped_robot::ScopedRobot;
use trow_api_oci::auth::sso_user::SsoUser;
use trow_api_oci::cooldown::Approval;
use trow_api_oci::records::Record;
use trow_api_oci::trust_roots::StoredRoot;
use trow_raft_consensus::metadata::SuccessorError;
use trow_raft_state::backup::{BackupReadError, Item, Reader};
use trow_raft_state::{StateError, View};
use trow_raft_types::{Command, RecordChange, Robot, RobotSecret};

use crate::apply::REVOKED;
use crate::robots::scoped;

/// Everything that a revocation can change, by name or key.
#[derive(Default)]
pub(super) struct Accounts {
    pub(super) robots: BTreeMap<String, Robot>,
    pub(super) disabled: BTreeMap<String, DisabledSecret>,
    pruned: BTreeMap<String, PrunedSecret>,
    scoped: BTreeMap<String, ScopedRobot>,
    users: BTreeMap<String, SsoUser>,
    approvals: BTreeMap<String, Approval>,
    roots: BTreeMap<String, StoredRoot>,
}

impl Accounts {
    pub(super) fn of(view: &View) -> Result<Accounts, StateError> {
        Ok(Accounts {
            robots: view.robots()?.into_iter().map(|(name, row)| (name, row.robot)).collect(),
            disabled: all(view)?,
            pruned: all(view)?,
            scoped: all(view)?,
            users: all(view)?,
            approvals: all(view)?,
            roots: all(view)?,
        })
    }

    /// Reads them from a backup's metadata. Blocks.
    pub(super) fn read(mut metadata: impl Read) -> Result<Accounts, SuccessorError> {
        let mut accounts = Accounts::default();
        let mut reader = Reader::default();
        let mut buffer = vec![0; 64 << 10];
        let mut parsed = Ok(());
        while let length @ 1.. = metadata.read(&mut buffer)? {
            reader.push(&buffer[..length], |item| match item {
                Item::Robot { name, robot } => drop(accounts.robots.insert(name, *robot)),
                Item::Record { kind, key, value } if parsed.is_ok() => {
                    parsed = accounts.put(&kind, key, &value)
                }
                _ => {}
            })?;
        }
        reader.finish()?;
        parsed.map_err(|why| BackupReadError::Corrupt(why.to_string()))?;
        Ok(accounts)
    }

    /// Adds or replaces a record. Other kinds of records are ignored.
    pub(super) fn put(&mut self, kind: &str, key: String, json: &[u8]) -> serde_json::Result<()> {
        fn put<T: Record>(
            map: &mut BTreeMap<String, T>,
            kind: &str,
            key: &str,
            json: &[u8],
        ) -> serde_json::Result<()> {
            if kind == T::KIND.name.as_str() {
                map.insert(key.to_owned(), serde_json::from_slice(json)?);
            }
            Ok(())
        }
        put(&mut self.disabled, kind, &key, json)?;
        put(&mut self.pruned, kind, &key, json)?;
        put(&mut self.scoped, kind, &key, json)?;
        put(&mut self.users, kind, &key, json)?;
        put(&mut self.approvals, kind, &key, json)?;
        put(&mut self.roots, kind, &key, json)
    }

    pub(super) fn is_blocked(&self, user: &str) -> bool {
        self.users.get(user).is_some_and(|user| user.blocked)
    }

    /// Revokes what the `newest` backup no longer has.
    pub(super) fn revoke(&mut self, newest: Accounts) {
        self.robots.retain(|name, robot| {
            let Some(later) = newest.robots.get(name) else { return false };
            for secret in std::iter::once(&mut robot.secret).chain(&mut robot.previous) {
                let same = later.secrets_at(0).find(|later| later.hash == secret.hash);
                let end = same.map_or(Some(RobotSecret::DISABLED), |later| later.expires_at);
                secret.expires_at = secret.expires_at.into_iter().chain(end).min();
            }
            true
        });
        self.scoped.retain(|key, robot| {
            let Some(later) = newest.scoped.get(key) else { return false };
            for secret in std::iter::once(&mut robot.secret).chain(&mut robot.previous) {
                let same = later.secrets_at(0).find(|later| later.hash == secret.hash);
                let end = same.map_or(RobotSecret::DISABLED, |later| later.expires_at);
                secret.expires_at = secret.expires_at.min(end);
            }
            true
        });
        self.users.retain(|id, user| {
            let Some(later) = newest.users.get(id) else { return false };
            user.tokens.retain(|token| later.tokens.iter().any(|later| later.hash == token.hash));
            true
        });
        self.users.extend(newest.users.into_iter().filter(|(_, user)| user.blocked));
        self.approvals.retain(|key, _| newest.approvals.contains_key(key));
        self.roots.retain(|name, root| {
            !root.is_imported
                || newest.roots.get(name).is_some_and(|later| later.is_imported && later.json == root.json)
        });
        self.disabled.extend(newest.disabled);
        self.pruned.extend(newest.pruned);
    }

    /// Revokes the secrets that the `replaced` cluster has disabled or pruned.
    pub(super) fn revoke_secrets(&mut self, replaced: Accounts) {
        for robot in self.robots.values_mut() {
            for secret in std::iter::once(&mut robot.secret).chain(&mut robot.previous) {
                if replaced.pruned.contains_key(&hex::encode(secret.hash)) {
                    secret.expires_at = Some(REVOKED);
                }
            }
        }
        self.disabled.extend(replaced.disabled);
        self.pruned.extend(replaced.pruned);
    }

    /// Ends all logins and disables the recorded secrets. Returns the commands that then make `backup` equal to this.
    pub(super) fn into_commands(mut self, backup: &View) -> Result<Vec<Command>, SuccessorError> {
        for user in self.users.values_mut() {
            user.expire();
        }
        for robot in self.robots.values_mut() {
            for secret in std::iter::once(&mut robot.secret).chain(&mut robot.previous) {
                if self.disabled.contains_key(&hex::encode(secret.hash)) {
                    secret.expires_at = Some(RobotSecret::DISABLED);
                }
            }
        }
        let mut commands = robot_commands(backup, self.robots)?;
        let changes = [
            difference(backup, &self.disabled)?,
            difference(backup, &self.pruned)?,
            difference(backup, &self.scoped)?,
            scope_counts(backup, &self.scoped)?,
            difference(backup, &self.users)?,
            difference(backup, &self.approvals)?,
            difference(backup, &self.roots)?,
        ];
        let command = |change| Command::ChangeRecords { changes: vec![change], audit: None };
        commands.extend(changes.into_iter().flatten().map(command));
        Ok(commands)
    }
}

fn all<T: Record>(view: &View) -> Result<BTreeMap<String, T>, StateError> {
    let mut found = BTreeMap::new();
    T::scan(view, |key, stored| drop(found.insert(key.to_owned(), stored.value)))?;
    Ok(found)
}

fn robot_commands(backup: &View, mut robots: BTreeMap<String, Robot>) -> Result<Vec<Command>, StateError> {
    let mut commands = Vec::new();
    for (name, row) in backup.robots()? {
        match robots.remove(&name) {
            None => commands.push(Command::RemoveRobot { name }),
            Some(robot) if robot != row.robot => {
                commands.push(Command::PutRobot { name, base: row.revision, robot })
            }
            Some(_) => {}
        }
    }
    commands.extend(robots.into_iter().map(|(name, robot)| Command::PutRobot { name, base: 0, robot }));
    Ok(commands)
}

/// Returns the changes that give `backup` exactly these records. Removals come first, because each kind has a limit.
fn difference<T: Record>(
    backup: &View,
    wanted: &BTreeMap<String, T>,
) -> Result<Vec<RecordChange>, StateError> {
    let mut changes = Vec::new();
    T::scan(backup, |key, stored| {
        if !wanted.contains_key(key) {
            changes.push(T::KIND.change(key, stored.revision, None));
        }
    })?;
    for (key, record) in wanted {
        let old = backup.record(T::KIND, key)?;
        let change = record.put(key, old.as_ref().map_or(0, |row| row.revision));
        if change.value.as_deref() != old.as_ref().map(|row| &row.value[..]) {
            changes.push(change);
        }
    }
    Ok(changes)
}

/// Returns the changes to the number of accounts in each scope.
fn scope_counts(
    backup: &View,
    wanted: &BTreeMap<String, ScopedRobot>,
) -> Result<Vec<RecordChange>, SuccessorError> {
    let mut added = BTreeMap::<String, i64>::new();
    for (robots, step) in [(&all::<ScopedRobot>(backup)?, -1), (wanted, 1)] {
        for scope in robots.values().flat_map(|robot| &robot.scopes) {
            *added.entry(scope.clone()).or_default() += step;
        }
    }
    let mut changes = Vec::new();
    for (scope, added) in added.into_iter().filter(|(_, added)| *added != 0) {
        let counted = scoped::count(backup, &[scope], added);
        changes.extend(counted.map_err(|why| SuccessorError::Keep(why.to_string()))?);
    }
    Ok(changes)
}

#[cfg(test)]
mod tests;
