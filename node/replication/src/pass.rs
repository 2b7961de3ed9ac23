//! A pass: finds the source's repositories, lists each of them, and queues what differs.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures::{StreamExt as _, TryStreamExt as _, stream};
use tokio::time::sleep;
use trow_api_oci::migration::Progress;
use trow_api_spec::image::attachment::Subject;
use trow_cache::upstream::UpstreamError;
use trow_cache::upstream::remote::Listing;
use trow_raft_consensus::blocking;
use trow_raft_state::StateError;
use trow_raft_state::replication::{Lane, QueueRow};
use trow_raft_types::replication::{QUEUE_BATCH, QueueCause, RuleStep, WorkItem};
use trow_raft_types::{Digest, Reference, Tag};

use crate::error::CopyError;
use crate::repository::{Repo, TagList};
use crate::rule::RuleHandle;

/// The number of waiting references at which a pass pauses.
pub(crate) const WAITING_MAX: u64 = 10_000;
/// The number of concurrent requests while a repository is compared.
const REQUESTS: usize = 8;

/// Records the start of a pass. A requested pass also retries the failed items.
pub(crate) async fn begin(rule: &RuleHandle, is_requested: bool) -> Result<(), CopyError> {
    if is_requested {
        let (view, id) = (rule.cx.metadata.local(), rule.id);
        rule.enqueue(&blocking(move || view.lane(id, Lane::Failed, usize::MAX)).await?, QueueCause::Request)
            .await?;
    }
    rule.commit(if is_requested { RuleStep::BeginPass } else { RuleStep::BeginScheduledPass }).await?;
    // That may have consumed the request of a new policy. The next worker repeats a pass that has not read the catalog.
    rule.ensure_current()
}

/// Starts a pass, by queuing a listing of each repository.
pub(crate) async fn start(rule: Arc<RuleHandle>, is_requested: bool) -> Result<(), CopyError> {
    begin(&rule, is_requested).await?;
    crate::secondary::rescue::check_history(&rule).await?;
    let (names, selector) = (source_repositories(&rule).await?.0, rule.clone());
    let listings = blocking(move || {
        let mut listings = Vec::new();
        for local in names.iter().filter_map(|name| selector.rule.local_name(name)) {
            listings.extend(Repo::new(&selector, &local)?.map(|_| WorkItem::listing(&local)));
        }
        Ok::<_, StateError>(listings)
    });
    rule.enqueue(&listings.await?, QueueCause::Pass).await?;
    rule.commit(RuleStep::EndCatalog).await
}

/// Returns the names that the rule selects: from the catalog, from the rule itself, and from earlier work. The last
/// kind covers a catalog that is incomplete. Also returns what the catalog says about the source's own migration.
pub(crate) async fn source_repositories(
    rule: &Arc<RuleHandle>,
) -> Result<(BTreeSet<String>, Option<Progress>), CopyError> {
    let (mut names, mut migration, remote) = (Vec::new(), None, &rule.rule.remote);
    if rule.rule.reads_catalog() {
        let advice = "use credentials that may read it, or set `catalog: false` and name the repositories";
        Listing { names, migration } = match rule.remote()?.background.catalog().await {
            Ok(Some(listing)) => listing,
            Ok(None) => {
                return Err(CopyError::Rejected(format!("remote {remote}: it has no catalog; {advice}")));
            }
            Err(UpstreamError::Denied(_)) => {
                rule.remote()?.background.check_login(&"catalog".parse().expect("a valid name")).await?;
                return Err(CopyError::Rejected(format!(
                    "remote {remote}: access to the catalog is denied; {advice}"
                )));
            }
            Err(other) => return Err(CopyError::Rejected(format!("failed to read the catalog: {other}"))),
        };
    }
    let (view, rule) = (rule.cx.metadata.local(), rule.clone());
    blocking(move || {
        let earlier = view.expected_repos(rule.id)?;
        let earlier = earlier.iter().filter_map(|local| Some(rule.rule.source_name(local)?.to_string()));
        let selected = names.into_iter().filter(|name| rule.rule.selects(name));
        Ok((selected.chain(rule.rule.named_repos()).chain(earlier).collect(), migration))
    })
    .await
}

/// A request that shows whether something must be queued.
enum Check {
    /// Whether the source has a reference with another digest than was seen, if any.
    Reference(Reference),
    /// Whether a manifest has new referrers.
    Referrers(Digest),
}

/// The result of a [`Check`].
enum Checked {
    /// The references to queue.
    Differing(Vec<Reference>),
    /// The source has listed this tag, but responds with 404.
    Unserved(Tag),
}

/// Lists a repository, queues the references that differ, and removes the listing's queue row.
pub(crate) async fn list(repo: &Repo, queued: &QueueRow) -> Result<(), CopyError> {
    let differing = match repo.tags().await? {
        Some(list) => compare(repo, list).await?,
        None => BTreeSet::new(),
    };
    let is_urgent = queued.is_in(Lane::UrgentListing);
    let items: Vec<WorkItem> = differing.into_iter().map(|reference| repo.item(reference)).collect();
    for batch in items.chunks(QUEUE_BATCH) {
        while !is_urgent && repo.rule.row()?.waiting >= WAITING_MAX {
            sleep(Duration::from_millis(500)).await;
        }
        repo.rule.enqueue(batch, if is_urgent { QueueCause::Deletion } else { QueueCause::Pass }).await?;
    }
    repo.rule.commit(RuleStep::Listed { repo: repo.local.clone(), completes: queued.revision }).await
}

