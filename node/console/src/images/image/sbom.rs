//! The packages of an image, from an attached SBOM or else from the scanner.

use maud::{Markup, html};
use trow_api_admin::artifact::AttachmentKind;
use trow_api_admin::endpoints::browse::GetContents;
use trow_api_admin::endpoints::scan::GetScanPackages;
use trow_api_admin::types::browse::{ImageAttachment, ImageDetails};
use trow_api_admin::types::scan::ScanSummary;
use trow_api_policy::access::Verb;
use trow_raft_types::Reference;

use super::contents::packages;
use super::parts;
use crate::PageRequest;
use crate::images::{ImageName, optional, pushed, unavailable};
use crate::markup::{self, State};

pub(super) async fn section(visit: &PageRequest, name: &ImageName, detail: &ImageDetails) -> Markup {
    if !visit.permissions().may(Verb::Pull, &name.repo) {
        return html! { p.soft.first { "Reading the packages requires permission to pull the image." } };
    }
    let platform = parts::chosen(visit, detail).and_then(|one| one.platform.as_ref());
    let sboms =
        Vec::from_iter(detail.attached.iter().filter(|it| it.contains.contains(&AttachmentKind::Sbom)));
    let shown = sboms.iter().find(|it| it.platform.as_ref() == platform).or(sboms.first());
    let scan = detail.image.vulnerabilities.as_ref().filter(|it| it.is_scanned);
    let content = match (shown, scan) {
        (Some(sbom), _) => attached(visit, name, sbom).await,
        (None, Some(summary)) => {
            scanned(visit, name.with(Reference::Digest(detail.image.digest)), summary, name).await
        }
        (None, None) => {
            html! { p.soft.first { "This repository has no SBOM for the image, and no complete scan result is available." } }
        }
    };
    html! {
        (content)
        @if sboms.len() > 1 { p { a href=(name.link(visit, &[("tab", "details")])) { "All " (sboms.len()) " attached SBOMs" } } }
    }
}

async fn attached(visit: &PageRequest, name: &ImageName, sbom: &ImageAttachment) -> Markup {
    let artifact = name.with(Reference::Digest(sbom.digest));
    let request = GetContents { name: artifact.target(), package: visit.field("package").map(str::to_owned) };
    let Some(Ok(contents)) = optional(visit, true, request).await else { return unavailable("The SBOM") };
    html! {
        @if let Some(why) = &contents.problem { (markup::remark(State::Warn, why)) }
        @if let Some(sbom) = &contents.sbom { (packages(visit, name, sbom)) }
        p.soft {
            "From an attached " a href=(artifact.link(visit, &[])) { (sbom.label()) } ", pushed at "
            (pushed(sbom.at.as_deref(), &sbom.by)) ". Trow has not verified it."
        }
    }
}

async fn scanned(visit: &PageRequest, image: ImageName, summary: &ScanSummary, name: &ImageName) -> Markup {
    let request = GetScanPackages { name: image.full(), package: visit.field("package").map(str::to_owned) };
    let Some(Ok(sbom)) = optional(visit, true, request).await else { return unavailable("The packages") };
    let caveats = summary.caveats();
    html! {
        (packages(visit, name, &sbom))
        p.soft.wrap {
            "Found by the vulnerability scan"
            @if !summary.only_for.is_empty() { " of " (summary.only_for.join(", ")) }
            @if !caveats.is_empty() { " (" (caveats.join(", ")) ")" }
            ". For the whole document, run " code { "trow scan sbom " (image.full()) } "."
        }
    }
}
