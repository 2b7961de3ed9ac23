//! The tag and referrer lists of upstream repositories that have imported images.

use std::collections::BTreeSet;

use serde::Deserialize;
use serde_json::json;
use trow_api_spec::UpstreamName;
use trow_api_spec::image::imported;
use trow_raft_state::Page as Rows;
use trow_raft_types::{Digest, Reference};

use super::{Lookup, WithImports};
use crate::http::page::{PAGE_MAX, Page};
use crate::registry::referrers::{self, ReferrersPage};
use crate::upstreams::{PullError, UpstreamList};

#[derive(Deserialize)]
struct TagList {
    tags: Option<Vec<String>>,
}

#[derive(Deserialize)]
struct Descriptor {
    digest: Digest,
}

impl WithImports {
    /// Returns a page of the upstream's tags, together with the imported tags that sort into it.
    pub(super) async fn merged_tags(
        &self,
        name: &UpstreamName,
        n: Option<usize>,
        last: Option<&str>,
    ) -> Result<UpstreamList, PullError> {
        let listed = self.cache.tags(name, n, last).await;
        let mut tags = match self.find_tags(name)? {
            Lookup::Found(tags) => tags,
            other => return listed.map_err(|error| other.explain(error)),
        };
        tags.retain(|tag| last.is_none_or(|last| tag.as_str() > last));
        let (mut next, mut stale) = (None, None);
        match listed {
            Ok(list) => {
                let page = serde_json::from_slice(&list.json).ok().and_then(|list: TagList| list.tags);
                let page = page.unwrap_or_default();
                if list.next.is_some() {
                    tags.retain(|tag| page.last().is_some_and(|end| tag <= end));
                }
                tags.extend(page);
                (next, stale) = (list.next, list.stale);
            }
            Err(PullError::NotFound | PullError::Offline | PullError::Denied(_) | PullError::LoginNeeded) => {
            }
            Err(error) => stale = Some(error.to_string()),
        }
        let (limit, mut tags) = (n.unwrap_or(usize::MAX), Vec::from_iter(tags));
        if tags.len() > limit {
            tags.truncate(limit);
            next = tags.last().cloned();
        }
        let json = json!({ "name": name.repo(), "tags": tags }).to_string().into();
        Ok(UpstreamList { json, next, filtered: false, stale })
    }

    fn find_tags(&self, name: &UpstreamName) -> Result<Lookup<BTreeSet<String>>, PullError> {
        let Some(repo) = name.imported() else { return Ok(Lookup::Absent) };
        self.read(|view| {
            let (mut tags, mut otherwise) = (BTreeSet::new(), Lookup::Absent);
            for row in Rows::all(|from| view.tag_rows(&repo, from)) {
                let (tag, row) = row?;
                match self.is_visible(view, &repo, &row.digest)? {
                    true => drop(tags.insert(tag.to_string())),
                    false => otherwise = Lookup::Hidden,
                }
            }
            Ok(if tags.is_empty() { otherwise } else { Lookup::Found(tags) })
        })
    }

    /// Returns a page of the referrers of an imported manifest. The upstream is not queried for more.
    pub(super) fn find_referrers(
        &self,
        name: &UpstreamName,
        subject: &Digest,
        artifact_type: Option<&str>,
        after: Option<&str>,
    ) -> Result<Lookup<UpstreamList>, PullError> {
        self.read(|view| {
            let Some((repo, _)) = imported::find(view, name, &Reference::Digest(*subject))? else {
                return Ok(Lookup::Absent);
            };
            if !self.is_visible(view, &repo, subject)? {
                return Ok(Lookup::Hidden);
            }
            let page = Page { limit: PAGE_MAX, after };
            let ReferrersPage { descriptors, next } =
                referrers::read_page(view, &repo, subject, artifact_type, &page)?;
            let mut visible = Vec::new();
            for descriptor in descriptors {
                if let Ok(Descriptor { digest }) = serde_json::from_slice(&descriptor)
                    && self.is_visible(view, &repo, &digest)?
                {
                    visible.push(descriptor);
                }
            }
            Ok(Lookup::Found(UpstreamList {
                json: referrers::index(&visible).into(),
                next,
                filtered: true,
                stale: None,
            }))
        })
    }
}
