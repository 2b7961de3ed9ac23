//! Plans the changes of trust roots.

use std::collections::BTreeSet;

use trow_api_admin::types::apply::ChangeAction;
use trow_api_oci::records::Record as _;
use trow_api_oci::trust_roots::{StoredRoot, find};
use trow_api_policy::declaration::{DeclaredPolicy, ObjectName, RootContent, normalized};
use trow_api_policy::signature::sigstore::built_in;
use trow_raft_consensus::Metadata;
use trow_raft_state::StateError;

use super::owner::Owner;
use super::plan::{Phase, Planner, Step};
use crate::trust_roots::{Import, OWN_MAX, deletion, named_in};

/// The trust roots that the image policy names, before and after the change.
struct Used {
    before: BTreeSet<String>,
    after: BTreeSet<String>,
    policy_changes: bool,
}

impl Planner {
    /// Plans the declared and the pruned roots. `image_policy` is the new image policy, if that changes.
    pub(super) fn plan_roots(
        &mut self,
        metadata: &Metadata,
        image_policy: Option<&DeclaredPolicy>,
    ) -> Result<(), StateError> {
        let before = self
            .view
            .policy()?
            .map(|row| named_in(&String::from_utf8_lossy(&row.document)))
            .unwrap_or_default();
        let after = image_policy.map_or_else(|| before.clone(), |policy| named_in(&policy.text));
        let used = Used { before, after, policy_changes: image_policy.is_some() };
        let (declared, mut stored) = (self.input.declaration.trust_roots.clone(), BTreeSet::new());
        StoredRoot::scan(&self.view, |name, _| stored.extend([name.to_owned()]))?;
        for (name, content) in declared.iter().flatten() {
            stored.insert(name.clone());
            self.plan_root(metadata, name, content, &used)?;
        }
        let select = |name: &ObjectName| {
            if let ObjectName::TrustRoot(name) = name { Some(name.clone()) } else { None }
        };
        for (object, name) in self.prunable(("policies.trustRoots", declared.is_some()), select)? {
            if used.after.contains(&name) {
                self.keep(&object);
                self.plan.skipped.push(format!(
                    "{object} is no longer declared, but is kept because the image policy names it"
                ));
                continue;
            }
            let phase = if used.before.contains(&name) { Phase::UsedRoots } else { Phase::DeleteUnusedRoots };
            stored.retain(|other| *other != name || phase == Phase::UsedRoots);
            let (changes, audit) = deletion(&self.view, &name)?;
            self.report(&object, ChangeAction::Deleted, Vec::new());
            self.remember_pruned(&object)?;
            self.step(phase, Step::Records(changes, Some(audit)));
        }
        if stored.iter().filter(|name| built_in(name).is_none()).count() > OWN_MAX {
            self.errors
                .push(format!("there would be more than {OWN_MAX} additional trust roots: delete one first"));
        }
        Ok(())
    }

    fn plan_root(
        &mut self,
        metadata: &Metadata,
        name: &str,
        content: &RootContent,
        used: &Used,
    ) -> Result<(), StateError> {
        let (object, old) =
            (ObjectName::TrustRoot(name.to_owned()), StoredRoot::get(&self.view, name)?.unwrap_or_default());
        let Some(claim) = self.require_claim(&object, old.value.is_imported)? else { return Ok(()) };
        let json = match content {
            RootContent::Json(json) => json.clone(),
            RootContent::File(_) => normalized(self.input.root_files.get(name).map_or("", String::as_str)),
        };
        if old.value.is_imported {
            self.claim(&object, claim, Owner { created_at: old.value.at, ..Owner::default() })?;
            if normalized(&old.value.json) == json {
                return Ok(());
            }
        }
        let is_replaced = find(&self.view, name)?.is_some_and(|current| normalized(&current) != json);
        if is_replaced && used.policy_changes && used.before.contains(name) && used.after.contains(name) {
            self.errors.push(format!(
                "{object} and the image policy that names it cannot change together, because either order could admit \
                 images that neither state admits: apply one, and then the other"
            ));
        }
        let import = match Import::new(metadata, name, json) {
            Ok(import) => import,
            Err(why) => {
                self.errors.push(format!("{object}: {why}"));
                return Ok(());
            }
        };
        let owner = Owner { created_at: import.root.at, ..Owner::default() };
        let changes =
            [import.root.put(name, old.revision)].into_iter().chain(self.owner_change(&object, owner)?);
        let phase = if used.before.contains(name) { Phase::UsedRoots } else { Phase::UnusedRoots };
        self.step(phase, Step::Records(changes.collect(), Some(import.audit)));
        let action = if old.value.is_imported { ChangeAction::Updated } else { ChangeAction::Created };
        self.report(&object, action, Vec::new());
        self.plan.warnings.extend(import.warning);
        Ok(())
    }
}
