//! The image page: pull commands and image details.

mod config;
mod contents;
mod parts;
mod states;

use maud::{Markup, html};
use trow_api_admin::artifact::{self, AttachmentKind};
use trow_api_admin::endpoints::browse::GetImage;
use trow_api_admin::types::browse::{IMAGE, ImageDetails};
use trow_api_policy::access::ClusterPermission;
use trow_raft_types::Reference;

use super::expiring::Expiring;
use super::{
    ImageName, attachment_marks, breadcrumbs, commands, deleted, immutable_mark, last_pull, optional,
    pullers, pushed, unavailable,
};
use crate::markup::{self, counted, number};
use crate::vulnerabilities::findings;
use crate::{Failure, Page, PageRequest};
use contents::Contents;

pub(super) async fn page(visit: &PageRequest, name: &ImageName) -> Result<Page, Failure> {
    let request = GetImage { name: name.target() };
    let (detail, may_run) = tokio::join!(visit.call(request.clone()), states::policy_decision(visit, name));
    let detail = match detail {
        Ok(detail) => detail,
        Err(error) => return deleted::page(visit, &name.target(), error).await,
    };
    let of_scan = findings::request(visit, name.with(Reference::Digest(detail.image.digest)).full())?;
    let skipped = of_scan.after.unwrap_or(0);
    let (expiring, contents, scan) = tokio::join!(
        Expiring::fetch(visit, name.target()),
        Contents::fetch(visit, name, &detail),
        optional(visit, detail.image.vulnerabilities.is_some(), of_scan)
    );
    let findings = scan.map(|scan| match scan {
        Ok(scan) => findings::section(visit, &scan, skipped),
        Err(_) => unavailable("The vulnerabilities"),
    });
    let main = main(
        visit,
        name,
        &detail,
        may_run.filter(|_| detail.image.kind == IMAGE),
        &expiring,
        &contents,
        findings,
    );
    let page = super::page(format!("{}{}", name.repo, name.short_suffix()), main)
        .command(format!("trow inspect {}", name.full()))
        .json(&request)
        .stale(detail.stale);
    if !visit.may_cluster(ClusterPermission::Audit) {
        return Ok(page);
    }
    let (visit, name) = (visit.clone(), name.with(Reference::Digest(detail.image.digest)));
    Ok(page.defer(async move { pullers::section(&pullers::fetch(&visit, &name).await) }))
}

fn main(
    visit: &PageRequest,
    name: &ImageName,
    detail: &ImageDetails,
    may_run: Option<Markup>,
    expiring: &Expiring,
    contents: &Contents,
    findings: Option<Markup>,
) -> Markup {
    let (image, platform) = (&detail.image, parts::chosen(visit, detail));
    let config = platform.and_then(|one| one.inside.as_ref()?.config.as_ref());
    let immutable = visit.permissions().rules().immutable_tags(&name.repo);
    let is_immutable = matches!(&name.reference, Reference::Tag(tag) if immutable.contains(tag));
    html! {
        (breadcrumbs(visit, Some(&name.repo)))
        h1 { (markup::repo_name(name.repo.as_str())) (name.short_suffix()) @if is_immutable { " " (immutable_mark()) } }
        @if let Some(description) = &image.description { p.wrap #description { bdi { (description) } } }
        p.lede { (summary(visit, name, detail)) }
        (config::source(&detail.annotations, config))
        (markup::update_notice(&image.digest.hex()))
        p.states { (states::signed(detail)) @if let Some(may_run) = may_run { (may_run) } (states::replication(detail)) (states::cached(detail)) span { (attachment_marks(image)) } }
        (expiring.remark())
        (contents.properties())
        h2 { "Pull commands" }
        (commands::pull(visit, name, image))
        (findings.unwrap_or_default())
        (parts::platforms_and_layers(visit, name, detail))
        @if !detail.attached.is_empty() || !detail.moves.is_empty() {
            div.two { (attached(visit, name, detail)) (tag_history(visit, name, detail)) }
        }
        (contents.sections(visit, name))
        @if let Some(config) = config.filter(|_| image.kind == IMAGE) { (config::section(platform.and_then(|one| one.platform.as_deref()), config)) }
        (config::pairs("Annotations", &detail.annotations))
        @if visit.is_logged_in() { (actions(visit, name, detail)) }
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
        @if name.repo.is_cached() { "Cached at " } @else { "Pushed at " } (pushed(image.pushed_at.as_deref(), &image.by))
        @if let Some(by) = &image.restored_by { ", and restored by " bdi { (by) } }
        ". Last pulled: " (last_pull(image.last_pulled_at.as_deref())) "."
    }
}

fn attached(visit: &PageRequest, name: &ImageName, detail: &ImageDetails) -> Markup {
    html! {
        @if !detail.attached.is_empty() {
            section {
                h2 { "Attached artifacts" }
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

fn tag_history(visit: &PageRequest, name: &ImageName, detail: &ImageDetails) -> Markup {
    let may_move = visit.is_logged_in() && detail.may.move_tag;
    html! {
        @if !detail.moves.is_empty() {
            section {
                h2 { "History of " (name.reference) }
                table #moves { tbody { @for one in &detail.moves {
                    tr {
                        td { (pushed(one.at.as_deref(), &one.by)) }
                        td {
                            @if one.exists { (name.other(visit, &one.place)) }
                            @else { span.mono.soft { (super::display_name(&one.place)) } span.soft { ", deleted" } }
                        }
                        @if may_move {
                            td.n {
                                @if one.exists && one.place.digest != detail.image.digest {
                                    @let to = one.place.digest.to_string();
                                    a href=(name.link(visit, &[("do", "point-back"), ("to", &to)])) { "Roll back to this image" }
                                }
                            }
                        }
                    }
                } } }
            }
        }
    }
}

fn actions(visit: &PageRequest, name: &ImageName, detail: &ImageDetails) -> Markup {
    let (may, image) = (&detail.may, &detail.image);
    html! {
        @if may.delete_tag || may.delete_image || may.why_not.is_some() { h2 { "Delete" } }
        @if may.delete_tag || may.delete_image {
            p.acts {
                @if may.delete_tag { a href=(name.link(visit, &[("do", "delete-tag")])) { "Delete the tag " (name.reference) } }
                @if may.delete_image {
                    a href=(name.with(Reference::Digest(image.digest)).link(visit, &[("do", "delete-image")])) {
                        "Delete the image" @if image.tag_count > 0 { " with its " (counted(image.tag_count, "tag", "tags")) }
                    }
                }
            }
        }
        @if let Some(why) = &may.why_not { p.soft.wrap { (markup::sentence(why)) } }
    }
}
