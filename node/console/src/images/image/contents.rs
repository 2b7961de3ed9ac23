//! What is inside a Helm chart, a model or an SBOM.

use maud::{Markup, html};
use trow_api_admin::endpoints::browse::GetContents;
use trow_api_admin::types::browse::{IMAGE, ImageDetails};
use trow_api_admin::types::contents::{ArtifactContents, Sbom, TextFile};
use trow_api_policy::access::Verb;
use trow_raft_types::Reference;

use crate::images::{ImageName, Unavailable, optional, unavailable};
use crate::markup::{self, State, counted, number};
use crate::{PageRequest, markdown};

/// The contents of an artifact. They are empty for an image, and without permission to pull.
pub(super) struct Contents(Result<ArtifactContents, Unavailable>);

impl Contents {
    pub(super) async fn fetch(visit: &PageRequest, name: &ImageName, detail: &ImageDetails) -> Contents {
        let is_wanted = detail.image.kind != IMAGE && visit.permissions().may(Verb::Pull, &name.repo);
        let request = GetContents {
            name: name.with(Reference::Digest(detail.image.digest)).target(),
            package: visit.field("package").map(str::to_owned),
        };
        Contents(optional(visit, is_wanted, request).await.unwrap_or_else(|| Ok(ArtifactContents::default())))
    }

    /// Renders the short properties, for the top of the page.
    pub(super) fn properties(&self) -> Markup {
        let Ok(ArtifactContents { chart, model, .. }) = &self.0 else { return html! {} };
        let all =
            chart.iter().flat_map(|it| it.properties()).chain(model.iter().flat_map(|it| it.properties()));
        let all: Vec<_> = all.filter_map(|(label, value)| Some((label, value?))).collect();
        html! {
            @if !all.is_empty() {
                dl.facts.first #properties { @for (label, value) in all { div { dt { (label) } dd.wrap { (value) } } } }
            }
        }
    }

    pub(super) fn sections(&self, visit: &PageRequest, name: &ImageName) -> Markup {
        let Ok(ArtifactContents { chart, sbom, problem, .. }) = &self.0 else {
            return unavailable("The contents");
        };
        html! {
            @if let Some(why) = problem { (markup::remark(State::Warn, why)) }
            @if let Some(values) = chart.as_ref().and_then(|chart| chart.values.as_ref()) {
                h2 { "Values " (truncation(values)) }
                details #values {
                    summary { "values.yaml, " (counted(values.text.lines().count() as u64, "line", "lines")) }
                    pre tabindex="0" role="region" aria-label="values.yaml" { (values.text) }
                }
            }
            @if let Some(readme) = chart.as_ref().and_then(|chart| chart.readme.as_ref()) {
                h2 { "README " (truncation(readme)) }
                div.readme #readme { (markdown::render(&readme.text)) }
            }
            @if let Some(sbom) = sbom { (packages(visit, name, sbom)) }
        }
    }
}

fn truncation(file: &TextFile) -> Markup {
    html! { @if file.truncated { small { "only the beginning: pull the chart for the rest" } } }
}

pub(super) fn packages(visit: &PageRequest, name: &ImageName, sbom: &Sbom) -> Markup {
    let (shown, has_licenses) =
        (sbom.packages.len() as u64, sbom.packages.iter().any(|it| it.license.is_some()));
    html! {
        h2 #packages {
            "Packages "
            small {
                (number(sbom.total)) " according to this " (sbom.format) " document"
                @if sbom.matching < sbom.total { ", " (number(sbom.matching)) " matching" }
                @if shown < sbom.matching { ", the first " (number(shown)) " shown" }
            }
        }
        form.row action={ (name.link(visit, &[])) "#packages" } {
            @for kept in ["tab", "platform"] {
                @if let Some(value) = visit.field(kept) { input type="hidden" name=(kept) value=(value); }
            }
            label { "Name contains " input name="package" size="26" value=[visit.field("package")]; }
            button { "Filter" }
        }
        @if shown > 0 {
            table.first {
                thead { tr { th scope="col" { "Package" } th scope="col" { "Version" } @if has_licenses { th.wide-only scope="col" { "License" } } } }
                tbody { @for package in &sbom.packages {
                    @let license = package.license.as_deref().unwrap_or_default();
                    tr {
                        th.wrap scope="row" { (package.name) span.small { (license) } }
                        td.wrap.mono { (package.version.as_deref().unwrap_or_default()) }
                        @if has_licenses { td.wrap.soft.wide-only { (license) } }
                    }
                } }
            }
        }
    }
}
