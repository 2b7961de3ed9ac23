//! Deletes a tag or an image, or rolls a tag back, each after a confirmation page.
//!
//! The change is a request to `/v2` with the user's permissions. A tag is changed only if it still points to
//! the manifest that the page showed.

use bytes::Bytes;
use http::request::Builder;
use http::{Request, Response, StatusCode, header};
use maud::{Markup, html};
use trow_api_admin::endpoints::browse::GetImage;
use trow_api_admin::types::browse::ImageDetails;
use trow_api_oci::http::headers::IF_UNCHANGED_SINCE;
use trow_api_policy::access::ClusterPermission;
use trow_raft_types::{Digest, Reference};

use super::{ImageName, breadcrumbs, deleted, display_name, pullers, pushed, repo_link, short};
use crate::markup::{self, counted, number};
use crate::{Failure, Page, PageRequest, Reply};

#[derive(Clone, Copy)]
enum Change {
    DeleteTag,
    DeleteImage,
    RollBack(Digest),
}

/// The content of a confirmation page.
struct Confirmation {
    headline: String,
    consequences: Markup,
    button: String,
}

pub(super) async fn handle(visit: &PageRequest, name: &ImageName, action: &str) -> Result<Reply, Failure> {
    let change = match (action, &name.reference, visit.parsed("to")?) {
        ("delete-tag", Reference::Tag(_), _) => Change::DeleteTag,
        ("delete-image", Reference::Digest(_), _) => Change::DeleteImage,
        ("point-back", Reference::Tag(_), Some(to)) => Change::RollBack(to),
        _ => return Err(Failure::no_such_page()),
    };
    if !visit.is_logged_in() {
        return Err(Failure::LoginRequired);
    }
    if visit.is_post() {
        execute(visit, name, change).await
    } else {
        confirmation_page(visit, name, change).await.map(Reply::from)
    }
}

async fn confirmation_page(visit: &PageRequest, name: &ImageName, change: Change) -> Result<Page, Failure> {
    let pulled = async {
        let is_wanted = visit.may_cluster(ClusterPermission::Audit) && !visit.is_poll();
        if is_wanted { Some(pullers::fetch(visit, name).await) } else { None }
    };

    let (detail, pulled) = tokio::join!(visit.call(GetImage { name: name.target() }), pulled);
    let detail = detail?;
    let (is_allowed, question) = match change {
        Change::DeleteTag => (detail.may.delete_tag, confirm_delete_tag(name, &detail)),
        Change::DeleteImage => (detail.may.delete_image, confirm_delete_image(name, &detail)),
        Change::RollBack(to) => (detail.may.move_tag, confirm_rollback(visit, name, &detail, to)?),
    };
    if !is_allowed {
        let why = detail.may.why_not.filter(|_| !matches!(change, Change::RollBack(_)));
        let why = why.unwrap_or_else(|| {
            format!(
                "{} does not have permission to do this to {}",
                visit.permissions().caller().name(),
                name.full()
            )
        });
        return Err(Failure::Other(StatusCode::FORBIDDEN, why));
    }
    let (class, back) =
        if matches!(change, Change::RollBack(_)) { ("main", "Cancel") } else { ("danger", "Cancel") };
    let fields = html! {
        input type="hidden" name="seen" value=(detail.image.digest);
        input type="hidden" name="tags" value=(tags_fingerprint(&detail));
        (visit.change_button(&question.button, class))
        a.button href=(name.link(visit, &[])) { (back) }
    };
    let main = html! {
        (breadcrumbs(visit, Some(&name.repo)))
        h1 { (question.headline) }
        (question.consequences)
        (immutable_warning(visit, name, &detail, change))
        @if let Some(pulled) = &pulled { (pullers::sentence(pulled, !matches!(change, Change::DeleteImage))) }
        (markup::update_notice(&format!("{} {}", detail.image.digest, detail.image.tag_count)))
        (visit.form(&visit.link_here(&[]), "acts", fields))
    };
    Ok(super::page(question.headline, main).stale(detail.stale))
}

