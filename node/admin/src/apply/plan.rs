//! Compares a declaration with the cluster, and lists the steps that remove the differences.

use std::collections::BTreeSet;

use trow_api_admin::audit::record::kind;
use trow_api_admin::text::pluralize;
use trow_api_admin::types::apply::{ChangeAction, ObjectChange};
use trow_api_oci::records::{Record as _, Stored};
use trow_api_policy::declaration::{InvalidDeclaration, ObjectName, PolicyName};
use trow_raft_consensus::blocking;
use trow_raft_state::{StateError, View};
use trow_raft_types::command::RECORDS_LEVEL;
use trow_raft_types::{Command, RecordAudit, RecordChange, Rejection, Robot};

use super::lease::Lease;
use super::owner::Owner;
use super::{Applier, Input};
use crate::error::AdminError;
use crate::secondary::{check_primary, is_shared_object};

/// The order of the steps.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Phase {
    /// Objects get their source.
    Claim,
    /// Robot accounts lose what they will not have, so the new access policy cannot grant anything through it.
    ReduceRobots,
    AccessPolicy,
    /// Robot accounts gain groups and secrets, through which the old access policy could have granted anything.
    ExtendRobots,
    /// Deletes the trust roots that neither image policy names, which frees their places.
    DeleteUnusedRoots,
    /// The trust roots that the old image policy does not name.
    UnusedRoots,
    ImagePolicy,
    UsedRoots,
    OtherPolicies,
    Pins,
    /// Objects lose their source.
    Release,
}

/// One change to the metadata.
pub(super) enum Step {
    Records(Vec<RecordChange>, Option<RecordAudit>),
    /// `base` is the account's revision before the first step.
    PutRobot {
        name: String,
        base: u64,
        robot: Box<Robot>,
    },
    SetPolicy {
        name: PolicyName,
        base: u64,
        text: String,
    },
    Command(Box<Command>),
}

/// The result of comparing a declaration with the cluster.
#[derive(Default)]
pub(super) struct Plan {
    pub(super) steps: Vec<(Phase, Step)>,
    pub(super) lease: Lease,
    pub(super) changes: Vec<ObjectChange>,
    /// Warnings about the changes.
    pub(super) warnings: Vec<String>,
    /// What is declared but has no effect. Unlike the warnings, this is also found when nothing changes.
    pub(super) skipped: Vec<String>,
    /// The members that have not confirmed a revocation among the changes.
    pub(super) unconfirmed: Vec<String>,
}

/// Builds a [`Plan`]. The modules for each kind of object add methods.
pub(super) struct Planner {
    pub(super) view: View,
    pub(super) input: Input,
    pub(super) plan: Plan,
    pub(super) errors: Vec<String>,
    /// The objects that keep or get this source.
    kept: BTreeSet<ObjectName>,
}

/// The relation of a declared object to the source that is applied.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Claim {
    /// The source has it, or it does not exist.
    Own,
    /// The source takes it over.
    Adopted,
}

impl Applier {
    /// Plans the changes from the current metadata.
    pub(super) async fn plan(&self, input: Input) -> Result<Plan, AdminError> {
        let (view, lease) = Lease::wait(self.metadata()).await?;
        let mut planner = Planner {
            view,
            input,
            plan: Plan { lease, ..Plan::default() },
            errors: Vec::new(),
            kept: BTreeSet::new(),
        };
        let (auth, metadata) = (self.auth.clone(), self.metadata().clone());
        let compare = move || {
            let changed = planner.compare_policies()?;
            let accounts = planner.plan_robots(&auth, changed.contains_key(&PolicyName::Access))?;
            planner.plan_roots(&metadata, changed.get(&PolicyName::Image))?;
            planner.plan_pins()?;
            planner.release_rest()?;
            planner.reject_leftovers()?;
            Ok::<_, AdminError>((planner, changed, accounts))
        };
        let (mut planner, changed, accounts) = blocking(compare).await?;
        planner.check_policies(self, &changed, accounts).await?;

        let Planner { view, input, mut plan, errors, .. } = planner;
        let is_shared =
            |change: &ObjectChange| change.object.parse().is_ok_and(|name| is_shared_object(&name));
        if !input.declaration.is_chart() && plan.changes.iter().any(is_shared) {
            check_primary(&view)?;
        }
        InvalidDeclaration::check(errors).map_err(|errors| AdminError::Conflict(errors.to_string()))?;
        if !plan.steps.is_empty() {
            self.metadata().check_level(RECORDS_LEVEL)?;
            if view.is_restoring()? {
                return Err(Rejection::Restoring.into());
            }
        }
        plan.steps.sort_by_key(|(phase, _)| *phase);
        Ok(plan)
    }
}

impl Planner {
    pub(super) fn step(&mut self, phase: Phase, step: Step) {
        self.plan.steps.push((phase, step));
    }

    pub(super) fn report(&mut self, name: &ObjectName, action: ChangeAction, diff: Vec<String>) {
        self.plan.changes.push(ObjectChange { object: name.to_string(), action, diff });
    }

    /// Keeps an object from being pruned or released.
    pub(super) fn keep(&mut self, name: &ObjectName) {
        self.kept.insert(name.clone());
    }

