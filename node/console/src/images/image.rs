//! The image page: a summary, and tabs with the details.

mod config;
mod contents;
mod history;
mod parts;
mod sbom;
mod states;
mod tabs;

use maud::{Markup, html};
use trow_api_admin::artifact::{self, AttachmentKind};
use trow_api_admin::endpoints::browse::GetImage;
use trow_api_admin::types::browse::{IMAGE, ImageDetails};
use trow_api_policy::access::ClusterPermission;
use trow_raft_types::Reference;

use super::expiring::Expiring;
use super::{
    ImageName, breadcrumbs, commands, deleted, immutable_mark, last_pull, optional, pullers, pushed,
    unavailable,
};
use crate::markup::{self, counted, number};
use crate::vulnerabilities::findings;
use crate::{Failure, Page, PageRequest};
use contents::Contents;
use tabs::Tab;

pub(super) async fn page(visit: &PageRequest, name: &ImageName) -> Result<Page, Failure> {
    let request = GetImage { name: name.target() };
    let detail = match visit.call(request.clone()).await {
        Ok(detail) => detail,
        Err(error) => return deleted::page(visit, &name.target(), error).await,
    };
    let tab = Tab::requested(visit, &detail);
    let (may_run, expiring, contents, content) = tokio::join!(
        states::policy_decision(visit, name, &detail),
        Expiring::fetch(visit, name.target()),
        Contents::fetch(visit, name, &detail),
        tab_content(visit, name, &detail, tab),
    );
    let main = html! {
        (heading(visit, name, &detail))
        (expiring.remark())
        (states::all(visit, name, &detail, may_run))
        (contents.properties())
        (commands::pull(visit, name, &detail.image))
        div.tab-row { (tabs::links(visit, name, &detail, tab)) (actions(visit, name, &detail)) }
        div #tab { (content?) @if tab == Tab::Layers { (contents.sections(visit, name)) } }
        @if let Some(why) = detail.may.why_not.as_ref().filter(|_| visit.is_logged_in()) { p.soft.wrap.first { (markup::sentence(why)) } }
    };
    let page = super::page(format!("{}{}", name.repo, name.short_suffix()), main)
        .command(format!("trow inspect {}", name.full()))
        .json(&request)
        .stale(detail.stale);
    if tab != Tab::History || !visit.may_cluster(ClusterPermission::Audit) {
        return Ok(page);
    }
    let (visit, name) = (visit.clone(), name.with(Reference::Digest(detail.image.digest)));
    Ok(page.defer(async move { pullers::section(&pullers::fetch(&visit, &name).await) }))
}

