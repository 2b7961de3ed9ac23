//! `trow vulns`: finds the images and workloads that have a vulnerability or a package.

use clap::Args;
use serde::Serialize;
use trow_api_admin::client::IntoCall as _;
use trow_api_admin::endpoints::scan::SearchVulnerabilities;
use trow_api_admin::types::scan::search::{AffectedImage, Coverage, SearchLine, Vulnerability};

use super::client::block_on;
use super::common::Common;
use super::escape::escape;
use super::failure::Failure;
use super::spinner::spinner;
use super::table::Table;

/// The number of images that are listed if nothing is searched for.
const WORST_SHOWN: usize = 50;

/// `trow vulns`.
#[derive(Debug, Args)]
pub struct Vulns {
    /// ID of a vulnerability, such as CVE-2021-44228, or a package's name [default: list the worst images, running ones
    /// first]
    id: Option<String>,
    /// Search for packages whose name or source package contains this text, with or without vulnerabilities
    #[arg(long, value_name = "TEXT")]
    package: Option<String>,
    /// List only the images of workloads that run or will run; needs `cluster: [view]`
    #[arg(long)]
    running: bool,
    /// Consider only the findings that have a fix
    #[arg(long)]
    fixable: bool,
    /// List each vulnerability with its numbers of images and workloads
    #[arg(long, conflicts_with_all = ["id", "package"])]
    by_id: bool,
    /// Number of images or vulnerabilities to list [default: all matches of a search, or else 50]
    #[arg(long, short = 'n', value_name = "N")]
    limit: Option<usize>,
    #[command(flatten)]
    common: Common,
}

#[derive(Default, Serialize)]
struct Matches {
    images: Vec<AffectedImage>,
    #[serde(skip_serializing_if = "Option::is_none")]
    vulnerabilities: Option<Vec<Vulnerability>>,
    coverage: Coverage,
}

impl Vulns {
    pub(crate) fn run(self) -> Result<(), Failure> {
        let Vulns { id, package, running, fixable, by_id, limit, common } = self;
        let is_search = id.is_some() || package.is_some();
        let request = SearchVulnerabilities {
            id,
            package,
            running,
            fixable,
            by_id,
            n: limit.or((!is_search).then_some(WORST_SHOWN)),
        };
        let (client, mut found, waiting) =
            (common.server.client()?, Matches::default(), spinner("searching".to_owned()));
        found.vulnerabilities = by_id.then(Vec::new);
        let on_line = |SearchLine { image, vulnerability, coverage }| {
            found.vulnerabilities.iter_mut().zip(vulnerability).for_each(|(all, one)| all.push(one));
            found.images.extend(image);
            coverage.into_iter().for_each(|coverage| found.coverage = coverage);
        };
        block_on(async { Ok(client.lines(request.into_call(), on_line).await?) })?;
        drop(waiting);
        if !found.coverage.is_complete {
            return Err(Failure::Unavailable("the search was interrupted: try again".to_owned()));
        }
        let printed = common.print(&found, |found| {
            let (table, listed, total) = match &found.vulnerabilities {
                Some(all) => (by_vulnerability(all), all.len(), found.coverage.totals.total()),
                None if is_search => (packages(&found.images), found.images.len(), found.coverage.matches),
                None => (worst(&found.images, fixable), found.images.len(), found.coverage.matches),
            };
            let omitted = total.saturating_sub(listed as u64);
            let mut lines =
                vec![if total == 0 { "No searched image matches.".to_owned() } else { table.unless_empty() }];
            lines.extend((omitted > 0).then(|| format!("{omitted} more: raise --limit to list them.")));
            lines.extend(found.coverage.sentences(running).iter().map(|it| escape(it).into_owned()));
            lines.join("\n")
        });
        Failure::if_inconclusive(
            found.coverage.why_inconclusive(running),
            Failure::if_stale(found.coverage.stale, printed),
        )
    }
}

fn by_vulnerability(all: &[Vulnerability]) -> Table {
    let mut table =
        Table::new(["VULNERABILITY", "SEVERITY", "IMAGES", "WORKLOADS", "FIX", "PACKAGES", "TITLE"])
            .droppable(&["TITLE", "PACKAGES"]);
    for it in all {
        table.optional_row([
            Some(it.id.clone()),
            Some(it.severity.to_string()),
            Some(it.images.to_string()),
            it.workload_count(),
            Some(it.fix().to_owned()),
            Some(Vec::from_iter(it.packages.iter().map(String::as_str)).join(", ")),
            Some(it.title.clone()).filter(|title| !title.is_empty()),
        ]);
    }
    table
}

fn worst(images: &[AffectedImage], only_fixable: bool) -> Table {
    let mut table = Table::new(["IMAGE", "VULNERABILITIES", "USED BY"]);
    for image in images {
        let summary = if only_fixable { image.summary.only_fixable() } else { image.summary.clone() };
        table.optional_row([Some(image.name()), Some(summary.to_string()), image.used_by()]);
    }
    table
}

fn packages(images: &[AffectedImage]) -> Table {
    let mut table =
        Table::new(["IMAGE", "PACKAGE", "VULNERABILITY", "FIXED IN", "USED BY"]).droppable(&["FIXED IN"]);
    for image in images {
        for it in &image.packages {
            let source = Some(&it.package.source).filter(|it| !it.is_empty()).map(|it| format!(" ({it})"));
            let package = format!("{} {}{}", it.package.name, it.package.version, source.unwrap_or_default());
            let id = it.id.as_ref().zip(it.severity).map(|(id, severity)| format!("{id} ({severity})"));
            table.optional_row([Some(image.name()), Some(package), id, it.fixed_in.clone(), image.used_by()]);
        }
        let more = image.package_count.saturating_sub(image.packages.len() as u64);
        if more > 0 {
            table.optional_row([
                Some(image.name()),
                Some(format!("{more} more")),
                None,
                None,
                image.used_by(),
            ]);
        }
    }
    table
}