    /// Decides whether the source may have an object. `exists` is whether it exists, with or without a source.
    pub(super) fn may_claim(
        &self,
        name: &ObjectName,
        exists: bool,
    ) -> Result<Result<Claim, String>, StateError> {
        let declaration = &self.input.declaration;
        let origin = match Owner::of(&self.view, name)? {
            Some(owner) if owner.source == declaration.source => return Ok(Ok(Claim::Own)),
            Some(owner) if owner.is_locked => return Ok(Err(Owner::locked_message(name))),
            // A node of an earlier version ignores the lock, and has replaced the object.
            None if declaration.is_chart()
                && Owner::get(&self.view, &name.to_string())?.is_some_and(|it| it.value.is_locked) =>
            {
                return Ok(Ok(Claim::Own));
            }
            Some(owner) => format!("belongs to the source {}", owner.source),
            None if exists => "was made by hand".to_owned(),
            None => return Ok(Ok(Claim::Own)),
        };
        // The primary may have synced the same values first.
        let is_copy = declaration.is_chart() && is_shared_object(name) && self.view.is_secondary()?;
        Ok(match is_copy || declaration.adopted.contains(name) {
            true => Ok(Claim::Adopted),
            false => Err(format!("{name} {origin}: to take it over, add {name} to `policies.confirm.adopt`")),
        })
    }

    /// Like [`Planner::may_claim`], but records the error.
    pub(super) fn require_claim(
        &mut self,
        name: &ObjectName,
        exists: bool,
    ) -> Result<Option<Claim>, StateError> {
        self.keep(name);
        Ok(self.may_claim(name, exists)?.map_err(|why| self.errors.push(why)).ok())
    }

    /// Returns the change that gives an object this source and the details in `owner`, unless it has them.
    pub(super) fn owner_change(
        &self,
        name: &ObjectName,
        owner: Owner,
    ) -> Result<Option<RecordChange>, StateError> {
        let (key, declaration) = (name.to_string(), &self.input.declaration);
        let old = Owner::get(&self.view, &key)?.unwrap_or_default();
        let (source, unknown) = (declaration.source.clone(), old.value.unknown.clone());
        let owner = Owner { source, is_locked: declaration.is_chart(), unknown, ..owner };
        Ok((owner != old.value).then(|| owner.put(&key, old.revision)))
    }

    /// Gives an object this source before any object changes.
    pub(super) fn claim(&mut self, name: &ObjectName, claim: Claim, owner: Owner) -> Result<(), StateError> {
        self.keep(name);
        let Some(change) = self.owner_change(name, owner)? else { return Ok(()) };
        let audit = (claim == Claim::Adopted).then(|| {
            self.report(name, ChangeAction::Adopted, Vec::new());
            let source = format!("source {}", self.input.declaration.source);
            RecordAudit::new(kind::ADMIN, &name.to_string(), "adopted").with_reason(source)
        });
        self.step(Phase::Claim, Step::Records(vec![change], audit));
        Ok(())
    }

    /// Returns the objects of one kind that must be pruned, as mapped by `select`. Call it after claiming those in
    /// `field`, and with `is_listed` false if the declaration omits that field.
    pub(super) fn prunable<T>(
        &mut self,
        (field, is_listed): (&str, bool),
        select: fn(&ObjectName) -> Option<T>,
    ) -> Result<Vec<(ObjectName, T)>, StateError> {
        let mut found = Vec::new();
        for name in self.unclaimed()? {
            if let Some(selected) = select(&name)
                && Owner::of(&self.view, &name)?.is_some()
            {
                found.push((name, selected));
            }
        }
        if !is_listed && !found.is_empty() {
            self.errors.push(format!(
                "`{field}` is missing, but the source {} has {} of this kind, such as {}: to delete them all, write an \
                 empty list",
                self.input.declaration.source,
                pluralize(found.len() as u64, "object"),
                found[0].0
            ));
        }
        Ok(found)
    }

    /// Returns the objects to prune or release.
    fn unclaimed(&self) -> Result<Vec<ObjectName>, StateError> {
        if self.input.prune { self.undeclared() } else { Ok(Vec::new()) }
    }

    /// Returns the objects with a record of this source that it no longer declares.
    fn undeclared(&self) -> Result<Vec<ObjectName>, StateError> {
        let mut names = Vec::new();
        Owner::scan(&self.view, |key, owner| {
            let is_own = owner.value.source == self.input.declaration.source;
            // A kind of object from a later version is left alone.
            names.extend(key.parse().ok().filter(|name| is_own && !self.kept.contains(name)));
        })?;
        Ok(names)
    }

    /// Without `prune`, a run that succeeded would hide an account that was removed from the files and still works.
    fn reject_leftovers(&mut self) -> Result<(), StateError> {
        for name in if self.input.prune { Vec::new() } else { self.undeclared()? } {
            if Owner::of(&self.view, &name)?.is_some() {
                self.errors.push(format!(
                    "{name} belongs to the source {}, which no longer declares it: declare it again, or add --prune",
                    self.input.declaration.source
                ));
            }
        }
        Ok(())
    }

    /// Keeps a secondary from copying an object that its chart deletes.
    pub(super) fn remember_pruned(&mut self, object: &ObjectName) -> Result<(), StateError> {
        if !self.input.declaration.is_chart() || !self.view.is_secondary()? {
            return Ok(());
        }
        let Stored { revision, value } = Owner::get(&self.view, &object.to_string())?.unwrap_or_default();
        let owner = Owner { is_locked: false, is_pruned: true, ..value };
        self.keep(object);
        self.step(Phase::Claim, Step::Records(vec![owner.put(&object.to_string(), revision)], None));
        Ok(())
    }

    fn release_rest(&mut self) -> Result<(), StateError> {
        let is_secondary = self.view.is_secondary()?;
        for name in self.unclaimed()? {
            let owner = Owner::get(&self.view, &name.to_string())?;
            if is_secondary && owner.is_some_and(|owner| owner.value.is_pruned) {
                continue;
            }
            if matches!(name, ObjectName::Policy(_)) {
                self.report(&name, ChangeAction::Released, Vec::new());
            }
            let change = Owner::remove(&self.view, &name.to_string())?;
            self.step(Phase::Release, Step::Records(vec![change], None));
        }
        Ok(())
    }
}
