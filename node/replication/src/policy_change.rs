//! Sets the replication policy, and explains its effects.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use trow_api_admin::text::pluralize;
use trow_api_policy::access::AccessRules;
use trow_api_policy::replication::{Mode, ReplicationPolicy, Rule};
use trow_raft_consensus::blocking;
use trow_raft_state::{StateError, View};
use trow_raft_types::command::{RECORDS_LEVEL, SHARED_RECORD_LEVEL};
use trow_raft_types::limits::RECORD_CHANGES_MAX;
use trow_raft_types::replication::{RuleStep, WorkItem};
use trow_raft_types::{Command, Outcome, RecordChange, RepoName};

use crate::Replication;
use crate::error::RequestError;
use crate::finished;
use crate::ownership::{Owners, takes_over};
use crate::requests::READ_TIMEOUT;

/// How long `set` waits for records to be discarded. That continues afterwards.
const DISCARD_TIMEOUT: Duration = Duration::from_secs(10);

/// The effects of a new policy.
#[derive(Default)]
struct Effects {
    warnings: Vec<String>,
    /// The rules that keep their state and gain repositories.
    widened: BTreeSet<String>,
    /// The repositories that leave a record, each with a rule that has that record.
    uncovered: Vec<(String, RepoName)>,
    /// The records of the finished rules that are removed.
    finished: Vec<RecordChange>,
}

impl Replication {
    /// Sets the policy, which was parsed from `text`. Returns its revision and warnings.
    ///
    /// # Errors
    /// Fails if this node cannot use a rule's remote, or if `base` is not the current revision.
    pub async fn set_policy(
        &self,
        actor: &str,
        (policy, text): (ReplicationPolicy, String),
        base: Option<u64>,
    ) -> Result<(u64, Vec<String>), RequestError> {
        let rules = policy.rules.iter().map(Rule::spec).collect();
        let Effects { warnings, widened, uncovered, finished } = self.confirmed_effects(policy, None).await?;
        for changes in finished.chunks(RECORD_CHANGES_MAX) {
            self.commit(actor, Command::ChangeRecords { changes: changes.to_vec(), audit: None }).await?;
        }
        let revision =
            self.commit(actor, Command::SetReplication { base, document: text.into(), rules }).await?;
        self.widen(actor, widened).await;
        let discard = tokio::spawn(self.clone().discard(actor.to_owned(), revision, uncovered));
        let _ = tokio::time::timeout(DISCARD_TIMEOUT, discard).await;
        Ok((revision, warnings))
    }

    /// Returns the warnings that setting the policy would cause, under `access` or the current access rules.
    ///
    /// # Errors
    /// Fails if this node cannot use a rule's remote.
    pub async fn check_policy(
        &self,
        policy: ReplicationPolicy,
        access: Option<Arc<AccessRules>>,
    ) -> Result<Vec<String>, RequestError> {
        Ok(self.confirmed_effects(policy, access).await?.warnings)
    }

    async fn confirmed_effects(
        &self,
        policy: ReplicationPolicy,
        access: Option<Arc<AccessRules>>,
    ) -> Result<Effects, RequestError> {
        self.0.metadata.check_level(policy.level())?;
        self.0.metadata.confirm(READ_TIMEOUT).await?;
        let (this, access) = (self.clone(), access.map_or_else(|| self.0.access.get(), Ok)?);
        blocking(move || this.effects(&policy, &access)).await
    }

