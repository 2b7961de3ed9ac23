//! Compares the sites before an administrator starts or ends a `secondary` rule.

use std::collections::BTreeSet;
use std::sync::Arc;

use futures::{StreamExt as _, TryStreamExt as _, stream};
use trow_api_admin::text::pluralize;
use trow_api_admin::types::secondary::{Loss, Losses, SiteRole};
use trow_api_oci::records::Record as _;
use trow_raft_consensus::blocking;
use trow_raft_state::{StateError, View};
use trow_raft_types::replication::{PrimaryPosition, RuleStep, SecondaryStep};
use trow_raft_types::{Digest, Reference, RepoName};

use super::inventory::{Entry, Inventory};
use super::primary::Known;
use super::{Effect, Primary, SharedDifference, SharedState, acknowledgements};
use crate::error::{CopyError, RequestError};
use crate::finished::FinishedRule;
use crate::repository::Repo;
use crate::rule::RuleHandle;

/// The number of repositories that are compared at a time.
pub(super) const REPOSITORIES_AT_ONCE: usize = 8;

/// The repositories of both sites.
pub(super) struct Repositories {
    /// Those with the same inventory.
    pub(super) same: BTreeSet<RepoName>,
    pub(super) differing: BTreeSet<RepoName>,
    /// The state of this site that was compared.
    pub(super) view: View,
}

impl Repositories {
    pub(super) async fn compare(rule: &RuleHandle, primary: &Primary) -> Result<Repositories, CopyError> {
        let (mut theirs, cx) = (primary.repositories().await?, rule.cx.clone());
        blocking(move || {
            let (view, mut same, mut differing) = (cx.metadata.local(), BTreeSet::new(), BTreeSet::new());
            for own in cx.hashes.after(&view, None) {
                let (repo, hash) = own?;
                if theirs.remove(&repo) == Some(hash) { &mut same } else { &mut differing }.insert(repo);
            }
            differing.extend(theirs.into_keys());
            Ok(Repositories { same, differing, view })
        })
        .await
    }
}

/// Calls `find` with this site's and the primary's inventory of each repository that differs.
async fn differences<T: Send + 'static>(
    rule: &Arc<RuleHandle>,
    primary: &Primary,
    find: impl Fn(&Repo, &Inventory, &Inventory, Known) -> Result<Vec<T>, StateError> + Copy + Send + 'static,
) -> Result<Vec<T>, CopyError> {
    let compare = |name: RepoName| async move {
        let (repo, theirs) = (Repo::of_secondary(rule, &name), primary.inventory(&name).await?);
        let known = primary.known();
        Ok(blocking(move || find(&repo, &Inventory::read(&repo.view(), &name)?, &theirs, known)).await?)
    };
    let names = Repositories::compare(rule, primary).await?.differing;
    stream::iter(names).map(compare).buffered(REPOSITORIES_AT_ONCE).try_concat().await
}

/// Returns what following the primary would discard, and the position of the primary.
pub(crate) async fn losses(
    rule: &Arc<RuleHandle>,
    shared: &dyn SharedState,
) -> Result<(Losses, PrimaryPosition), RequestError> {
    let primary = Primary::observed(rule.clone());
    let was_in_use = was_in_use(rule)?;
    let find = move |repo: &Repo, own: &Inventory, theirs: &Inventory, known| {
        let returning = if was_in_use { returning_images(repo, own, theirs, known)? } else { Vec::new() };
        Ok([lost_images(repo, own, theirs), returning].concat())
    };
    let mut losses = differences(rule, &primary, find).await?;
    for SharedDifference { name, effect } in shared.differences(&primary, &mut Vec::new()).await? {
        let text = match effect {
            Effect::Added => "added, even if it was deleted here",
            Effect::Replaced => "replaced, even if it was restricted here",
            Effect::Deleted => "deleted",
        };
        losses.extend(
            (was_in_use || effect == Effect::Deleted).then(|| Loss { name, effect: text.to_owned() }),
        );
    }
    let known = primary.known();
    let Some(position) = known.position.filter(|_| known.role == Some(SiteRole::Primary)) else {
        return Err(RequestError::Conflict(format!(
            "{} has an unfinished secondary rule of its own, so it is no primary: finish or promote that rule first",
            rule.rule.remote
        )));
    };
    let text: String = losses.iter().map(|Loss { name, effect }| format!("{name} {effect}\n")).collect();
    let id = Digest::sha256(format!("{}\n{text}", position.cluster).as_bytes()).hex();
    Ok((Losses { id, losses }, position))
}

