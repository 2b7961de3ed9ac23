//! `trow inspect`: shows the details of one image.

mod contents;

use clap::Args;
use serde::Serialize;
use trow_api_admin::artifact;
use trow_api_admin::endpoints::browse::{GetContents, GetImage};
use trow_api_admin::endpoints::scan::GetImageScan;
use trow_api_admin::text::{human_bytes, pluralize};
use trow_api_admin::types::browse::{
    IMAGE, ImageConfig, ImageDetails, ManifestRef, PlatformDetails, PlatformImage,
};
use trow_api_admin::types::contents::ArtifactContents;
use trow_api_admin::types::scan::ImageScan;
use trow_api_admin::types::target::Target;
use trow_raft_types::Reference;

use super::common::Common;
use super::escape::escape;
use super::failure::Failure;
use super::image_name::ImageName;
use super::ls::{day, marks, short_digest};
use super::output::note;
use super::scan::findings_table;
use super::table::{Table, fields};

/// The number of findings that are listed.
const FINDINGS_SHOWN: usize = 10;

/// `trow inspect`.
#[derive(Debug, Args)]
pub struct Inspect {
    /// REPO:TAG or REPO@DIGEST; REPO alone means REPO:latest
    image: ImageName,
    /// Show the configuration and layers of this platform, such as linux/arm64 [default: the first]
    #[arg(long)]
    platform: Option<String>,
    /// For an SBOM, list only the packages whose name contains this text
    #[arg(long, value_name = "TEXT")]
    package: Option<String>,
    #[command(flatten)]
    common: Common,
}

#[derive(Serialize)]
struct Report<'r> {
    #[serde(flatten)]
    details: &'r ImageDetails,
    /// Null for an image.
    contents: Option<ArtifactContents>,
    /// The most severe findings, if the image has any.
    #[serde(skip_serializing_if = "Option::is_none")]
    scan: Option<ImageScan>,
}

impl Inspect {
    pub(crate) fn run(self) -> Result<(), Failure> {
        let mut name = self.image.resolve_any(&self.common)?;
        name.reference = name.reference.or_else(|| "latest".parse().ok().map(Reference::Tag));
        let details = self.common.call(GetImage { name: name.clone() })?;
        let platforms = &details.image.platforms;
        let selected = match &self.platform {
            None => platforms.iter().find(|part| part.cached == Some(true)).or(platforms.first()),
            Some(wanted) => Some(find_platform(platforms, wanted).ok_or_else(|| {
                let all: Vec<&str> = platforms.iter().filter_map(|part| part.platform.as_deref()).collect();
                Failure::Failed(format!("{name} has no platform {wanted}, only: {}", escape(&all.join(", "))))
            })?),
        };
        let contents = (details.image.kind != IMAGE).then(|| {
            let name = Target::of(&name.repo, Reference::Digest(details.image.digest));
            let unread = |why: Failure| ArtifactContents {
                problem: Some(why.to_string()),
                ..ArtifactContents::default()
            };
            self.common.call(GetContents { name, package: self.package.clone() }).unwrap_or_else(unread)
        });
        let has_findings =
            details.image.vulnerabilities.as_ref().is_some_and(|it| it.counts.nonzero().next().is_some());
        let scan = has_findings.then(|| {
            let name = format!("{}@{}", name.repo, details.image.digest);
            let scan =
                self.common.call(GetImageScan { name, n: Some(FINDINGS_SHOWN), ..GetImageScan::default() });
            scan.inspect_err(|why| note(&format_args!("failed to list the vulnerabilities: {why}"))).ok()
        });
        let printed =
            self.common.print(&Report { details: &details, contents, scan: scan.flatten() }, |report| {
                format_report(&name, report, selected)
            });
        Failure::if_stale(details.stale, printed)
    }
}

/// Finds a platform by its name, with or without the variant.
fn find_platform<'p>(all: &'p [PlatformImage], wanted: &str) -> Option<&'p PlatformImage> {
    let find = |is_match: &dyn Fn(&str) -> bool| {
        all.iter().find(|part| part.platform.as_deref().is_some_and(is_match))
    };
    find(&|name| name == wanted).or_else(|| find(&|name| name.starts_with(&format!("{wanted}/"))))
}

fn format_report(
    name: &Target,
    Report { details, contents, scan }: &Report<'_>,
    selected: Option<&PlatformImage>,
) -> String {
    let mut sections = vec![summary(name, details)];
    if details.image.kind == IMAGE || details.image.platform_count > 1 {
        sections.push(platforms(details).unless_empty());
    }
    if let Some(scan) = scan {
        let more = scan.total.saturating_sub(scan.findings.len() as u64);
        let more = (more > 0).then(|| format!("\n{more} more: run `trow scan image {name}`"));
        sections.push(findings_table(&scan.findings).unless_empty() + &more.unwrap_or_default());
    }
    if let Some((part, inside)) = selected.and_then(|part| Some((part, part.inside.as_ref()?))) {
        let platform = part.platform.clone().filter(|_| details.image.platform_count > 1);
        sections.push(config(platform, inside.config.as_ref().unwrap_or(&ImageConfig::default())));
        sections.push(layers(inside).unless_empty());
    }
    let mut annotations = Table::new(["ANNOTATION", "VALUE"]);
    details
        .annotations
        .iter()
        .for_each(|(key, value)| annotations.optional_row([key, value].map(|text| Some(text.clone()))));
    let mut attached = Table::new(["ATTACHED", "DIGEST", "SIZE", "PUSHED", "BY"])
        .times(&["PUSHED"])
        .digests(&["DIGEST"])
        .droppable(&["BY"]);
    for one in &details.attached {
        let [kind, digest, size] = [one.label(), one.digest.to_string(), human_bytes(one.bytes)].map(Some);
        attached.optional_row([kind, digest, size, one.at.clone(), Some(one.by.clone())]);
    }
    let mut moves =
        Table::new(["EARLIER IMAGE", "TAGGED", "BY"]).times(&["TAGGED"]).digests(&["EARLIER IMAGE"]);
    for one in &details.moves {
        let deleted = if one.exists { "" } else { " (deleted)" };
        moves.optional_row([
            Some(format!("{}{deleted}", one.place.digest)),
            one.at.clone(),
            Some(one.by.clone()),
        ]);
    }
    sections.extend([annotations, attached, moves].map(Table::unless_empty));
    sections.extend(contents.iter().flat_map(contents::sections));
    sections.retain(|section| !section.is_empty());
    sections.join("\n\n")
}

