//! `GET search`: finds repositories, tags and descriptions by substring, and digests by prefix.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use trow_api_admin::artifact;
use trow_api_admin::endpoints::browse::Search;
use trow_api_admin::types::browse::{ArtifactSummary, DigestKind, DigestMatch, IMAGE, SearchResults};
use trow_api_spec::reference::is_registry_host;
use trow_raft_state::{StateError, View};
use trow_raft_types::{Digest, RepoName, Tag};

use super::listing::is_attachment;
use super::manifests::ManifestReader;
use super::{PAGE, Repositories, Viewer, check_length, descriptions, natural};
use crate::error::AdminError;

/// The time limit of a tag search, and the number of tags read between deadline checks.
const TAG_SEARCH_TIMEOUT: Duration = Duration::from_secs(1);
const TAG_BATCH_SIZE: usize = 1000;
/// The minimum length of a digest prefix, in hex digits.
const DIGITS_MIN: usize = 6;

/// The interpretations of a search string. Users often paste full references, including the registry host.
#[derive(Debug, Default, PartialEq)]
struct SearchTerms {
    /// Repository name substrings: as typed, and without a possible host. Empty to match no repository.
    names: Vec<String>,
    /// Whether the string has a `:tag` suffix. If so, only repositories that match `names` are searched.
    is_image: bool,
    /// A tag substring.
    tag: Option<String>,
    /// A digest prefix.
    digits: Option<String>,
}

pub(super) async fn search(
    state: &Repositories,
    viewer: &Viewer,
    query: Search,
) -> Result<SearchResults, AdminError> {
    check_length("q", &query.q)?;
    if query.q.trim().is_empty() {
        return Err(AdminError::BadRequest("q: specify part of a name or tag, or a digest".to_owned()));
    }
    let text = query.q.trim().to_lowercase();
    let mut found = search_metadata(state, viewer, query).await?;
    if !SearchTerms::of(&text).names.is_empty() {
        search_descriptions(state, viewer, &text, &mut found).await?;
    }
    Ok(found)
}

/// Adds the repositories whose newest image matches `text`, and describes all that were found.
async fn search_descriptions(
    state: &Repositories,
    viewer: &Viewer,
    text: &str,
    found: &mut SearchResults,
) -> Result<(), AdminError> {
    let (browse, caller) = (&state.browse, viewer.clone());
    let Some(stats) = browse.counter.get(&browse.metadata, false).await else {
        found.complete = false;
        return Ok(());
    };
    let repos = browse.read(move |view| caller.repos(view)).await?;
    let (mut artifacts, is_complete) = descriptions::of_repositories(state, viewer, &stats, &repos).await;
    let others =
        artifacts.iter().filter(|(repo, one)| is_described_by(one, text) && !found.repos.contains(repo));
    let others: Vec<RepoName> = others.take(PAGE + 1).map(|(repo, _)| repo.clone()).collect();
    found.repos.extend(others);
    found.complete &= is_complete && found.repos.len() <= PAGE;
    found.repos.truncate(PAGE);
    artifacts.retain(|repo, _| found.repos.contains(repo));
    found.artifacts = artifacts;
    Ok(())
}

/// Words that are in every type, such as `image` and `application`, match only a description.
fn is_described_by(ArtifactSummary { kind, description }: &ArtifactSummary, text: &str) -> bool {
    let media_type = if text.contains('/') {
        kind
    } else {
        kind.trim_start_matches("application/").trim_start_matches("vnd.")
    };
    let types = (kind != IMAGE).then(|| [artifact::label(kind), media_type]);
    types.into_iter().flatten().chain(description.as_deref()).any(|words| words.to_lowercase().contains(text))
}

async fn search_metadata(
    state: &Repositories,
    viewer: &Viewer,
    query: Search,
) -> Result<SearchResults, AdminError> {
    let browse = &state.browse;
    let (wanted, viewer, stale) = (SearchTerms::of(&query.q), viewer.clone(), browse.is_stale().await);
    let read = browse.read(move |view| {
        let mut found = SearchResults { complete: true, stale, ..SearchResults::default() };
        if let Some(digits) = &wanted.digits {
            digests(view, &viewer, digits, &mut found)?;
        }
        if !wanted.names.is_empty() {
            names(view, &viewer, &wanted, &mut found)?;
        }
        if let Some(image) = exact_match(view, &viewer, &wanted, query.q.trim())? {
            found.tags.retain(|other| *other != image);
            found.tags.insert(0, image);
            found.tags.truncate(PAGE);
        }
        Ok(found)
    });
    Ok(read.await?)
}

impl SearchTerms {
    fn of(text: &str) -> SearchTerms {
        let text = text.trim().to_ascii_lowercase();
        let digits = |text: &str| {
            (text.len() >= DIGITS_MIN && text.bytes().all(|byte| byte.is_ascii_hexdigit()))
                .then(|| text.to_owned())
        };
        let digest = ["sha256:", "sha512:"]
            .iter()
            .find_map(|algorithm| text.rsplit('@').next()?.strip_prefix(algorithm));
        if let Some(digest) = digest {
            return SearchTerms { digits: digits(digest), ..SearchTerms::default() };
        }
        let image = text.rsplit_once(':').filter(|(_, tag)| !tag.contains('/'));
        let (name, tag) = image.unwrap_or((&text, &text));
        let without_host = name.split_once('/').filter(|(host, _)| is_registry_host(host));
        SearchTerms {
            names: [name].into_iter().chain(without_host.map(|(_, rest)| rest)).map(str::to_owned).collect(),
            is_image: image.is_some(),
            tag: (!tag.contains('/')).then(|| tag.to_owned()),
            digits: digits(&text),
        }
    }
}

