//! Compares a rule's source with this registry: what the source lists now, and what was queued. Changes nothing.

mod image;

use std::collections::{BTreeSet, HashSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures::{Stream, StreamExt as _, stream};
use parking_lot::Mutex;
use tokio::sync::mpsc;
use trow_api_admin::text::truncate;
use trow_api_admin::types::replication::{Finding, VerifyCounts, VerifyEvent, VerifyResult};
use trow_api_oci::migration::Progress;
use trow_api_policy::replication::Mode;
use trow_api_spec::image::attachment::Subject;
use trow_raft_types::name::CACHED_PREFIX;
use trow_raft_types::{Digest, Reference, Tag};

use crate::error::CopyError;
use crate::ownership::Owners;
use crate::repository::{DEPTH_MAX, Repo, TagList, twice};
use crate::rule::RuleHandle;
use crate::secondary::{self, SharedState};
use crate::{pass, push};
use image::Checker;
pub(crate) use image::Verdict;

const REPOSITORIES_AT_ONCE: usize = 4;
pub(crate) const REFERENCES_AT_ONCE: usize = 8;
/// The number of failed checks after which the source is assumed to be down.
const FAILURES_MAX: u64 = 100;

pub(crate) struct Verification {
    pub(crate) rule: Arc<RuleHandle>,
    events: mpsc::Sender<VerifyEvent>,
    counts: Mutex<VerifyCounts>,
    notes: Mutex<HashSet<String>>,
    /// The blobs whose replicas were found, or whose size is counted.
    blobs: Mutex<HashSet<Digest>>,
    has_checked_case: AtomicBool,
    has_dismissed: AtomicBool,
}

/// Starts a verification, which ends when the stream is dropped.
pub(crate) fn start(rule: Arc<RuleHandle>, shared: Arc<dyn SharedState>) -> impl Stream<Item = VerifyEvent> {
    let (events, mut receiver) = mpsc::channel(64);
    let (counts, notes, blobs, has_checked_case, has_dismissed) = Default::default();
    let verification = Verification { rule, events, counts, notes, blobs, has_checked_case, has_dismissed };
    tokio::spawn(async move {
        let counts = || *verification.counts.lock();
        let progress = async {
            while verification.events.send(VerifyEvent::Progress(counts())).await.is_ok() {
                tokio::time::sleep(Duration::from_secs(1)).await;
            }
        };
        let run = async {
            match verification.rule.is_secondary() {
                true => secondary::verify::run(&verification, &*shared).await,
                false if verification.rule.rule.is_push => push::verify::run(&verification).await,
                false => verification.run().await,
            }
        };
        tokio::select! {
            () = progress => return,
            () = run => {}
        }
        let _ = verification.events.send(VerifyEvent::Done(counts())).await;
    });
    stream::poll_fn(move |context| receiver.poll_recv(context))
}

impl Verification {
    async fn run(&self) {
        let (rule, remote) = (&self.rule.rule, format!("remote {}", self.rule.rule.remote));
        let (mut names, migration) = match pass::source_repositories(&self.rule).await {
            Ok(found) => found,
            Err(error) => return self.report(remote, Verdict(VerifyResult::Failed, error.to_string())).await,
        };
        // These are normally the cached upstream images of another Trow.
        let is_cached = |name: &String| {
            name.starts_with(CACHED_PREFIX)
                && rule.local_name(name).is_none_or(|name| self.rule.cx.is_reserved(&name))
        };
        let skipped: Vec<String> = names.extract_if(.., is_cached).collect();
        if let Some(first) = skipped.first() {
            let (count, first) = (skipped.len(), truncate(first, 300));
            self.note(format!(
                "names under {CACHED_PREFIX} are reserved, so {count} of the source's repositories, such as {first}, \
                 are not copied or checked: to copy them, add a rule with `prefix`"
            ))
            .await;
        }
        if names.is_empty() {
            let why = "no repository matches the rule: check `repos`, and that the credentials may list the repositories";
            return self.report(remote, Verdict(VerifyResult::Failed, why.to_owned())).await;
        }
        self.check_source_migration(&remote, migration).await;
        stream::iter(names).for_each_concurrent(REPOSITORIES_AT_ONCE, |name| self.repository(name)).await;
        let counts = *self.counts.lock();
        if counts.same + counts.changed_here + counts.problems() == 0
            && !self.has_dismissed.load(Ordering::Relaxed)
        {
            let why =
                "no image matches the rule: check its filters, and that the credentials may list the tags";
            self.report(remote, Verdict(VerifyResult::Failed, why.to_owned())).await;
        }
        self.note_if_given_up().await;
        if rule.has_wildcard() && !rule.reads_catalog() {
            self.note(
                "with `catalog: false`, only repositories that were named or pulled are checked".to_owned(),
            )
            .await;
        }
        self.note(
            "untagged images cannot be listed, so only those that were named or pulled are checked"
                .to_owned(),
        )
        .await;
        if rule.mode == Mode::Migrate {
            let imports = "if the source is another Trow, its imported upstream images under f/ are not migrated: move \
                           them with `trow export` and `trow import`";
            self.note(imports.to_owned()).await;
        }
        let owners = Owners::of(&self.rule.cx.metadata.local(), &self.rule.policy);
        for transfer in owners.iter().flat_map(|owners| owners.transfers(&owners.finishing(&rule.name))) {
            self.note(format!("when this rule is finished, {transfer}")).await;
        }
    }

    /// Reports a source that is a Trow cluster under migration, which lists only the images that it has copied.
    async fn check_source_migration(&self, name: &str, migration: Option<Progress>) {
        let why = "the source is itself being migrated, and does not list the images that it has not copied";
        match migration {
            Some(Progress::Incomplete) => {
                let verdict =
                    Verdict(VerifyResult::Failed, format!("{why}: let its migration catch up first"));
                self.report(name.to_owned(), verdict).await;
            }
            Some(Progress::CaughtUp) => {
                self.note(format!("{why}, although its last pass was complete")).await
            }
            None => {}
        }
    }

    pub(crate) async fn note_if_given_up(&self) {
        if self.has_given_up() {
            self.note(format!("stopped after {FAILURES_MAX} failures, so the counts are incomplete")).await;
        }
    }

    /// Counts a blob that remains to be copied, unless it is already counted.
    pub(crate) fn count_to_copy(&self, blob: Digest, size: u64) {
        if self.blobs.lock().insert(blob) {
            let mut counts = self.counts.lock();
            counts.bytes_to_copy = counts.bytes_to_copy.saturating_add(size);
        }
    }

    pub(crate) fn has_given_up(&self) -> bool {
        self.counts.lock().failed >= FAILURES_MAX
    }

    async fn repository(&self, name: String) {
        if !self.has_given_up()
            && let Err(error) = self.check_repository(&name).await
        {
            self.report(truncate(&name, 300).into_owned(), error.into()).await;
        }
    }

    async fn check_repository(&self, name: &str) -> Result<(), CopyError> {
        let unsupported = |why: &str| CopyError::Unsupported(why.to_owned());
        let local = self
            .rule
            .rule
            .local_name(name)
            .ok_or_else(|| unsupported("the repository name is not valid here"))?;
        match self.rule.earlier_owner(&local)? {
            Some(other) if other.has_same_source(&self.rule.rule, &local) => {
                self.note(format!("the repositories of the earlier rule {} are not checked", other.name))
                    .await;
                return Ok(());
            }
            Some(other) => {
                return Err(unsupported(&format!("{local} belongs to the earlier rule {}", other.name)));
            }
            None => {}
        }
        let reserved = || unsupported("the name is reserved here, or is an upstream prefix: use `prefix`");
        let repo = Repo::new(&self.rule, &local)?.ok_or_else(reserved)?;
        let (names, migration) = repo.tag_listing().await?;
        self.check_source_migration(local.as_str(), migration).await;
        let is_dismissed = repo.is_still_dismissed(&names)?;
        if is_dismissed {
            self.has_dismissed.store(true, Ordering::Relaxed);
            self.note(format!("{local} was dismissed, and the source still has no tags for it")).await;
        }
        // The catalog may be the only evidence that the repository exists, so a denial is an error.
        let names = if is_dismissed { Some(Vec::new()) } else { names? };
        if names.is_none() {
            self.report(local.to_string(), repo.no_tag_list().into()).await;
        }
        let list: TagList = names.into_iter().flatten().collect();
        for tag in &list.invalid {
            self.report(
                format!("{local}:{}", truncate(tag, 200)),
                unsupported("the tag is not valid").into(),
            )
            .await;
        }
        self.check_case(&repo, &list.tags).await;
        let checker = Checker::new(self, &repo)?;
        let (selected, mut attachments) = self.rule.rule.select_tags(list.tags);
        let mut next: BTreeSet<Reference> = selected.into_iter().map(Reference::Tag).collect();
        next.extend(list.digests.into_iter().map(Reference::Digest));
        let mut unlisted = if is_dismissed { checker.queued.clone() } else { checker.known()? };
        unlisted.retain(|reference| !next.contains(reference));
        attachments.retain(|tag| !unlisted.contains(&Reference::Tag(tag.clone())));
        // Each round checks the attachments of the manifests that the previous one found.
        for round in 0..=DEPTH_MAX {
            stream::iter(next)
                .for_each_concurrent(REFERENCES_AT_ONCE, |one| self.reference(&checker, one, true))
                .await;
            if round == 0 {
                unlisted
                    .retain(|one| !matches!(one, Reference::Digest(digest) if checker.has_checked(digest)));
                stream::iter(std::mem::take(&mut unlisted))
                    .for_each_concurrent(REFERENCES_AT_ONCE, |one| self.reference(&checker, one, false))
                    .await;
            }
            let found = checker.take_found();
            let subjects: BTreeSet<Subject> = found.iter().map(Subject::of).collect();
            let is_attached =
                |tag: &mut _| Subject::from_tag_name(tag).is_some_and(|subject| subjects.contains(&subject));
            let tags: Vec<_> = attachments.extract_if(.., is_attached).map(Reference::Tag).collect();
            let referrers = stream::iter(found).map(|subject| self.referrers(&repo, subject));
            let referrers = referrers.buffer_unordered(REFERENCES_AT_ONCE).concat().await;
            next = referrers
                .into_iter()
                .filter(|digest| !checker.has_checked(digest))
                .map(Reference::Digest)
                .chain(tags)
                .collect();
            if next.is_empty() {
                return Ok(());
            }
        }
        Err(unsupported("its attachments are nested too deeply"))
    }

    /// Warns if the source ignores the case of tags. Gitea then lists them in lower case, not as clients pull them.
    async fn check_case(&self, repo: &Repo, tags: &[Tag]) {
        let has_capital = |tag: &Tag| tag.as_str().contains(|letter: char| letter.is_ascii_uppercase());
        let upper = |tag: &Tag| tag.as_str().to_ascii_uppercase().parse().ok().filter(has_capital);
        let Some(upper) = tags.iter().find_map(upper).filter(|_| !tags.iter().any(has_capital)) else {
            return;
        };
        if self.has_checked_case.swap(true, Ordering::Relaxed) {
            return;
        }
        match repo.resolve(&Reference::Tag(upper)).await {
            Ok(None) => {}
            Err(_) => self.has_checked_case.store(false, Ordering::Relaxed),
            Ok(Some(_)) => {
                self.note(format!(
                    "the source ignores the case of tags, but Trow does not, so 1.0-SNAPSHOT is copied only as \
                     1.0-snapshot: queue each tag that clients write with capitals, with `trow replication run {} \
                     REPO:TAG`, or retag its copy if the rule is finished",
                    self.rule.rule.name
                ))
                .await;
            }
        }
    }

    /// Checks a reference. Unless it `is_listed` or queued, it may have been deleted at the source.
    async fn reference(&self, checker: &Checker<'_>, reference: Reference, is_listed: bool) {
        if self.has_given_up() {
            return;
        }
        let verdict = match checker.reference(&reference).await {
            Ok(Some(verdict)) => verdict,
            Ok(None) if is_listed => {
                CopyError::Broken("the source lists it, but does not serve it".into()).into()
            }
            Ok(None) => return,
            Err(error) => error.into(),
        };
        self.report(checker.repo.item(reference).to_string(), verdict).await;
    }

    async fn referrers(&self, repo: &Repo, subject: Digest) -> Vec<Digest> {
        if self.has_given_up() {
            return Vec::new();
        }
        match verified_referrers(repo, &subject).await {
            Ok(Some(referrers)) => return referrers,
            Ok(None) => {
                self.note("the source has no referrers API, so attachments were found by their tags".into())
                    .await
            }
            Err(error) => {
                let verdict = Verdict(VerifyResult::Failed, format!("failed to list its referrers: {error}"));
                self.report(repo.item(Reference::Digest(subject)).to_string(), verdict).await;
            }
        }
        Vec::new()
    }

    /// Returns whether a reachable node stores the blob.
    pub(crate) async fn is_reachable(&self, blob: &Digest) -> Result<bool, CopyError> {
        if !self.blobs.lock().contains(blob)
            && self.rule.cx.blobs.locate_replicas(blob).await?.confirmed.is_empty()
        {
            return Ok(false);
        }
        self.blobs.lock().insert(*blob);
        Ok(true)
    }

    pub(crate) async fn report(&self, image: String, Verdict(result, reason): Verdict) {
        self.counts.lock().add(result);
        if result != VerifyResult::Same {
            let _ = self.events.send(VerifyEvent::Finding(Finding { image, result, reason })).await;
        }
    }

    /// Sends a note, unless it was sent before.
    pub(crate) async fn note(&self, text: String) {
        if self.notes.lock().insert(text.clone()) {
            let _ = self.events.send(VerifyEvent::Note { text }).await;
        }
    }
}

/// Like [`Repo::referrers`], but a missing API is also an error if only other repositories have had it.
async fn verified_referrers(repo: &Repo, subject: &Digest) -> Result<Option<Vec<Digest>>, CopyError> {
    match repo.referrers(subject, false).await? {
        None if !repo.remote_has_referrers_api()? => Ok(None),
        // The source has deleted the manifest.
        None if twice(|| async { repo.resolve(&Reference::Digest(*subject)).await }).await?.is_none() => {
            Ok(Some(Vec::new()))
        }
        None => Err(CopyError::Rejected(format!(
            "the remote {} has served the referrers API before, but not for {}: check the proxy in front of it",
            repo.rule.rule.remote, repo.source
        ))),
        found => Ok(found),
    }
}
