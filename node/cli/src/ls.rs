//! `trow ls`: lists repositories, or the images of one.

use clap::{Args, ValueEnum};
use trow_api_admin::artifact::{self, AttachmentKind};
use trow_api_admin::endpoints::browse::{ImageOrder, ListImages, ListRepositories, RepositoryOrder};
use trow_api_admin::text::human_bytes;
use trow_api_admin::types::browse::{IMAGE, ImageList, ImageSummary, RepositoryList};
use trow_api_admin::types::target::Target;
use trow_raft_types::{Digest, RepoName};

use super::common::Common;
use super::escape::escape;
use super::failure::Failure;
use super::image_name::ImageName;
use super::output::{Output, note};
use super::table::Table;

/// The largest page that the server returns.
const PAGE_MAX: usize = 500;
/// The number of tags and of platforms in one row.
const NAMES_SHOWN: usize = 3;
/// The number of characters of a description in one row.
const DESCRIPTION_SHOWN: usize = 50;

/// `trow ls`.
#[derive(Debug, Args)]
pub struct Ls {
    /// List the images of this pushed or cached repository, or else the repositories below this prefix
    #[arg(value_parser = |text: &str| text.trim_end_matches('/').parse::<ImageName>())]
    repo: Option<ImageName>,
    /// List only matching repositories or tags; * matches any text
    #[arg(long = "match", value_name = "PATTERN")]
    pattern: Option<String>,
    /// List the manifests that no tag or index uses
    #[arg(long, requires = "repo", conflicts_with = "pattern")]
    untagged: bool,
    /// Sort order
    #[arg(long, default_value = "pushed")]
    sort: Sort,
    /// Number of rows to list
    #[arg(long, short = 'n', value_name = "N", default_value_t = 50, value_parser = clap::value_parser!(u32).range(1..))]
    limit: u32,
    /// Continue after the previous page, which printed this value
    #[arg(long, value_name = "CURSOR")]
    after: Option<String>,
    /// List all pages
    #[arg(long, short, conflicts_with = "limit")]
    all: bool,
    #[command(flatten)]
    common: Common,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Sort {
    /// Most recently pushed first.
    Pushed,
    /// By name.
    Name,
    /// Largest first; only for repositories.
    Size,
    /// Most recently pulled first; only for repositories.
    Pulled,
}

impl Ls {
    pub(crate) fn run(self) -> Result<(), Failure> {
        match &self.repo {
            None => self.repositories(self.pattern.clone()),
            Some(name) => {
                let repo = name.repository()?.resolve_any(&self.common)?.repo;
                self.images(repo.clone()).or_else(|failure| self.below(&repo, failure))
            }
        }
    }

    /// Lists the repositories below `prefix` if it is not a visible repository itself. Otherwise returns `failure`.
    fn below(&self, prefix: &RepoName, failure: Failure) -> Result<(), Failure> {
        let count = |pattern: String| {
            let request =
                ListRepositories { pattern: Some(pattern), n: Some(1), ..ListRepositories::default() };
            self.common.call(request).ok().map(|list| list.total)
        };
        let pattern = format!("{prefix}/*");
        if !matches!(failure, Failure::Failed(_) | Failure::Usage(_))
            || count(pattern.clone()).unwrap_or(0) == 0
            || count(prefix.to_string()) != Some(0)
        {
            return Err(failure);
        }
        // A script expects images in the JSON, and these flags apply to images.
        if self.common.output == Output::Json || self.untagged || self.pattern.is_some() {
            return Err(Failure::Failed(format!(
                "{prefix} is a prefix: list its repositories with `trow ls --match '{pattern}'`"
            )));
        }
        self.repositories(Some(pattern))
    }

    /// Returns the size of the next page after `listed` rows, or `None` if no more are wanted.
    fn page_size(&self, listed: usize) -> Option<usize> {
        let wanted = if self.all { PAGE_MAX } else { (self.limit as usize).saturating_sub(listed) };
        (wanted > 0).then_some(wanted.min(PAGE_MAX))
    }

    fn repositories(&self, pattern: Option<String>) -> Result<(), Failure> {
        let order = Some(match self.sort {
            Sort::Pushed => RepositoryOrder::Pushed,
            Sort::Name => RepositoryOrder::Name,
            Sort::Size => RepositoryOrder::TotalSize,
            Sort::Pulled => RepositoryOrder::Pulled,
        });
        let page =
            |n, after| self.common.call(ListRepositories { pattern: pattern.clone(), order, n, after });
        let mut list = page(self.page_size(0), self.after.clone())?;
        while let Some(n) = self.page_size(list.repos.len()).filter(|_| list.next.is_some()) {
            let more = page(Some(n), list.next.take())?;
            list.repos.extend(more.repos);
            (list.next, list.stale) = (more.next, list.stale || more.stale);
        }
        let printed = self.common.print(&list, format_repositories);
        self.common.note_if_anonymous("only public repositories are listed")?;
        self.note_next(list.repos.len(), list.total, list.next.as_deref());
        Failure::if_stale(list.stale, printed)
    }

    fn images(&self, repo: RepoName) -> Result<(), Failure> {
        let order = Some(match self.sort {
            Sort::Pushed => ImageOrder::Newest,
            Sort::Name => ImageOrder::Name,
            Sort::Size | Sort::Pulled => {
                return Err(Failure::Usage("images can be sorted by `pushed` or `name`".to_owned()));
            }
        });
        let (repo, untagged) = (Target { repo, reference: None }, self.untagged);
        let page = |n, after| {
            self.common.call(ListImages {
                repo: repo.clone(),
                tag: self.pattern.clone(),
                n,
                order,
                untagged,
                after,
            })
        };
        let mut list = page(self.page_size(0), self.after.clone())?;
        while let Some(n) = self.page_size(list.images.len()).filter(|_| list.next.is_some()) {
            let more = page(Some(n), list.next.take())?;
            list.images.extend(more.images);
            (list.next, list.stale) = (more.next, list.stale || more.stale);
        }
        let printed = self.common.print(&list, |list| format_images(list, repo.repo.is_cached()));
        self.note_next(list.images.len(), list.total, list.next.as_deref());
        Failure::if_stale(list.stale, printed)
    }