fn summary(name: &Target, details: &ImageDetails) -> String {
    let image = &details.image;
    let (pushed_at, by, restored_by) = image.origin();
    let more = image.tag_count.saturating_sub(image.tags.len() as u64);
    let tags = image.tags.iter().map(ToString::to_string).chain((more > 0).then(|| format!("{more} more")));
    let nodes = details.nodes.iter().map(|node| match node.complete {
        Some(true) => node.node.clone(),
        Some(false) => format!("{} (incomplete)", node.node),
        None => format!("{} (no response)", node.node),
    });
    fields([
        ("name", Some(name.to_string())),
        ("digest", Some(image.digest.to_string())),
        (
            "type",
            Some(if image.kind == IMAGE {
                IMAGE.to_owned()
            } else {
                format!("{} ({})", artifact::label(&image.kind), image.kind)
            }),
        ),
        ("description", image.description.clone()),
        ("tags", joined(tags, ", ")),
        (
            if name.repo.is_cached() { "cached" } else { "pushed" },
            Some(format!("{} by {by}", pushed_at.unwrap_or("-"))),
        ),
        ("restored by", restored_by.map(str::to_owned)),
        ("last pulled", day(image.last_pulled_at.as_deref()).or_else(|| Some("none recorded".to_owned()))),
        ("vulnerabilities", image.vulnerabilities.as_ref().map(ToString::to_string)),
        ("attached", marks(image)),
        ("signed by", joined(image.signed_by.iter().flatten().cloned(), ", ")),
        ("part of", joined(details.listed_by.iter().map(other_image), ", ")),
        ("attached to", details.subject.as_ref().map(other_image)),
        ("compared with", details.compared_with.as_ref().map(other_image)),
        ("stored on", joined(nodes, ", ")),
        (
            "missing",
            (details.missing > 0)
                .then(|| format!("{} of this image cannot be pulled", pluralize(details.missing, "part"))),
        ),
    ])
}

fn other_image(other: &ManifestRef) -> String {
    other.tags.first().map_or_else(|| other.digest.to_string(), ToString::to_string)
}

fn joined(items: impl Iterator<Item = String>, separator: &str) -> Option<String> {
    Some(items.collect::<Vec<_>>().join(separator)).filter(|text| !text.is_empty())
}

fn platforms(details: &ImageDetails) -> Table {
    let mut table = Table::new(["PLATFORM", "DIGEST", "SIZE", "NEW", "BUILT"])
        .times(&["BUILT"])
        .digests(&["DIGEST"])
        .droppable(&["BUILT"]);
    for part in &details.image.platforms {
        let inside = part.inside.as_ref();
        table.optional_row([
            part.platform.clone(),
            Some(part.digest.to_string()),
            part.bytes.map(human_bytes),
            inside.and_then(|inside| inside.new_bytes).map(human_bytes),
            inside.and_then(|inside| inside.built_at.clone()),
        ]);
    }
    let word = |is_complete| if is_complete { "complete" } else { "incomplete" }.to_owned();
    table
        .optional_column("CACHE", details.image.platforms.iter().map(|part| part.cached.map(word)).collect());
    table
}

fn config(platform: Option<String>, config: &ImageConfig) -> String {
    let words = |list: &[String]| joined(list.iter().cloned(), " ");
    let settings = [
        ("platform", platform),
        ("entrypoint", words(&config.entrypoint)),
        ("command", words(&config.cmd)),
        ("user", config.user.clone()),
        ("directory", config.working_dir.clone()),
        ("ports", words(&config.ports)),
    ];
    let variables = config.env.iter().map(|variable| ("env", Some(variable.clone())));
    let labels = config.labels.iter().map(|(key, value)| ("label", Some(format!("{key}={value}"))));
    let omitted = ("note", config.truncated.then(|| "further entries are omitted".to_owned()));
    fields(settings.into_iter().chain(variables).chain(labels).chain([omitted]))
}

fn layers(inside: &PlatformDetails) -> Table {
    let mut table = Table::new(["LAYER", "SIZE", "NEW", "BUILD STEP OR FILE"]);
    for layer in &inside.layers {
        table.optional_row([
            Some(short_digest(&layer.digest)),
            Some(human_bytes(layer.bytes)),
            layer.new.map(|is_new| if is_new { "yes" } else { "no" }.to_owned()),
            layer.made_by.as_ref().map(|step| step.split_whitespace().collect::<Vec<_>>().join(" ")),
        ]);
    }
    let more = inside.layer_count.saturating_sub(inside.layers.len() as u64);
    if more > 0 {
        table.optional_row([Some(format!("{more} more")), None, None, None]);
    }
    table
}