/// Returns a hash that changes when the image's tags do.
fn tags_fingerprint(detail: &ImageDetails) -> String {
    Digest::sha256(format!("{} {:?}", detail.image.tag_count, detail.image.tags).as_bytes()).hex()
}

/// Warns about an immutable tag. Only an administrator can reach this page for one.
fn immutable_warning(visit: &PageRequest, name: &ImageName, detail: &ImageDetails, change: Change) -> Markup {
    let touched: Vec<_> = match (change, &name.reference) {
        (Change::DeleteImage, _) => detail.image.tags.iter().collect(),
        (_, Reference::Tag(tag)) => vec![tag],
        _ => Vec::new(),
    };
    let immutable = visit.permissions().rules().immutable_tags(&name.repo);
    html! {
        @if let Some(tag) = touched.into_iter().find(|tag| immutable.contains(tag)) {
            @let words = format!("{tag} is immutable. If you delete it, it can be pushed again with different content.");
            p.wrap #immutable { (markup::state(markup::State::Warn, words)) }
        }
    }
}

/// Returns the image's tags other than the one in `name`, and their number.
fn other_tags(name: &ImageName, detail: &ImageDetails) -> (String, u64) {
    let others = detail.image.tags.iter().filter(|tag| name.reference != Reference::Tag((*tag).clone()));
    let mut others: Vec<String> = others.take(10).map(ToString::to_string).collect();
    let count = detail.image.tag_count.saturating_sub(u64::from(matches!(name.reference, Reference::Tag(_))));
    if count > others.len() as u64 {
        others.push(format!("{} more", number(count - others.len() as u64)));
    }
    (markup::list(&others), count)
}

/// Describes what happens to the image when it loses the tag.
fn effect_on_image(name: &ImageName, detail: &ImageDetails) -> String {
    match other_tags(name, detail) {
        (_, 0) => "becomes untagged and can still be pulled by digest".to_owned(),
        (tag, 1) => format!("keeps its tag {tag}"),
        (tags, _) => format!("keeps its tags {tags}"),
    }
}

fn confirm_delete_tag(name: &ImageName, detail: &ImageDetails) -> Confirmation {
    let tag = &name.reference;
    Confirmation {
        headline: format!("Delete the tag {tag} of {}?", name.repo),
        consequences: html! { p.lede { "The image " (effect_on_image(name, detail)) ". Pulls of " (tag) " will fail." } },
        button: format!("Delete the tag {tag}"),
    }
}

fn confirm_delete_image(name: &ImageName, detail: &ImageDetails) -> Confirmation {
    let (image, (tags, count)) = (&detail.image, other_tags(name, detail));
    let is_index = image.platforms.iter().any(|platform| platform.digest != image.digest);
    let follows = html! {
        p.lede {
            @if count == 1 { "Its tag " (tags) " is also deleted. " } @else if count > 1 { "Its tags " (tags) " are also deleted. " }
            "Pulls will fail, including pulls by digest."
        }
        p {
            @if !detail.attached.is_empty() { "Attached artifacts are kept. " }
            @if is_index {
                "The per-platform images are kept untagged, and use space until they are also deleted."
            } @else {
                "Garbage collection removes unreferenced layers later."
            }
        }
    };
    let with_tags =
        if count > 0 { format!(" with its {}", counted(count, "tag", "tags")) } else { String::new() };
    Confirmation {
        headline: format!("Delete the image {} of {}?", short(&image.digest), name.repo),
        consequences: follows,
        button: format!("Delete the image{with_tags}"),
    }
}