fn heading(visit: &PageRequest, name: &ImageName, detail: &ImageDetails) -> Markup {
    let config = parts::chosen(visit, detail).and_then(|one| one.inside.as_ref()?.config.as_ref());
    let immutable = visit.permissions().rules().immutable_tags(&name.repo);
    let findings = detail.image.vulnerabilities.as_ref().map(ToString::to_string).unwrap_or_default();
    let is_immutable = matches!(&name.reference, Reference::Tag(tag) if immutable.contains(tag));
    html! {
        (breadcrumbs(visit, Some(&name.repo)))
        h1 { (markup::repo_name(name.repo.as_str())) (name.short_suffix()) @if is_immutable { " " (immutable_mark()) } }
        @if let Some(description) = &detail.image.description { p.wrap #description { bdi { (description) } } }
        p.lede { (summary(visit, name, detail)) }
        (config::source(&detail.annotations, config))
        (markup::update_notice(&format!("{} {findings}", detail.image.digest.hex())))
    }
}

async fn tab_content(
    visit: &PageRequest,
    name: &ImageName,
    detail: &ImageDetails,
    tab: Tab,
) -> Result<Markup, Failure> {
    Ok(match tab {
        Tab::Layers => parts::platforms_and_layers(visit, name, detail),
        Tab::Vulnerabilities => {
            let request = findings::request(visit, name.with(Reference::Digest(detail.image.digest)).full())?;
            let skipped = request.after.unwrap_or(0);
            match optional(visit, true, request).await {
                Some(Ok(scan)) => findings::section(visit, &scan, skipped),
                _ => unavailable("The vulnerabilities"),
            }
        }
        Tab::Sbom => sbom::section(visit, name, detail).await,
        Tab::History => history::section(visit, name, detail),
        Tab::Details => details(visit, name, detail),
    })
}

fn details(visit: &PageRequest, name: &ImageName, detail: &ImageDetails) -> Markup {
    let platform = parts::chosen(visit, detail).filter(|_| detail.image.kind == IMAGE);
    let config =
        platform.and_then(|one| Some((one.platform.as_deref(), one.inside.as_ref()?.config.as_ref()?)));
    html! {
        (attached(visit, name, detail))
        @if let Some((platform, config)) = config { (config::section(platform, config)) }
        (config::pairs("Annotations", &detail.annotations))
    }
}

fn summary(visit: &PageRequest, name: &ImageName, detail: &ImageDetails) -> Markup {
    let image = &detail.image;
    let others: Vec<_> =
        image.tags.iter().filter(|tag| name.reference != Reference::Tag((*tag).clone())).collect();
    let more = image.tag_count.saturating_sub(image.tags.len() as u64);
    html! {
        @if image.kind != IMAGE { (artifact::label(&image.kind)) ", " code { (image.kind) } ". " }
        @if !others.is_empty() {
            @if matches!(name.reference, Reference::Tag(_)) { "Also tagged " } @else { "Tagged " }
            @for (at, tag) in others.iter().enumerate() {
                @if at > 0 { @if at + 1 == others.len() && more == 0 { " and " } @else { ", " } }
                a href=(name.with(Reference::Tag((*tag).clone())).link(visit, &[])) { (tag) }
            }
            @if more > 0 { " and " (number(more)) " more" }
            ". "
        } @else if image.tags.is_empty() && detail.listed_by.is_empty() && detail.subject.is_none() {
            "Untagged. "
        }
        @if !detail.listed_by.is_empty() {
            "Part of "
            @for (at, parent) in detail.listed_by.iter().enumerate() { @if at > 0 { ", " } (name.other(visit, parent)) }
            ". "
        }
        @if let Some(subject) = &detail.subject { "Attached to " (name.other(visit, subject)) ". " }
        @let (at, by, restored_by) = image.origin();
        @if name.repo.is_cached() { "Cached at " } @else { "Pushed at " } (pushed(at, by))
        @if let Some(by) = restored_by { ", and restored by " bdi { (by) } }
        ". Last pulled: " (last_pull(image.last_pulled_at.as_deref())) "."
    }
}

fn attached(visit: &PageRequest, name: &ImageName, detail: &ImageDetails) -> Markup {
    html! {
        section #attached {
            h2 { "Attached artifacts" }
            @if detail.attached.is_empty() {
                p.soft { "This repository has no signature, SBOM or other artifact for it." }
            } @else {
                table { tbody { @for one in &detail.attached {
                    @let when = pushed(one.at.as_deref(), &one.by);
                    tr {
                        th.wrap scope="row" {
                            a href=(name.with(Reference::Digest(one.digest)).link(visit, &[])) title=(one.kind) { (one.label()) }
                            @if one.contains.contains(&AttachmentKind::Attestation) { span.about { (one.predicate_types.join(", ")) } }
                            span.small { (when) }
                        }
                        td.wide-only { (when) }
                        td.n { (markup::size(one.bytes)) }
                    }
                } } }
            }
        }
    }
}

fn actions(visit: &PageRequest, name: &ImageName, detail: &ImageDetails) -> Markup {
    let (may, image) = (&detail.may, &detail.image);
    html! {
        @if visit.is_logged_in() && (may.delete_tag || may.delete_image) {
            p.acts {
                @if may.delete_tag { a href=(name.link(visit, &[("do", "delete-tag")])) { "Delete the tag " (name.reference) } }
                @if may.delete_image {
                    a href=(name.with(Reference::Digest(image.digest)).link(visit, &[("do", "delete-image")])) {
                        "Delete the image" @if image.tag_count > 0 { " with its " (counted(image.tag_count, "tag", "tags")) }
                    }
                }
            }
        }
    }
}
