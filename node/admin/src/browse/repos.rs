//! `GET repos`: the repositories visible to the caller, with their statistics.

use std::cmp::Ordering;

use trow_api_admin::endpoints::browse::{ListRepositories, RepositoryOrder};
use trow_api_admin::types::browse::{RepositoryList, RepositorySummary};
use trow_api_policy::access::Verb;
use trow_raft_types::RepoName;
use trow_raft_types::request::wildcard_match;

use super::count::RepoStats;
use super::pulls::Pulls;
use super::{
    Repositories, Viewer, check_length, descriptions, last_pulls, natural, page_size, top_n, unknown_cursor,
};
use crate::error::AdminError;

/// The sort key of a repository: the value sorted by, then its name.
type SortKey = (u64, RepoName);

pub(super) async fn list(
    state: &Repositories,
    viewer: &Viewer,
    query: ListRepositories,
) -> Result<RepositoryList, AdminError> {
    check_length("match", query.pattern.as_deref().unwrap_or_default())?;
    let after =
        query.after.as_deref().map(|text| parse_cursor(text).ok_or_else(unknown_cursor)).transpose()?;
    let browse = &state.browse;
    let counted = async { (browse.is_stale().await, browse.counter.get(&browse.metadata, false).await) };
    let ((stale, stats), pulls) = tokio::join!(counted, browse.pulls.get(&state.audit.logs));
    let (pulls, may_delete, count, caller) = (pulls?, browse.may_delete, stats.clone(), viewer.clone());
    let read = browse.read(move |view| {
        let figures = PageBuilder {
            viewer: &caller,
            count: count.as_deref(),
            pulls: &pulls,
            may_delete,
            now: view.time()?,
        };
        Ok(RepositoryList { stale, ..figures.page(caller.repos(view)?, &query, after.as_ref()) })
    });
    let mut list = read.await?;
    if let Some(stats) = stats {
        let names: Vec<RepoName> = list.repos.iter().map(|repo| repo.name.clone()).collect();
        let (mut artifacts, _) = descriptions::of_repositories(state, viewer, &stats, &names).await;
        list.repos.iter_mut().for_each(|repo| repo.artifact = artifacts.remove(&repo.name));
    }
    Ok(list)
}

struct PageBuilder<'f> {
    viewer: &'f Viewer,
    count: Option<&'f RepoStats>,
    pulls: &'f Pulls,
    may_delete: bool,
    /// The cluster time.
    now: u64,
}

impl PageBuilder<'_> {
    fn page(
        &self,
        mut names: Vec<RepoName>,
        query: &ListRepositories,
        after: Option<&SortKey>,
    ) -> RepositoryList {
        let is_wanted = |name: &RepoName| {
            query.pattern.as_ref().is_none_or(|pattern| wildcard_match(pattern, name.as_str()))
        };
        let sizes = self.count.map(|count| count.shares.among(&|name| self.viewer.sees(name), &is_wanted));
        let bytes = |name: &RepoName| sizes.as_ref()?.of(name);
        let total_bytes = |name: &RepoName| sizes.as_ref()?.total_of(name);
        let tags = |name: &RepoName| self.count?.repos.get(name);
        let pulls = |name: &RepoName| self.pulls.repos.get(name.as_str()).copied().unwrap_or(0);
        let pulled = |name: &RepoName| self.count?.last_pulls.repos.get(name).copied();
        let figure = |name: &RepoName| match query.order.unwrap_or_default() {
            // A repository that is newer than the count sorts as most recently pushed.
            RepositoryOrder::Pushed => {
                tags(name).map_or(Some(u64::MAX), |tags| tags.newest.as_ref().map(|(_, at)| *at))
            }
            RepositoryOrder::Name => None,
            RepositoryOrder::Size => bytes(name),
            RepositoryOrder::TotalSize => total_bytes(name),
            RepositoryOrder::Tags => tags(name).and_then(|tags| tags.counts).map(|(tags, _)| tags),
            RepositoryOrder::Pulls => Some(pulls(name)),
            RepositoryOrder::Pulled => pulled(name).map(|time| time.saturating_add(1)),
        };
        names.retain(is_wanted);
        let total = names.len() as u64;
        let places = names.into_iter().map(|name| (figure(&name).unwrap_or(0), name));
        let places = places.filter(|place| after.is_none_or(|after| compare(place, after).is_gt()));
        let (page, has_more) = top_n(places.collect(), page_size(query.n), &compare);
        let document = |(_, name): &SortKey| RepositorySummary {
            name: name.clone(),
            tags: tags(name).and_then(|tags| tags.counts).map(|(tags, _)| tags),
            images: tags(name).and_then(|tags| tags.counts).map(|(_, images)| images),
            newest: tags(name).and_then(|tags| tags.newest.clone()).map(|(newest, _)| newest),
            bytes: bytes(name),
            total_bytes: total_bytes(name),
            pulls_7d: pulls(name),
            last_pulled_at: pulled(name).and_then(|time| last_pulls::to_rfc3339(time, self.now)),
            artifact: None,
            may: self.verbs(name),
        };
        RepositoryList {
            repos: page.iter().map(document).collect(),
            total,
            bytes: sizes.as_ref().map(|sizes| sizes.all),
            shared_bytes: sizes.as_ref().map(|sizes| sizes.shared),
            counted_at: self.count.and_then(|count| count.shares.counted_at.clone()),
            pulls_since: self.pulls.since.clone(),
            pulls_missing: self.pulls.missing.clone(),
            next: page.last().filter(|_| has_more).map(|(figure, name)| format!("{figure}:{name}")),
            stale: false,
        }
    }

    fn verbs(&self, repo: &RepoName) -> Vec<Verb> {
        let verbs = Verb::CONTENT.into_iter().filter(|verb| *verb != Verb::Delete || self.may_delete);
        verbs.filter(|verb| self.viewer.permissions.may(*verb, repo)).collect()
    }
}

fn compare(a: &SortKey, b: &SortKey) -> Ordering {
    b.0.cmp(&a.0).then_with(|| natural::compare(a.1.as_str(), b.1.as_str()))
}

fn parse_cursor(cursor: &str) -> Option<SortKey> {
    let (figure, name) = cursor.split_once(':')?;
    Some((figure.parse().ok()?, name.parse().ok()?))
}