fn confirm_rollback(
    visit: &PageRequest,
    name: &ImageName,
    detail: &ImageDetails,
    to: Digest,
) -> Result<Confirmation, Failure> {
    let tag = &name.reference;
    let Some(place) = detail.moves.iter().find(|one| one.exists && one.place.digest == to) else {
        return Err(Failure::not_found(format!(
            "the recent history of {} does not include {to}, or that image was deleted",
            name.full()
        )));
    };
    Ok(Confirmation {
        headline: format!("Roll back {tag} of {} to {}?", name.repo, display_name(&place.place)),
        consequences: html! {
            p.lede {
                "Pulls of " (tag) " will return " (name.other(visit, &place.place)) ", which was tagged at "
                (pushed(place.at.as_deref(), &place.by)) ". "
                "The current image " (effect_on_image(name, detail)) "."
            }
        },
        button: format!("Roll back {tag}"),
    })
}

async fn execute(visit: &PageRequest, name: &ImageName, change: Change) -> Result<Reply, Failure> {
    let seen: Digest =
        visit.parsed("seen")?.ok_or_else(|| Failure::bad_request("The form has no `seen` field"))?;
    let path = |reference: &dyn std::fmt::Display| format!("/v2/{}/manifests/{reference}", name.repo);
    let if_unmoved = |request: Builder| request.header(header::IF_MATCH, format!("\"{seen}\""));
    let (delete, nothing) = (Request::delete(path(&name.reference)), Bytes::new());
    match change {
        Change::DeleteTag => send(visit, name, if_unmoved(delete), nothing).await?,
        Change::DeleteImage => {
            // The check sees every change up to this index, and the deletion is rejected after any later one.
            let checked =
                visit.console().node.metadata().local().applied().map_err(trow_api_spec::Error::from)?;
            let now: ImageDetails = visit.call(GetImage { name: name.target() }).await?;
            if visit.field("tags") != Some(tags_fingerprint(&now).as_str()) {
                let why = "The image's tags were changed by someone else. Reload and try again";
                return Err(Failure::Other(StatusCode::CONFLICT, why.to_owned()));
            }
            send(visit, name, delete.header(IF_UNCHANGED_SINCE, checked), nothing).await?
        }
        Change::RollBack(to) => {
            let (head, manifest) = send(visit, name, Request::get(path(&to)), nothing).await?.into_parts();
            // Push by digest, since a push by tag would recompute it with SHA-256.
            let mut put = if_unmoved(Request::put(format!("{}?tag={}", path(&to), name.reference)));
            if let Some(kind) = head.headers.get(header::CONTENT_TYPE) {
                put = put.header(header::CONTENT_TYPE, kind);
            }
            send(visit, name, put, manifest).await?;
            return Ok(Reply::SeeOther(name.link(visit, &[])));
        }
    };
    let headline = match &name.reference {
        Reference::Tag(tag) => format!("The tag {tag} of {} was deleted.", name.repo),
        Reference::Digest(digest) => format!("The image {} of {} was deleted.", short(digest), name.repo),
    };
    let main = html! {
        (breadcrumbs(visit, Some(&name.repo)))
        h1 { (headline) }
        p.lede { "It can be restored within the " code { "gc.grace" } " period." }
        (deleted::restore_offer(visit, name))
        p.acts {
            a href=(repo_link(visit, &name.repo)) { "View repository" }
            @if matches!(change, Change::DeleteTag) { a href=(name.with(Reference::Digest(seen)).link(visit, &[])) { "View image" } }
        }
    };
    Ok(super::page(headline, main).into())
}

async fn send(
    visit: &PageRequest,
    name: &ImageName,
    request: Builder,
    body: Bytes,
) -> Result<Response<Bytes>, Failure> {
    let request = request.body(body).map_err(|error| Failure::bad_request(error.to_string()))?;
    visit.send(request).await.map_err(|error| match error.status {
        StatusCode::PRECONDITION_FAILED => Failure::Other(
            StatusCode::CONFLICT,
            format!("{} was changed or deleted by someone else. Reload and try again", name.full()),
        ),
        _ => error.into(),
    })
}