    fn effects(&self, policy: &ReplicationPolicy, access: &AccessRules) -> Result<Effects, RequestError> {
        let (view, mut effects) =
            (self.0.metadata.local(), Effects { warnings: policy.warnings.clone(), ..Effects::default() });
        let (before, is_shared) = (self.0.policy(&view)?.1, view.level()? >= SHARED_RECORD_LEVEL);
        let (old_owners, owners) = (Owners::of(&view, &before)?, Owners::of(&view, policy)?);
        effects.warnings.extend(check_role(&view, policy, &owners)?);
        if view.level()? >= RECORDS_LEVEL {
            effects.finished = finished::remember_finished(&view, &before, policy)?;
        }
        for rule in &policy.rules {
            effects
                .warnings
                .extend(self.check_rule(&view, rule, access)?.into_iter().chain(owners.warnings(rule)));
        }
        let successor = |old: &Rule| policy.rules.iter().find(|rule| rule.spec() == old.spec());
        for old in &before.rules {
            match (successor(old), view.rule(&old.name)?) {
                (Some(rule), _) if rule.may_cover_more_than(old) => {
                    effects.widened.insert(rule.name.clone());
                }
                (None, Some(row)) if !row.is_finished => effects.warnings.push(format!(
                    "the unfinished rule {} was removed or replaced, so its progress and its {} are dropped",
                    old.name,
                    if is_shared { "queue" } else { "record of local deletions" }
                )),
                _ => {}
            }
        }
        for transfer in old_owners.transfers(&owners) {
            effects.widened.insert(transfer.to.name.clone());
            effects.warnings.push(transfer.to_string());
        }
        for rule in before.rules.iter().filter_map(successor).filter(|rule| !rule.is_push) {
            effects.warnings.extend(dropped_items(&view, &owners, rule)?);
        }
        let remotes: BTreeSet<&String> =
            before.rules.iter().filter(|_| is_shared).map(|rule| &rule.remote).collect();
        for remote in remotes {
            let rules: Vec<&Rule> =
                policy.rules.iter().filter(|rule| rule.remote == *remote && !rule.is_push).collect();
            let mut repos = view.recorded_repos(&view.record_of_remote(remote)?)?;
            repos.retain(|repo| rules.iter().all(|rule| rule.source_name(repo).is_none()));
            let Some(example) = repos.first() else { continue };
            let others =
                if repos.len() > 1 { format!(" and {} more", repos.len() - 1) } else { String::new() };
            effects.warnings.push(format!(
                "no rule of the remote {remote} covers {example}{others} any more, so that record of local deletions \
                 is discarded: a later rule would copy the deleted images again"
            ));
            // The leader drops the whole record of a remote without rules.
            if let Some(rule) = rules.first() {
                effects.uncovered.extend(repos.into_iter().map(|repo| (rule.name.clone(), repo)));
            }
        }
        Ok(effects)
    }

    /// Fails if the rule cannot run, and otherwise returns a warning if there is one.
    fn check_rule(
        &self,
        view: &View,
        rule: &Rule,
        access: &AccessRules,
    ) -> Result<Option<String>, RequestError> {
        let name = &rule.name;
        if view.rule(name)?.is_some_and(|row| row.is_finished && row.identity == rule.spec().identity) {
            return Ok(Some(match rule.mode {
                Mode::Secondary => format!(
                    "the rule {name} is finished, and does not make this site read-only. Keep it until {0} has \
                     rejoined. To follow {0} again, give the rule a new name",
                    rule.remote
                ),
                _ => format!(
                    "the rule {name} is finished and copies nothing: remove it, or rename it to start over"
                ),
            }));
        }
        let remote = self
            .0
            .remote_under(rule, access)
            .map_err(|why| RequestError::Conflict(format!("rule {name}: {why}")))?;
        let is_public =
            || rule.examples(&access.patterns_for_anyone()).iter().any(|repo| access.lets_anyone_pull(repo));
        Ok((rule.mode != Mode::Secondary && remote.settings.connection.auth_file.is_some() && is_public()).then(|| {
            format!("the rule {name} pulls with credentials, but the access policy lets anyone pull some of its repositories")
        }))
    }

    /// Makes rules that have gained repositories start a pass, and no longer count as caught up.
    pub(crate) async fn widen(&self, actor: &str, rules: impl IntoIterator<Item = String>) {
        for rule in rules {
            let is_supported = self.0.metadata.check_level(SHARED_RECORD_LEVEL).is_ok();
            self.try_step(actor, &rule, if is_supported { RuleStep::Widen } else { RuleStep::RequestPass })
                .await;
        }
    }

