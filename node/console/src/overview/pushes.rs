//! The repositories with the most recent pushes.

use maud::{Markup, html};
use trow_api_admin::types::browse::RepositoryList;

use super::{Loaded, failed};
use crate::images::newest_push;
use crate::{PageRequest, markup};

pub(super) fn part(visit: &PageRequest, repos: &Loaded<RepositoryList>) -> Markup {
    let content = match repos {
        Err(why) => failed(why),
        Ok(list) if list.total == 0 => {
            html! { p.soft { "No images that you can see have been pushed yet." } }
        }
        Ok(list) => html! {
            table { tbody { @for repo in &list.repos {
                @let tag = repo.newest.as_ref().map(|newest| format!(":{}", newest.tag)).unwrap_or_default();
                tr {
                    th.wrap scope="row" {
                        a.name href=(visit.link(&format!("images/{}{tag}", repo.name), &[])) { (markup::repo_name(repo.name.as_str())) (tag) }
                    }
                    td.end.wrap.pusher {
                        @match (&repo.newest, repo.tags) {
                            (Some(newest), _) => (newest_push(newest)),
                            (None, Some(_)) => span.soft { "no tags" },
                            (None, None) => (markup::counting()),
                        }
                    }
                }
            } } }
        },
    };
    let heading = html! { "Recent pushes " small.wide-only { "one per repository" } };
    super::part("pushes", heading, Some((visit.link("images/", &[]), "All images")), content)
}
