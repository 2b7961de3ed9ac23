//! The recent pulls of an image. They are shown only to users who may read the audit log.

use maud::{Markup, html};
use trow_api_admin::endpoints::browse::GetImagePulls;
use trow_api_admin::types::browse::ImagePulls;

use super::ImageName;
use crate::PageRequest;
use crate::markup::{self, State, counted, number};

/// The maximum number of users named in the summary sentence.
const NAMES_MAX: usize = 3;

/// The API response, or an error message.
pub(super) type Pullers = Result<ImagePulls, String>;

pub(super) async fn fetch(visit: &PageRequest, name: &ImageName) -> Pullers {
    match visit.call(GetImagePulls { name: name.target() }).await {
        Ok(pulls) if pulls.hours == 0 => Err("the audit log query timed out".to_owned()),
        answer => answer.map_err(|error| error.message),
    }
}

pub(super) fn section(pullers: &Pullers) -> Markup {
    html! {
        section #pullers {
            h2 { "Pulls " @if let Ok(pulls) = pullers { small { (period(pulls)) } } }
            @match pullers {
                Ok(pulls) if pulls.count == 0 => { p.soft { "No pulls recorded." } }
                Ok(pulls) => { (table(pulls)) }
                Err(_) => {}
            }
            (gaps(pullers))
        }
    }
}

/// Renders a one-sentence summary for a confirmation page. `of_tag` is set when a tag is changed.
pub(super) fn sentence(pullers: &Pullers, of_tag: bool) -> Markup {
    html! {
        @if let Ok(pulls) = pullers {
            p.wrap #pulled {
                @if pulls.count == 0 {
                    "No pulls of this image were recorded " (period(pulls)) "."
                } @else {
                    "The image was pulled " (times(pulls.count)) " " (period(pulls)) ", "
                    @if pulls.pullers.len() > NAMES_MAX { "most often " }
                    "by " (markup::list(&pulls.pullers.iter().take(NAMES_MAX).map(|one| &one.who).collect::<Vec<_>>())) "."
                    @if of_tag { " Any of these pulls may have used this tag, because Docker and Kubernetes resolve \
                        a tag and then pull by digest." }
                }
            }
        }
        (gaps(pullers))
    }
}

fn times(count: u64) -> String {
    if count == 1 { "once".to_owned() } else { format!("{} times", number(count)) }
}

fn period(pulls: &ImagePulls) -> String {
    match pulls.hours {
        1 => "in the last hour".to_owned(),
        hours @ ..=48 => format!("in the last {hours} hours"),
        hours => format!("in the last {} days", hours / 24),
    }
}

fn table(pulls: &ImagePulls) -> Markup {
    html! {
        table {
            thead { tr {
                th scope="col" { "User" } th.n scope="col" { "Count" } th scope="col" { "Last pull" } th.wide-only scope="col" { "Source" }
            } }
            tbody { @for one in &pulls.pullers {
                tr {
                    th.wrap scope="row" { (one.who) }
                    td.n { (number(one.count)) }
                    td { (markup::time_of(&one.last)) }
                    td.wide-only.soft {
                        (one.from.as_deref().unwrap_or("not recorded"))
                        @if one.addresses > 1 { " and " (counted(one.addresses - 1, "other address", "other addresses")) }
                    }
                }
            } }
        }
    }
}

fn gaps(pullers: &Pullers) -> Markup {
    let gaps = pullers.as_ref().map_or_else(std::slice::from_ref, |pulls| pulls.gaps.as_slice());
    html! { @for why in gaps { p.wrap { (markup::state(State::Warn, format!("Pulls may be missing: {why}."))) } } }
}
