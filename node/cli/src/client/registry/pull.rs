//! Reading from a registry: lists, manifests and blobs.

use bytes::Bytes;
use reqwest::header::RANGE;
use reqwest::{Method, Response, StatusCode};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use trow_api_oci::http::headers::{PUSH_ORDER, SPARSE, VISIBILITY, WANT_DETAILS, WANT_PUSH_ORDER};
use trow_api_spec::image::attachment::Detached;
use trow_layout::{Blob, Manifest};
use trow_raft_types::{Digest, Reference, RepoName, SourceOrder, Tag, Visibility};

use super::{Registry, below_v2, header, invalid_response, with_retries};
use crate::failure::Failure;

/// A verified manifest from a registry.
pub struct Fetched {
    /// The parsed manifest.
    pub manifest: Manifest,
    /// The manifest, byte for byte.
    pub bytes: Bytes,
    /// Its push order, if the registry reports it.
    pub order: Option<SourceOrder>,
    /// Whether it requires a login, if the registry reports that.
    pub visibility: Option<Visibility>,
    /// Why the tag may be outdated, if the pull-through cache could not check it.
    pub stale: Option<String>,
}

/// A page of any of the lists.
#[derive(Deserialize)]
struct Page<T> {
    #[serde(alias = "repositories", alias = "tags", alias = "manifests", alias = "attachments")]
    items: Option<Vec<T>>,
}

#[derive(Deserialize)]
struct Referrer {
    digest: Digest,
}

impl Registry {
    /// Lists the registry's repositories, excluding the pull-through cache.
    pub async fn repositories(&self) -> Result<Vec<RepoName>, Failure> {
        let all: Vec<RepoName> = self.list("_catalog".to_owned()).await?;
        Ok(all.into_iter().filter(|repo| repo.kind().is_listed()).collect())
    }

    /// Lists the tags of a repository. Returns none if it does not exist.
    pub async fn tags(&self, repo: &RepoName) -> Result<Vec<Tag>, Failure> {
        self.list(format!("{repo}/tags/list")).await
    }

    /// Lists the manifests whose subject is `subject`.
    pub async fn referrers(&self, repo: &RepoName, subject: Digest) -> Result<Vec<Digest>, Failure> {
        let referrers: Vec<Referrer> = self.list(format!("{repo}/referrers/{subject}")).await?;
        Ok(referrers.into_iter().map(|referrer| referrer.digest).collect())
    }

    /// Lists the attachments stored apart from their image, in all repositories that the login may pull from.
    pub async fn detached_attachments(&self) -> Result<Vec<Detached>, Failure> {
        self.list("_trow/ext/attachments".to_owned()).await
    }

    /// Fetches and verifies a manifest.
    pub async fn manifest(&self, repo: &RepoName, reference: &Reference) -> Result<Option<Fetched>, Failure> {
        let Some((reply, bytes)) = self.get(&format!("{repo}/manifests/{reference}")).await? else {
            return Ok(None);
        };
        let digest = match reference {
            Reference::Digest(digest) => *digest,
            Reference::Tag(_) => stated_digest(&reply)?,
        };
        if Digest::of(digest.algorithm(), &bytes) != digest {
            return Err(invalid_response(&reply, format!("the content does not match the digest {digest}")));
        }
        let manifest = Manifest::parse(digest, header(&reply, "content-type"), bytes.clone());
        let order = header(&reply, PUSH_ORDER.as_str()).and_then(|text| text.parse().ok());
        let mut manifest = manifest.map_err(|why| invalid_response(&reply, why))?;
        manifest.is_sparse = reply.headers().contains_key(SPARSE);
        let visibility =
            header(&reply, VISIBILITY.as_str()).map(|text| text.parse().unwrap_or(Visibility::Private));
        let mut warnings = reply.headers().get_all("warning").iter().filter_map(|value| value.to_str().ok());
        let stale =
            warnings.find_map(|text| Some(text.split_once("\"stale: ")?.1.trim_end_matches('"').to_owned()));
        Ok(Some(Fetched { manifest, bytes, order, visibility, stale }))
    }

    /// Returns the digest of a manifest, if the repository has it.
    pub async fn resolve(&self, repo: &RepoName, reference: &Reference) -> Result<Option<Digest>, Failure> {
        self.head(&format!("{repo}/manifests/{reference}")).await?.as_ref().map(stated_digest).transpose()
    }

    /// Returns whether the repository has a blob with this digest and size.
    pub async fn has_blob(&self, repo: &RepoName, blob: Blob) -> Result<bool, Failure> {
        let reply = self.head(&format!("{repo}/blobs/{}", blob.digest)).await?;
        Ok(reply.and_then(|reply| header(&reply, "content-length")?.parse().ok()) == Some(blob.size))
    }

    /// Requests a blob from offset `start`, without retries. The caller verifies the content.
    pub async fn blob(&self, repo: &RepoName, digest: Digest, start: u64) -> Result<Response, Failure> {
        let request = self.request(Method::GET, &format!("{repo}/blobs/{digest}"));
        if start == 0 {
            return self.send(request).await;
        }
        match self.send(request.header(RANGE, format!("bytes={start}-"))).await? {
            reply if reply.status() == StatusCode::PARTIAL_CONTENT => Ok(reply),
            reply => Err(invalid_response(
                &reply,
                "wrong byte range; connect to a node directly instead of through a proxy",
            )),
        }
    }

    async fn list<T: DeserializeOwned>(&self, mut path: String) -> Result<Vec<T>, Failure> {
        let mut all = Vec::new();
        while let Some((reply, body)) = self.get(&path).await? {
            let page: Page<T> = serde_json::from_slice(&body).map_err(|why| invalid_response(&reply, why))?;
            all.extend(page.items.into_iter().flatten());
            let Some(link) = header(&reply, "link") else { break };
            let next = next_page(link).filter(|next| *next != path);
            path = next
                .ok_or_else(|| invalid_response(&reply, "the Link header does not point to a next page"))?
                .to_owned();
        }
        Ok(all)
    }

    async fn get(&self, path: &str) -> Result<Option<(Response, Bytes)>, Failure> {
        with_retries(async || {
            let request =
                self.request(Method::GET, path).header(WANT_PUSH_ORDER, "1").header(WANT_DETAILS, "1");
            let Some(mut reply) = self.find(request).await? else { return Ok(None) };
            let body = self.body(&mut reply).await?;
            Ok(Some((reply, body)))
        })
        .await
    }

    async fn head(&self, path: &str) -> Result<Option<Response>, Failure> {
        with_retries(async || self.find(self.request(Method::HEAD, path)).await).await
    }
}

fn next_page(link: &str) -> Option<&str> {
    below_v2(link.split_once('>')?.0)
}

pub(super) fn stated_digest(reply: &Response) -> Result<Digest, Failure> {
    let digest = header(reply, "docker-content-digest").and_then(|text| text.parse().ok());
    digest.ok_or_else(|| invalid_response(reply, "missing Docker-Content-Digest header"))
}

#[cfg(test)]
mod tests {
    use super::next_page;

    #[test]
    fn the_next_page_is_asked_of_the_same_server() {
        assert_eq!(next_page(r#"</v2/a/v2/tags/list?last=b>; rel="next""#), Some("a/v2/tags/list?last=b"));
        assert_eq!(next_page("<https://example.com/v2/_catalog?last=b>"), Some("_catalog?last=b"));
        assert_eq!(next_page("<https://example.com/>"), None);
    }
}
