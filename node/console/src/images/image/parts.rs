//! The platforms of an image, and the layers of one of them.

use maud::{Markup, html};
use trow_api_admin::text::human_bytes;
use trow_api_admin::types::browse::{IMAGE, ImageDetails, ImageLayer, PlatformDetails, PlatformImage};

use crate::PageRequest;
use crate::images::{ImageName, display_name, download, short};
use crate::markup::{self, counted, number};

/// The maximum length of a tag in a column header.
const NAME_MAX: usize = 24;

/// Returns the platform whose layers and configuration are shown.
pub(super) fn chosen<'d>(visit: &PageRequest, detail: &'d ImageDetails) -> Option<&'d PlatformImage> {
    let platforms = &detail.image.platforms;
    let asked = platforms.iter().find(|one| visit.field("platform") == Some(key(one).as_str()));
    let cached = || platforms.iter().find(|one| one.cached == Some(true));
    asked.or_else(cached).or_else(|| platforms.iter().find(|one| one.inside.is_some()))
}

pub(super) fn platforms_and_layers(visit: &PageRequest, name: &ImageName, detail: &ImageDetails) -> Markup {
    let (platforms, chosen) = (&detail.image.platforms, chosen(visit, detail));
    let before = detail.compared_with.as_ref().map(|before| match display_name(before) {
        name if name.len() > NAME_MAX => short(&before.digest),
        name => name,
    });
    let is_one_artifact = detail.image.kind != IMAGE && platforms.len() == 1;
    html! {
        @if !platforms.is_empty() && !is_one_artifact {
            h2 {
                "Platforms "
                @if detail.image.platform_count > platforms.len() as u64 {
                    small { "the first " (platforms.len()) " of " (number(detail.image.platform_count)) }
                }
            }
            (table(visit, name, platforms, chosen, before.as_deref()))
        }
        @if let Some((platform, inside)) = chosen.and_then(|one| Some((one, one.inside.as_ref()?))) {
            @if inside.layer_count > 0 { (layers(visit, name, (platform, inside), before.as_deref(), is_one_artifact)) }
        }
    }
}

/// Returns the key of a platform in links. It uses the digest, since several manifests may share a platform.
fn key(platform: &PlatformImage) -> String {
    short(&platform.digest)
}

fn table(
    visit: &PageRequest,
    name: &ImageName,
    platforms: &[PlatformImage],
    chosen: Option<&PlatformImage>,
    before: Option<&str>,
) -> Markup {
    let before = before
        .filter(|_| platforms.iter().flat_map(|one| &one.inside).any(|inside| inside.new_bytes.is_some()));
    html! {
        table #platforms {
            thead { tr {
                th scope="col" { "Platform" }
                th.n scope="col" { "Download size" }
                @if let Some(before) = before { th.n.wrap scope="col" { "New since " (before) } }
                th.wide-only scope="col" { "Image ID" }
                th.wide-only scope="col" { "Built" }
            } }
            tbody { @for one in platforms {
                @let (inside, called) = (one.inside.as_ref(), one.platform.as_deref().unwrap_or("unknown"));
                tr {
                    th.wrap scope="row" {
                        @if platforms.len() > 1 && inside.is_some() {
                            @let is_chosen = chosen.is_some_and(|chosen| chosen.digest == one.digest);
                            a.name href={ (name.link(visit, &[("platform", &key(one))])) "#layers" }
                                aria-current=[is_chosen.then_some("true")] { (called) }
                        } @else {
                            b { (called) }
                        }
                    }
                    td.n {
                        @match one.bytes {
                            Some(bytes) => { (markup::size(bytes)) }
                            None => { span.soft { "unknown" } }
                        }
                    }
                    @if before.is_some() { td.n { @if let Some(new) = inside.and_then(|it| it.new_bytes) { (markup::size(new)) } } }
                    td.mono.soft.wide-only { @if let Some(id) = inside.and_then(|it| it.image_id) { (short(&id)) } }
                    td.wide-only { (markup::time_of(inside.and_then(|it| it.built_at.as_deref()).unwrap_or_default())) }
                }
            } }
        }
    }
}

fn layers(
    visit: &PageRequest,
    name: &ImageName,
    (platform, inside): (&PlatformImage, &PlatformDetails),
    before: Option<&str>,
    are_files: bool,
) -> Markup {
    let compared = before.zip(inside.new_bytes).filter(|_| !are_files);
    let class = |layer: &ImageLayer| if layer.new == Some(true) { "a" } else { "b" };
    let parts: Vec<(&str, u64)> = inside.layers.iter().map(|layer| (class(layer), layer.bytes)).collect();
    let total = parts.iter().fold(0, |sum: u64, (_, bytes)| sum.saturating_add(*bytes));
    let label = format!("{} with {}", counted(parts.len() as u64, "layer", "layers"), human_bytes(total));
    html! {
        h2 #layers {
            @if are_files { "Files " } @else { "Layers " @if let Some(platform) = &platform.platform { "of " (platform) " " } }
            @if inside.layer_count > inside.layers.len() as u64 {
                small { "the first " (inside.layers.len()) " of " (number(inside.layer_count)) }
            } @else if let Some((before, new)) = compared {
                small { "upgrading from " (before) " downloads " (markup::size(new)) }
            }
        }
        @if !are_files { (markup::bar(&label, &parts, total)) }
        table.under #steps {
            thead { tr {
                th.n scope="col" { "Size" }
                th scope="col" { @if are_files { "File" } @else { "Created by" } }
                th.wide-only scope="col" { "Used in" }
                @if compared.is_some() { th.wide-only scope="col" { "Change" } }
                @if are_files { th scope="col" { span.off { "Download" } } }
            } }
            tbody { @for layer in &inside.layers {
                @let sharing = match layer.repos {
                    Some(0) => "no repository".to_owned(),
                    Some(1) => "1 repository".to_owned(),
                    Some(repos) => format!("{} repositories", number(repos)),
                    None => "not counted".to_owned(),
                };
                tr {
                    td.n { (markup::size(layer.bytes)) }
                    td.wrap {
                        @match &layer.made_by {
                            Some(step) => { code { (dockerfile_step(step)) } }
                            None => { code.soft { (short(&layer.digest)) } @if are_files { " " span.soft { (layer.media_type.as_deref().unwrap_or_default()) } } }
                        }
                        span.small { (sharing) @if compared.is_some() && layer.new == Some(true) { ", new" } }
                    }
                    td.wide-only.soft { (sharing.replace(' ', "\u{a0}")) }
                    @if let Some((before, _)) = compared {
                        td.wide-only { @if layer.new == Some(true) { "new" } @else { span.soft.whole { "as in " (before) } } }
                    }
                    @if are_files { td.n { (download::link(visit, name, layer)) } }
                }
            } }
        }
    }
}

/// Returns a build step as written in the Dockerfile, without the wrappers that builders add.
fn dockerfile_step(step: &str) -> String {
    let step = step.trim().trim_end_matches("# buildkit").trim_end();
    match step.strip_prefix("RUN ").unwrap_or(step).strip_prefix("/bin/sh -c ") {
        Some(command) => command
            .strip_prefix("#(nop) ")
            .map_or_else(|| format!("RUN {command}"), |step| step.trim().to_owned()),
        None => step.to_owned(),
    }
}
