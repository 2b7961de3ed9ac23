//! The earlier images of a tag, with links that roll it back.

use maud::{Markup, html};
use trow_api_admin::types::browse::ImageDetails;
use trow_raft_types::Reference;

use crate::PageRequest;
use crate::images::{ImageName, display_name, pushed};

pub(super) fn section(visit: &PageRequest, name: &ImageName, detail: &ImageDetails) -> Markup {
    let may_move = visit.is_logged_in() && detail.may.move_tag;
    let is_tag = matches!(name.reference, Reference::Tag(_));
    html! {
        section {
            h2 { @if is_tag { "History of " (name.reference) } @else { "Tag history" } }
            @if detail.moves.is_empty() {
                p.soft { @if is_tag { "No earlier image of this tag is listed." } @else { "Open a tag to see its earlier images." } }
            } @else {
                table #moves { tbody { @for one in &detail.moves {
                    tr {
                        td { (pushed(one.at.as_deref(), &one.by)) }
                        td {
                            @if one.exists { (name.other(visit, &one.place)) }
                            @else { span.mono.soft { (display_name(&one.place)) } span.soft { ", deleted" } }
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
