//! The images in cooldown and the approvals, with the actions that approve and revoke.

use maud::{Markup, html};
use trow_api_admin::client::Call;
use trow_api_admin::endpoints::cooldown::{ApproveImage, RevokeApproval};
use trow_api_admin::types::cooldown::{
    ApprovalRequest, CooldownApproval, CooldownImage, CooldownList, period,
};
use trow_api_policy::access::ClusterPermission;

use super::actions::may_change;
use crate::{Failure, Page, PageRequest, Reply, markup};

/// The number of rows in each table.
const ROWS_MAX: usize = 100;

pub(super) async fn handle(visit: &PageRequest, action: &str) -> Result<Reply, Failure> {
    visit.require(ClusterPermission::Admin)?;
    let list = visit.link_here(&[("do", ""), ("image", "")]);
    let image = visit.field("image").ok_or_else(|| Failure::bad_request("the form has no image"))?.to_owned();
    match (action, visit.is_post()) {
        ("approve", false) => return Ok(approval_form(visit, image, &list).into()),
        ("approve", true) => {
            let reason = visit.field("reason").unwrap_or_default().to_owned();
            visit.call(Call::json(ApproveImage { image }, &ApprovalRequest { reason })).await?;
        }
        (_, true) => drop(visit.call(RevokeApproval { image }).await?),
        (_, false) => {}
    }
    Ok(Reply::SeeOther(list))
}

fn approval_form(visit: &PageRequest, image: String, list: &str) -> Page {
    let fields = html! {
        label.wide { "Reason " input name="reason" required maxlength="500"; }
        p.acts { (visit.change_button("Approve", "")) a.button href=(list) { "Cancel" } }
    };
    let main = html! {
        p.trail { a href=(list) { "Cache" } }
        h1.wrap { "Approve " (image) "?" }
        p.lede { "This digest can then be used before it reaches the minimum release age. All other policy requirements still apply." }
        (visit.form(&visit.link_here(&[]), "", fields))
    };
    let command = format!("trow cooldown approve {} --reason TEXT", markup::shell_word(&image));
    Page::new("Approve an image", main).command(command).json(&ApproveImage { image })
}

pub(super) fn tables(visit: &PageRequest, list: &CooldownList) -> Markup {
    let rest = |count: usize| {
        html! { @if count > ROWS_MAX { p.soft { "Run " code { "trow cooldown list" } " to see all " (count) "." } } }
    };
    html! {
        @if !list.images.is_empty() {
            h2 { "In cooldown " small { "younger than the minimum release age" } }
            table #cooldowns {
                thead { tr {
                    th scope="col" { "Image" } th.wide-only scope="col" { "Age" } th scope="col" { "Remaining" }
                    th.wide-only scope="col" { "Pulls" } th.n scope="col" { span.off { "Actions" } }
                } }
                tbody { @for image in list.images.iter().take(ROWS_MAX) { (image_row(visit, image)) } }
            }
            (rest(list.images.len()))
        }
        @if !list.approvals.is_empty() {
            h2 { "Approvals" }
            table #approvals {
                thead { tr {
                    th scope="col" { "Image" } th scope="col" { "Reason" } th.wide-only scope="col" { "Approved" }
                    th.n scope="col" { span.off { "Actions" } }
                } }
                tbody { @for approval in list.approvals.iter().take(ROWS_MAX) { (approval_row(visit, approval)) } }
            }
            (rest(list.approvals.len()))
        }
    }
}

fn image_row(visit: &PageRequest, image: &CooldownImage) -> Markup {
    let name = format!("{}@{}", image.repository, image.digest);
    html! { tr {
        th.wrap scope="row" {
            span.name { (markup::repo_name(&image.repository)) @if let Some(tag) = &image.tag { ":" (tag) } }
            " " span.mono.soft { (markup::short_digest(&image.digest.to_string())) }
        }
        td.wide-only {
            (period(image.age_ms))
            @if let Some(why) = &image.date_error { " " span.soft title=(why) { "(date lookup failed)" } }
        }
        td { (image.remaining()) }
        td.wide-only { (image.pulls()) }
        td.n { @if may_change(visit) {
            a href=(visit.link_here(&[("do", "approve"), ("image", &name)])) aria-label={ "Approve " (name) } { "Approve" }
        } }
    } }
}

fn approval_row(visit: &PageRequest, approval: &CooldownApproval) -> Markup {
    let name = format!("{}@{}", approval.repository, approval.digest);
    let button = html! { button.plain aria-label={ "Revoke " (name) } { "Revoke" } };
    html! { tr {
        th.wrap scope="row" {
            span.name { (markup::repo_name(&approval.repository)) "@" (markup::short_digest(&approval.digest.to_string())) }
        }
        td.wrap { bdi { (approval.reason) } }
        td.wide-only { (markup::time_of(&approval.at)) " by " bdi { (approval.by) } }
        td.n { @if may_change(visit) { (visit.form(&visit.link_here(&[("do", "revoke"), ("image", &name)]), "", button)) } }
    } }
}