/// Returns the references that are new or have changed at the source.
async fn compare(repo: &Repo, list: TagList) -> Result<BTreeSet<Reference>, CopyError> {
    let lister = repo.clone();
    let Plan { unseen: mut differing, mut checks, attachments } =
        blocking(move || plan(&lister, list)).await?;
    // This holds for one listing. A proxy may be at fault, and other repositories may have the API.
    if lacks_referrers_api(repo, &checks).await? {
        if repo.has_referrers_api()? {
            return Err(repo.no_referrers_api());
        }
        checks.retain(|check| !matches!(check, Check::Referrers(_)));
    }
    let mut checks = stream::iter(checks).map(|check| run_check(repo, check)).buffer_unordered(REQUESTS);
    let mut unserved = BTreeSet::new();
    while let Some(checked) = checks.try_next().await? {
        match checked {
            Checked::Differing(references) => differing.extend(references),
            Checked::Unserved(tag) => drop(unserved.insert(tag)),
        }
    }
    // A tag that was deleted since the first list would fail forever.
    if !unserved.is_empty() {
        let listed = repo.tags().await?.unwrap_or_default().tags;
        differing.extend(listed.into_iter().filter(|tag| unserved.contains(tag)).map(Reference::Tag));
    }
    let mut listed = repo.rule.remote()?.listed_attachments.lock();
    listed.remove(&repo.local);
    listed.extend(
        (!differing.is_empty() && !attachments.is_empty()).then(|| (repo.local.clone(), attachments)),
    );
    Ok(differing)
}

/// Returns whether the source has no referrers API for a manifest that it serves.
async fn lacks_referrers_api(repo: &Repo, checks: &[Check]) -> Result<bool, CopyError> {
    let (mut tagged, mut any) = (None, None);
    for check in checks {
        match check {
            Check::Reference(tag @ Reference::Tag(_)) if tagged.is_none() => tagged = repo.state(tag)?.seen,
            Check::Referrers(subject) => any = Some(*subject),
            Check::Reference(_) => {}
        }
    }
    let Some(subject) = any.map(|any| tagged.unwrap_or(any)) else { return Ok(false) };
    Ok(repo.remote()?.lacks_referrers_api(&repo.source, &subject).await?
        && matches!(repo.resolve(&Reference::Digest(subject)).await, Ok(Some(_))))
}

/// What to do about a tag list.
struct Plan {
    /// The references that were never seen.
    unseen: BTreeSet<Reference>,
    /// The checks for all others.
    checks: Vec<Check>,
    /// The attachment tags that are wanted only if their subject is copied.
    attachments: BTreeSet<Tag>,
}

fn plan(repo: &Repo, list: TagList) -> Result<Plan, StateError> {
    let (view, mut checks, mut subjects) = (repo.view(), Vec::new(), BTreeSet::new());
    let seen = repo.seen()?;
    for reference in &seen {
        let Reference::Digest(digest) = *reference else { continue };
        let Some(row) = view.manifest(&repo.local, &digest)? else { continue };
        subjects.insert(Subject::of(&digest));
        checks.push(Check::Referrers(digest));
        let absent = row.children.into_iter().map(Reference::Digest).filter(|child| !seen.contains(child));
        checks.extend(absent.map(Check::Reference));
    }
    let (selected, attachments) = repo.rule.rule.select_tags(list.tags);
    let is_wanted =
        |tag: &Tag| Subject::from_tag_name(tag).is_some_and(|subject| subjects.contains(&subject));
    let (wanted, attachments): (BTreeSet<Tag>, _) = attachments.into_iter().partition(is_wanted);
    let tags = selected.into_iter().chain(wanted).map(Reference::Tag);
    let listed: BTreeSet<Reference> = tags.chain(list.digests.into_iter().map(Reference::Digest)).collect();
    let mut unseen = BTreeSet::new();
    for reference in listed {
        match seen.contains(&reference) {
            true => checks.push(Check::Reference(reference)),
            false => drop(unseen.insert(reference)),
        }
    }
    Ok(Plan { unseen, checks, attachments })
}

/// If the request fails for one image only, that image is queued, and fails there.
async fn run_check(repo: &Repo, check: Check) -> Result<Checked, CopyError> {
    let (reference, error) = match check {
        Check::Reference(reference) => match (repo.resolve(&reference).await, reference) {
            (Ok(None), reference) if repo.is_dismissed(&reference)? => {
                return Ok(Checked::Differing(Vec::new()));
            }
            (Ok(None), Reference::Tag(tag)) => return Ok(Checked::Unserved(tag)),
            (Ok(source), reference) => {
                let is_new = source.is_some() && source != repo.state(&reference)?.seen;
                return Ok(Checked::Differing(Vec::from_iter(is_new.then_some(reference))));
            }
            (Err(error), reference) => (reference, error),
        },
        Check::Referrers(subject) => match repo.find_referrers(&subject, false).await {
            Ok(referrers) => {
                let mut unseen = Vec::new();
                for referrer in referrers.into_iter().map(Reference::Digest) {
                    unseen.extend(repo.state(&referrer)?.seen.is_none().then_some(referrer));
                }
                return Ok(Checked::Differing(unseen));
            }
            Err(error) => (Reference::Digest(subject), error),
        },
    };
    match repo.diagnose(error).await {
        error @ (CopyError::Outage(..) | CopyError::Local(_)) => Err(error),
        _ => Ok(Checked::Differing(vec![reference])),
    }
}