    /// Discards the rows of these repositories. After a failure the rest is kept, until the policy is set again.
    async fn discard(self, actor: String, policy: u64, uncovered: Vec<(String, RepoName)>) {
        for (rule, repo) in uncovered {
            let has_rows = || {
                let view = self.0.metadata.local();
                view.rule(&rule)
                    .ok()
                    .flatten()
                    .is_some_and(|row| view.is_recorded(&row.record(), &repo).unwrap_or(false))
            };
            while has_rows() {
                if !self.try_step(&actor, &rule, RuleStep::Discard { repo: repo.clone(), policy }).await {
                    return;
                }
            }
        }
    }

    /// Proposes a step that follows a change which has already succeeded. Returns whether it was applied.
    async fn try_step(&self, actor: &str, rule: &str, step: RuleStep) -> bool {
        let Ok(Some(id)) = self.0.metadata.local().rule(rule).map(|row| row.map(|row| row.id)) else {
            return false;
        };
        let applied =
            self.0.metadata.propose(actor, Command::Replicate { rule: rule.to_owned(), id, step }).await;
        applied.is_ok_and(|applied| applied.outcome == Outcome::Done)
    }
}

/// Fails if the policy would make this site a secondary by accident, or promote it. Warns if it becomes read-only.
fn check_role(
    view: &View,
    policy: &ReplicationPolicy,
    owners: &Owners<'_>,
) -> Result<Option<String>, RequestError> {
    let (current, conflict) = (view.secondary_rule()?, |why| Err(RequestError::Conflict(why)));
    let is_secondary = |rule: &&&Rule| rule.mode == Mode::Secondary;
    if let Some(Rule { name, .. }) = owners.unfinished().iter().skip(1).find(is_secondary) {
        return conflict(format!(
            "the secondary rule {name} must precede all other unfinished rules with `from`"
        ));
    }
    if owners.unfinished().first().is_some_and(|rule| is_secondary(&rule))
        && let Some(Rule { name, .. }) = owners.unfinished().iter().find(|rule| rule.mode == Mode::Migrate)
    {
        return conflict(format!(
            "a secondary relays nothing, so the images that the migration {name} has not copied would get 404: finish \
             or remove that rule first"
        ));
    }
    match (owners.unfinished().first().filter(is_secondary), current) {
        (None, None) => Ok(None),
        (None, Some((name, _))) => conflict(format!(
            "removing the rule {name} would make this secondary writable: run `trow replication promote {name}` first"
        )),
        (Some(rule), Some((name, row))) if rule.name == name && rule.spec().identity == row.identity => {
            Ok(None)
        }
        (Some(Rule { name, .. }), _) if finished::restarted_rules(view, policy)?.contains(name) => {
            conflict(format!(
                "the rule {name} was finished earlier, and would make this site read-only again: remove it, or rename it \
             to follow a primary"
            ))
        }
        (Some(Rule { name, remote, .. }), _) => Ok(Some(format!(
            "the rule {name} makes this site read-only. To follow {remote}, run `trow replication approve {name}`. To \
             accept changes again, run `trow replication promote {name}`"
        ))),
    }
}

/// Returns a warning if a rule loses repositories whose queued images no other rule takes over.
fn dropped_items(view: &View, owners: &Owners<'_>, rule: &Rule) -> Result<Option<String>, StateError> {
    let Some(row) = view.rule(&rule.name)?.filter(|row| !row.is_finished) else { return Ok(None) };
    let (mut count, mut example) = (0, None);
    for repo in view.expected_repos(row.id)? {
        let owner = owners.owner(&repo);
        if owner.is_some_and(|owner| owner.name == rule.name) {
            continue;
        }
        for reference in view.queued_in(row.id, &repo, usize::MAX)? {
            let item = WorkItem::of(&repo, reference);
            if !owner.is_some_and(|owner| takes_over(owner, rule, &item)) {
                count += 1;
                example.get_or_insert(item);
            }
        }
    }
    Ok(example.map(|example| {
        format!(
            "the rule {0} loses repositories, so it drops {1} from its queue, such as {example}. No pass finds an \
             untagged image again: queue those with `trow replication run` once a rule covers them",
            rule.name,
            pluralize(count, "image")
        )
    }))
}
