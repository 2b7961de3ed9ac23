//! Plans the changes of cache pins.

use trow_api_admin::types::apply::ChangeAction;
use trow_api_policy::declaration::ObjectName;
use trow_raft_state::StateError;
use trow_raft_types::Command;
use trow_raft_types::limits::PINS_MAX;

use super::owner::Owner;
use super::plan::{Phase, Planner, Step};

impl Planner {
    /// Plans the declared and the pruned pins.
    pub(super) fn plan_pins(&mut self) -> Result<(), StateError> {
        let (declared, mut add, mut remove) = (self.input.declaration.pins.clone(), Vec::new(), Vec::new());
        for image in declared.iter().flatten() {
            let (object, repo) = (ObjectName::Pin(image.clone()), image.name.as_stored());
            let exists = self.view.is_pinned(repo, &image.reference)?;
            // Two pins of one image are the same, so the pin of someone else is no conflict.
            let Ok(claim) = self.may_claim(&object, exists)? else {
                let why = "belongs to someone else, who can remove it: to take it over, add it to `policies.confirm.adopt`";
                self.plan.warnings.push(format!("{object} {why}"));
                continue;
            };
            self.claim(&object, claim, Owner::default())?;
            if !exists {
                self.report(&object, ChangeAction::Created, Vec::new());
                add.push((repo.clone(), image.reference.clone()));
            }
        }
        let select =
            |name: &ObjectName| if let ObjectName::Pin(image) = name { Some(image.clone()) } else { None };
        for (object, image) in self.prunable(("policies.pins", declared.is_some()), select)? {
            self.report(&object, ChangeAction::Deleted, Vec::new());
            remove.push((image.name.as_stored().clone(), image.reference));
        }
        if !add.is_empty() && self.view.pin_count()? + add.len() as u64 > PINS_MAX + remove.len() as u64 {
            self.errors.push(format!("there would be more than {PINS_MAX} cache pins: remove some"));
        }
        if !add.is_empty() || !remove.is_empty() {
            self.step(Phase::Pins, Step::Command(Command::SetPins { add, remove }.into()));
        }
        Ok(())
    }
}
