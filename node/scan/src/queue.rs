//! Derives the worker's queue from the metadata, and records requests.
//!
//! There are no leases, so a second worker only repeats the work.

use std::collections::{HashMap, HashSet};

use trow_api_admin::text::truncate;
use trow_api_admin::types::scan::worker::{DatabaseSource, Poll, QueuedImage, ScanQueue, WorkerState};
use trow_api_oci::records::{self, Record as _, Update, UpdateError};
use trow_api_spec::repository_resolver::Namespace;
use trow_raft_state::{StateError, View};
use trow_raft_types::command::{SCAN_LEVEL, SYSTEM};
use trow_raft_types::{Digest, Rejection, RepoName, clock};

use crate::image::Part;
use crate::inventory::{Image, Inventory};
use crate::names::{self, pull_name};
use crate::records::{MINUTE, ScanRequest, ScanResult, Work, Worker};
use crate::settings::{DatabaseName, Settings};
use crate::submit::{ERROR_MAX, check_scanner};
use crate::{ScanError, Scans};

/// The number of images in one response.
const BATCH: usize = 20;
/// How often the time of the worker's last contact is written.
const CONTACT_INTERVAL: u64 = 5 * MINUTE;

/// Who wants a scan.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Requester {
    /// A person or a script, for whom a failed scan is repeated immediately.
    User,
    /// The same, who also wants a new SBOM.
    Recreate,
    /// An admission review. Controllers repeat these, so a failed scan is not repeated early.
    Review,
}

impl Scans {
    /// Records the worker's state, and returns its next images.
    ///
    /// # Errors
    /// Fails if scanning is disabled, the state is invalid, or there is no quorum.
    pub async fn poll(&self, Poll { mut state, scanning, is_first }: Poll) -> Result<ScanQueue, ScanError> {
        self.check_enabled()?;
        self.parts.metadata.check_level(SCAN_LEVEL)?;
        check_scanner(&state.scanner, state.database.max(state.java_database).unwrap_or_default())?;
        state.error = state.error.map(|why| truncate(&why, ERROR_MAX).into_owned());
        let report = |view: &View| {
            let (last, now) = (Worker::get(view, "")?.unwrap_or_default(), clock::now());
            let is_due = (&last.value.state, &last.value.scanning) != (&state, &scanning)
                || now.abs_diff(last.value.contact) >= CONTACT_INTERVAL;
            let new = Worker { contact: now, state: state.clone(), scanning: scanning.clone() };
            let mut changes = Vec::from_iter(is_due.then(|| new.put("", last.revision)));
            if let Some(interrupted) = last.value.scanning.filter(|_| is_first) {
                changes.extend(self.interruption(view, interrupted, &last.value.state)?);
            }
            Ok::<_, ScanError>(Update { changes, audit: None, result: () })
        };
        records::update(&self.parts.metadata, SYSTEM, report).await?;

        let images = match state.database.filter(|_| scanning.is_none()) {
            Some(_) => {
                let inventory = self.inventory().await?;
                self.read(move |view, settings| pending(view, settings, &inventory, &state, BATCH)).await?
            }
            None => Vec::new(),
        };
        let Settings { database, java_database, .. } = &self.parts.settings;
        Ok(ScanQueue { images, database: self.source(database)?, java_database: self.source(java_database)? })
    }

    fn source(&self, DatabaseName { repo, reference }: &DatabaseName) -> Result<DatabaseSource, StateError> {
        let stored = match self.parts.resolver.resolve(repo, &Namespace::Own) {
            Ok(repository) => names::find(&self.parts.metadata.local(), &repository, reference)?,
            Err(_) => None,
        };
        Ok(DatabaseSource {
            repo: repo.clone(),
            reference: reference.to_string(),
            digest: stored.map(|it| it.1),
        })
    }

    /// Requests a scan of the parts that the worker could improve on.
    pub(crate) async fn request(
        &self,
        repo: &RepoName,
        parts: &[Part],
        by: Requester,
    ) -> Result<(), ScanError> {
        self.parts.metadata.check_level(SCAN_LEVEL)?;
        let plan = |view: &View| {
            let request =
                ScanRequest { repo: repo.clone(), at: clock::now(), recreate: by == Requester::Recreate };
            let mut changes = Vec::new();
            for key in to_request(view, parts, by)?.iter().map(Digest::to_string) {
                changes
                    .push(request.put(&key, ScanRequest::get(view, &key)?.map_or(0, |stale| stale.revision)));
            }
            Ok::<_, ScanError>(Update { changes, audit: None, result: () })
        };
        match records::update(&self.parts.metadata, SYSTEM, plan).await {
            Err(ScanError::Metadata(UpdateError::Rejected(Rejection::TooMany { limit }))) => {
                Err(ScanError::Conflict(format!(
                    "{limit} requested scans are already waiting: see `trow scan status`, and try again later"
                )))
            }
            other => other.map(drop),
        }
    }
}