    fn note_next(&self, listed: usize, total: u64, next: Option<&str>) {
        if let Some(next) = next.filter(|_| self.common.output == Output::Table) {
            note(&format_args!(
                "listed {listed} of {total}; add --all, or for the next page: --after {}",
                escape(next)
            ));
        }
    }
}

fn format_repositories(list: &RepositoryList) -> String {
    let mut table =
        Table::new(["REPOSITORY", "TYPE", "TAGS", "SIZE", "NEWEST TAG", "PUSHED", "PULLED", "DESCRIPTION"])
            .times(&["PUSHED"])
            .droppable(&["DESCRIPTION", "PULLED", "TYPE", "TAGS", "SIZE"]);
    for repo in &list.repos {
        let newest = repo.newest.as_ref();
        table.optional_row([
            Some(repo.name.to_string()),
            repo.artifact.as_ref().map(|it| artifact::label(&it.kind).to_owned()),
            repo.tags.map(|count| count.to_string()),
            repo.total_bytes.map(human_bytes),
            newest.map(|newest| newest.tag.to_string()),
            newest.and_then(|newest| newest.at.clone()),
            day(repo.last_pulled_at.as_deref()),
            repo.artifact.as_ref().and_then(|it| it.description.as_deref()).map(abbreviate),
        ]);
    }
    if list.repos.is_empty() { "no repositories found".to_owned() } else { table.to_string() }
}

fn format_images(list: &ImageList, is_cached: bool) -> String {
    let mut table = Table::new([
        "TAGS",
        "DIGEST",
        "PLATFORMS OR TYPE",
        "SIZE",
        if is_cached { "CACHED" } else { "PUSHED" },
        "BY",
        "PULLED",
        "ATTACHED",
        "DESCRIPTION",
    ])
    .times(&["PUSHED", "CACHED"])
    .digests(&["DIGEST"])
    .droppable(&[
        "DESCRIPTION",
        "PULLED",
        "BY",
        "ATTACHED",
        "PLATFORMS OR TYPE",
        "SIZE",
        "PUSHED",
        "CACHED",
    ]);
    for image in &list.images {
        let platforms: Vec<&str> =
            image.platforms.iter().filter_map(|part| part.platform.as_deref()).collect();
        let tags: Vec<&str> = image.tags.iter().map(|tag| tag.as_str()).collect();
        let (pushed_at, by, _) = image.origin();
        table.optional_row([
            first_names(&tags, image.tag_count),
            // Other clients can name an untagged image only by its whole digest.
            Some(if tags.is_empty() { image.digest.to_string() } else { short_digest(&image.digest) }),
            first_names(&platforms, image.platform_count)
                .filter(|_| image.kind == IMAGE)
                .or_else(|| Some(artifact::label(&image.kind).to_owned())),
            size(image),
            pushed_at.map(str::to_owned),
            Some(match image.first_push {
                Some(_) => format!("{by} (restored by {})", image.by),
                None => by.to_owned(),
            }),
            day(image.last_pulled_at.as_deref()),
            marks(image),
            image.description.as_deref().map(abbreviate),
        ]);
    }
    let summaries = list.images.iter().map(|image| image.vulnerabilities.as_ref().map(ToString::to_string));
    table.optional_column("VULNERABILITIES", summaries.collect());
    if list.images.is_empty() { "no images found".to_owned() } else { table.to_string() }
}

/// Names the kinds of attachments. Only a signature that the image policy has checked counts as verified.
pub(crate) fn marks(image: &ImageSummary) -> Option<String> {
    let mark = |kind: &AttachmentKind| match kind {
        AttachmentKind::Signature if image.signed_by.is_some() => "signature (verified)",
        AttachmentKind::Signature => "signature (unverified)",
        other => other.mark(),
    };
    (!image.attachments.is_empty()).then(|| image.attachments.iter().map(mark).collect::<Vec<_>>().join(", "))
}

/// Returns the date of an RFC 3339 time. Pulls are recorded about once a day.
pub(crate) fn day(time: Option<&str>) -> Option<String> {
    time?.split('T').next().map(str::to_owned)
}

/// Shortens a description to the start of its first line.
fn abbreviate(text: &str) -> String {
    let start: String =
        text.trim().lines().next().unwrap_or_default().chars().take(DESCRIPTION_SHOWN).collect();
    if start.len() < text.trim().len() { start + "…" } else { start }
}

/// Joins the first few of `total` names.
fn first_names(names: &[&str], total: u64) -> Option<String> {
    let shown = &names[..names.len().min(NAMES_SHOWN)];
    let more = total.saturating_sub(shown.len() as u64);
    let more = if more > 0 { format!(" +{more}") } else { String::new() };
    (!shown.is_empty()).then(|| shown.join(",") + &more)
}

/// Returns the size of the largest platform.
fn size(image: &ImageSummary) -> Option<String> {
    image.platforms.iter().filter_map(|part| part.bytes).max().map(human_bytes)
}

pub(crate) fn short_digest(digest: &Digest) -> String {
    digest.to_string().chars().take("sha256:".len() + 12).collect()
}