/// Returns the image whose full name is `text`, regardless of how many other tags match.
fn exact_match(
    view: &View,
    viewer: &Viewer,
    wanted: &SearchTerms,
    text: &str,
) -> Result<Option<String>, StateError> {
    let tag = text.rsplit_once(':').filter(|_| wanted.is_image).and_then(|(_, tag)| tag.parse::<Tag>().ok());
    let Some(tag) = tag else { return Ok(None) };
    for repo in wanted.names.iter().filter_map(|name| name.parse::<RepoName>().ok()) {
        if viewer.sees(&repo) && view.tag(&repo, &tag)?.is_some() {
            return Ok(Some(format!("{repo}:{tag}")));
        }
    }
    Ok(None)
}

fn names(
    view: &View,
    viewer: &Viewer,
    wanted: &SearchTerms,
    found: &mut SearchResults,
) -> Result<(), StateError> {
    let (repos, began) = ([viewer.repos(view)?, viewer.cached_repos(view)?].concat(), Instant::now());
    let is_named = |repo: &&RepoName| wanted.names.iter().any(|name| repo.as_str().contains(name));
    if !wanted.is_image {
        found.repos = repos.iter().filter(is_named).take(PAGE + 1).cloned().collect();
        found.complete &= found.repos.len() <= PAGE;
        found.repos.truncate(PAGE);
    }
    let Some(part) = wanted.tag.as_deref() else { return Ok(()) };
    let has_part = |tag: &str| {
        part.is_empty()
            || tag.as_bytes().windows(part.len()).any(|some| some.eq_ignore_ascii_case(part.as_bytes()))
    };
    'repos: for repo in repos.iter().filter(|repo| !wanted.is_image || is_named(repo)) {
        let mut tags = view.tags(repo, None, TAG_BATCH_SIZE)?;
        while let Some(last) = tags.last() {
            for tag in tags.iter().filter(|tag| has_part(tag.as_str())) {
                if found.tags.len() <= PAGE && !is_attachment(view, repo, tag)? {
                    found.tags.push(format!("{repo}:{tag}"));
                }
            }
            if found.tags.len() > PAGE || began.elapsed() > TAG_SEARCH_TIMEOUT {
                found.complete = false;
                break 'repos;
            }
            tags = view.tags(repo, Some(last.as_str()), TAG_BATCH_SIZE)?;
        }
    }
    found.tags.truncate(PAGE);
    found.tags.sort_by(|a, b| natural::compare(a, b));
    Ok(())
}

fn digests(view: &View, viewer: &Viewer, digits: &str, found: &mut SearchResults) -> Result<(), StateError> {
    let bytes = hex::decode(&digits[..digits.len() & !1]).unwrap_or_default();
    for is_manifest in [true, false] {
        let (mut places, mut count): (BTreeMap<Digest, Vec<RepoName>>, _) = (BTreeMap::new(), 0);
        let mut see = |digest: Digest, repo: &str| {
            if let Some(repo) =
                repo.parse().ok().filter(|repo| viewer.sees(repo) && digest.hex().starts_with(digits))
            {
                count += 1;
                if count <= PAGE {
                    places.entry(digest).or_default().push(repo);
                }
            }
            Ok(count <= PAGE)
        };
        if is_manifest {
            view.manifests_with_prefix(&bytes, &mut see)
        } else {
            view.links_with_prefix(&bytes, &mut see)
        }?;
        found.complete &= count <= PAGE;
        for (digest, repos) in places {
            found.digests.push(describe(view, viewer, digest, repos, is_manifest)?);
        }
    }
    Ok(())
}

fn describe(
    view: &View,
    viewer: &Viewer,
    digest: Digest,
    repos: Vec<RepoName>,
    is_manifest: bool,
) -> Result<DigestMatch, StateError> {
    let (mut kind, mut images) =
        (if is_manifest { DigestKind::Manifest } else { DigestKind::Layer }, Vec::new());
    for repo in &repos {
        let Some(manifest) =
            (if is_manifest { Some(digest) } else { view.first_manifest_referencing(repo, &digest)? })
        else {
            continue;
        };
        let mut manifests = ManifestReader::new(view, repo);
        // A blob has the same content in every repository, so checking one manifest is enough.
        if !is_manifest && images.is_empty() {
            let config = manifests.read(&manifest)?.and_then(|one| Some(one.image_config()?.digest));
            kind = if config == Some(digest) { DigestKind::ImageId } else { kind };
        }
        let mut tag = None;
        for named in [manifest].into_iter().chain(view.parents(repo, &manifest)?.into_iter().take(10)) {
            if tag.is_none() {
                tag = manifests.manifest_ref(named)?.tags.into_iter().next();
            }
        }
        if tag.is_none() && !is_manifest && !viewer.sees_untagged(repo) {
            continue;
        }
        images.push(tag.map_or_else(|| format!("{repo}@{manifest}"), |tag| format!("{repo}:{tag}")));
    }
    Ok(DigestMatch { digest, kind, repos, images })
}