/// Returns the parts that need a new request.
pub(crate) fn to_request(view: &View, parts: &[Part], by: Requester) -> Result<Vec<Digest>, StateError> {
    let (worker, mut wanted) = (Worker::read(view)?.unwrap_or_default().state, Vec::new());
    for part in parts {
        let (result, waiting) = (part.result(view)?, ScanRequest::waiting(view, &part.digest)?);
        let is_wanted = match (by, result.work(&worker)) {
            (Requester::Recreate, _) => !waiting.is_some_and(|request| request.recreate),
            (Requester::User, work) => waiting.is_none() && work.is_some(),
            (Requester::Review, work) => {
                waiting.is_none() && work.is_some_and(|work| !result.must_wait(work, &worker, clock::now()))
            }
        };
        wanted.extend(is_wanted.then_some(part.digest));
    }
    Ok(wanted)
}

/// The order of the queue.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Urgency {
    Requested,
    Running,
    WithoutResult,
    Outdated,
    RunningWithOldSbom,
    OldSbom,
    UnwatchedWithOldSbom,
}

/// Returns up to `limit` manifests for this worker, most urgent first. Blocks.
pub(crate) fn pending(
    view: &View,
    settings: &Settings,
    inventory: &Inventory,
    worker: &WorkerState,
    limit: usize,
) -> Result<Vec<QueuedImage>, StateError> {
    let has_space = has_space(view, settings, inventory)?;
    let (mut due, mut seen) = (Vec::new(), HashSet::new());
    let mut add = |urgency: Urgency, repo: &RepoName, digest, result: &ScanResult, work: Work| {
        if (has_space || result.scan.is_some()) && seen.insert(digest) {
            let has_sbom = work == Work::Rescan;
            let has_analysis = has_sbom
                && result
                    .scan
                    .as_ref()
                    .is_some_and(|scan| scan.analysis.is_some() && scan.scanner == worker.scanner);
            // An image that may have stopped the worker must not keep equally urgent ones waiting.
            let rank = (urgency, result.interruptions > 0);
            due.push((rank, QueuedImage { repo: pull_name(repo), digest, has_sbom, has_analysis }));
        }
    };

    let mut requests = Vec::new();
    ScanRequest::scan(view, |key, stored| {
        requests.extend(key.parse::<Digest>().ok().zip(Some(stored.value)))
    })?;
    requests.sort_by_key(|(_, request)| request.at);
    for (digest, request) in requests {
        if request.is_valid(view, &digest)? {
            let is_present = view.manifest(&request.repo, &digest)?.is_some();
            let result = Part::new(&request.repo, digest, is_present).result(view)?;
            let work =
                if request.recreate { Work::ReadLayers } else { result.work(worker).unwrap_or(Work::Rescan) };
            add(Urgency::Requested, &request.repo, digest, &result, work);
        }
    }

    // An upstream can serve a copy of a pushed manifest without its layers, so a scan pulls from the cache last.
    let own = inventory.images.iter().filter(|image| image.is_watched && !image.repo.is_cached());
    let own: HashMap<Digest, &Part> = own.flat_map(|it| &it.parts).map(|part| (part.digest, part)).collect();
    let now = clock::now();
    for image in inventory.images.iter().filter(|it| it.is_watched || it.is_selected && !it.repo.is_cached())
    {
        for listed in &image.parts {
            // The inventory may be some seconds old.
            let is_present = view.manifest(&image.repo, &listed.digest)?.is_some();
            let result = Part { is_present, ..listed.clone() }.result(view)?;
            let Some((urgency, work)) = next_work(image, &result, worker) else { continue };
            if listed.is_present && !is_present || result.must_wait(work, worker, now) {
                continue;
            }
            let repo = match own.get(&listed.digest).filter(|_| image.repo.is_cached() && is_present) {
                // Otherwise the cached repository still has to show that it has the blobs.
                Some(own) if work == Work::ReadLayers && own.result(view)?.work(worker) == Some(work) => {
                    &own.repo
                }
                _ => &image.repo,
            };
            add(urgency, repo, listed.digest, &result, work);
        }
    }
    due.sort_by_key(|(rank, _)| *rank);
    Ok(due.into_iter().map(|(_, image)| image).take(limit).collect())
}

fn next_work(image: &Image, result: &ScanResult, worker: &WorkerState) -> Option<(Urgency, Work)> {
    if !image.is_watched {
        let is_old = result.needs_sbom(worker) && result.scan.as_ref()?.analysis.is_none();
        return is_old.then_some((Urgency::UnwatchedWithOldSbom, Work::ReadLayers));
    }
    let urgency = match (result.is_current(worker), image.is_running()) {
        (false, true) => Urgency::Running,
        (false, false) if result.scan.is_none() => Urgency::WithoutResult,
        (false, false) => Urgency::Outdated,
        (true, true) => Urgency::RunningWithOldSbom,
        (true, false) => Urgency::OldSbom,
    };
    Some((urgency, result.work(worker)?))
}

/// Returns whether another result can be stored, if necessary in place of an unwatched one.
pub(crate) fn has_space(view: &View, settings: &Settings, inventory: &Inventory) -> Result<bool, StateError> {
    Ok(view.record_summary(ScanResult::KIND)?.count < settings.results_max
        || !inventory.unwatched_results.is_empty())
}