/// Returns whether this site may have revoked what the primary still has: it has images, or has had a role before.
fn was_in_use(rule: &RuleHandle) -> Result<bool, CopyError> {
    let view = rule.cx.metadata.local();
    Ok(view.next_repo("", None)?.is_some()
        || !acknowledgements::all(&view)?.is_empty()
        || view.record_summary(FinishedRule::KIND)?.count > 0
        || rule.row()?.primary().is_some())
}

fn lost_images(repo: &Repo, own: &Inventory, theirs: &Inventory) -> Vec<Loss> {
    let lost = own.iter().filter(|(reference, entry)| theirs.digest(reference) != Some(entry.digest));
    let loss = |(reference, entry): (&Reference, Entry)| Loss {
        name: repo.item(reference.clone()).to_string(),
        effect: if theirs.has(reference) {
            format!("moved away from {}", entry.digest)
        } else {
            "deleted".to_owned()
        },
    };
    lost.map(loss).collect()
}

/// Returns the references that only the primary has, unless they are known to be new.
fn returning_images(
    repo: &Repo,
    own: &Inventory,
    theirs: &Inventory,
    known: Known,
) -> Result<Vec<Loss>, StateError> {
    let (view, primary, mut losses) = (repo.view(), known.position.map(|it| it.cluster), Vec::new());
    let cluster = view.cluster()?;
    for (reference, entry) in theirs.iter().filter(|(reference, _)| !own.has(reference)) {
        // A promoted site has everything else from this one.
        let is_inherited = known
            .promoted_after
            .is_some_and(|after| Some(entry.order.id) != primary || entry.order.position < after);
        let was_here = is_inherited
            || Some(entry.order.id) == cluster
            || view.deleted(&repo.local, &entry.digest)?.is_some();
        losses.extend((was_here && !repo.is_purged(&entry.digest, 0)?).then(|| Loss {
            name: repo.item(reference.clone()).to_string(),
            effect: "added, even if it was deleted or purged here".to_owned(),
        }));
    }
    Ok(losses)
}

/// Returns the step that starts a held rule. `discard` is the ID of the losses that the administrator has accepted.
pub(crate) async fn approval(
    rule: &Arc<RuleHandle>,
    shared: &dyn SharedState,
    discard: Option<&str>,
) -> Result<RuleStep, RequestError> {
    let (Losses { id, losses }, position) = losses(rule, shared).await?;
    match losses.first() {
        Some(_) if discard.is_some_and(|accepted| accepted != id) => Err(RequestError::Conflict(
            "the primary has changed since the losses were listed: run the command again".to_owned(),
        )),
        Some(example) if discard.is_none() => Err(RequestError::Conflict(format!(
            "following the primary deletes or changes {}, such as {}: `trow replication approve {}` lists them",
            pluralize(losses.len() as u64, "item"),
            example.name,
            rule.rule.name
        ))),
        _ => Ok(RuleStep::Secondary(SecondaryStep::Approve(position))),
    }
}

/// Fails unless the primary is read-only, and everything that it has acknowledged is here.
pub(crate) async fn check_switchover(
    rule: &Arc<RuleHandle>,
    shared: &dyn SharedState,
) -> Result<(), RequestError> {
    let (primary, remote) = (Primary::observed(rule.clone()), &rule.rule.remote);
    // A change is certain to be in the lists only if the primary was read-only before they were read.
    primary.repositories().await?;
    let was_read_only = primary.known().role == Some(SiteRole::ReadOnly);
    let mut missing = differences(rule, &primary, missing_images).await?;
    missing.extend(shared.differences(&primary, &mut Vec::new()).await?.into_iter().map(|it| it.name));
    if !was_read_only || primary.known().role != Some(SiteRole::ReadOnly) {
        return Err(RequestError::Conflict(format!(
            "{remote} still accepts changes, which a switchover would lose: set a secondary rule there first. If \
             {remote} is lost, run `trow replication promote {}`",
            rule.rule.name
        )));
    }
    primary.check_role().await?;
    match missing.first() {
        Some(name) => {
            Err(RequestError::Conflict(format!("{name} differs from {remote}: run the command again")))
        }
        None => Ok(()),
    }
}

fn missing_images(
    repo: &Repo,
    own: &Inventory,
    theirs: &Inventory,
    _: Known,
) -> Result<Vec<String>, StateError> {
    let mut missing = Vec::new();
    for (reference, entry) in theirs.iter().filter(|(reference, _)| !own.matches(theirs, reference)) {
        missing
            .extend((!repo.is_purged(&entry.digest, 0)?).then(|| repo.item(reference.clone()).to_string()));
    }
    Ok(missing)
}
