//! A chunked upload by a client that resumes after errors.
//!
//! After a missing response or a 503, it queries any node for the upload's offset and continues from there. It repeats
//! the final request unchanged. If an acknowledged byte is missing later, the upload fails with a violation.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use bytes::Bytes;
use futures::{StreamExt, stream};
use reqwest::{Body, Method};
use tokio::sync::watch;
use trow_raft_types::Digest;

use crate::client::{Client, Response, Unknown, location};
use crate::content::Content;
use crate::metrics;
use crate::process::Node;

/// The timeout of each retry loop.
const WAIT_LIMIT: Duration = Duration::from_secs(60);
/// The pause between retries.
const PAUSE: Duration = Duration::from_millis(200);

/// An upload in progress.
#[derive(Clone, Debug)]
pub struct Upload {
    /// The content to upload.
    pub content: Content,
    /// Its digest.
    pub digest: Digest,
    /// The target repository.
    pub repo: String,
    /// The most recent upload URL.
    pub location: String,
    /// The number of acknowledged bytes.
    pub acked: u64,
    /// The chunk size in bytes.
    pub chunk: u64,
}

/// Stalls a request body halfway.
#[derive(Debug)]
pub struct Gate {
    reached: watch::Sender<bool>,
    open: watch::Sender<bool>,
}

impl Gate {
    /// Creates a closed gate.
    pub fn closed() -> Self {
        Gate { reached: watch::Sender::new(false), open: watch::Sender::new(false) }
    }

    /// Waits until the body has stalled.
    pub async fn reached(&self) {
        let _ = self.reached.subscribe().wait_for(|reached| *reached).await;
    }

    /// Resumes the body.
    pub fn open(&self) {
        self.open.send_replace(true);
    }
}

impl Upload {
    /// Starts an upload of `content` through `node`, in chunks of `chunk` bytes.
    pub async fn begin(node: &Client, repo: &str, content: Content, chunk: u64) -> Result<Self> {
        let response = node.start_upload(repo).await?;
        ensure!(response.status == 202, "POST through {}: {response}", node.node);
        let location = location(&response).context("a Location")?;
        let digest = content.digest();
        Ok(Upload { content, digest, repo: repo.to_owned(), location, acked: 0, chunk })
    }

    /// Like [`Upload::begin`], but ensures that `mirror` is the upload replica, as shown by its metrics.
    ///
    /// Uploads with another replica are cancelled and retried. A node that has just started may seem unreachable to
    /// `node` for a second, and is not chosen until then.
    pub async fn begin_mirrored(
        node: &Client,
        mirror: &Node,
        repo: &str,
        content: Content,
        chunk: u64,
    ) -> Result<Self> {
        let mirrored = || metrics::read(mirror, "trow_uploads", &["role=\"mirror\""]);
        let until = Instant::now() + WAIT_LIMIT;
        while Instant::now() < until {
            let before = mirrored().await?;
            let upload = Upload::begin(node, repo, content, chunk).await?;
            if mirrored().await? > before {
                return Ok(upload);
            }
            let cancelled =
                node.send("DELETE upload", node.request(Method::DELETE, &upload.location)).await?;
            ensure!(cancelled.status == 204, "DELETE: {cancelled}");
            tokio::time::sleep(PAUSE / 10).await;
        }
        bail!("no upload begun at {} had the mirror {} in {WAIT_LIMIT:?}", node.node, mirror.name)
    }

    /// Returns the end offset of the next chunk.
    pub fn next_end(&self) -> u64 {
        (self.acked + self.chunk).min(self.content.len())
    }

    /// Returns the offset at which a [`Gate`] stalls the next chunk.
    pub fn middle(&self) -> u64 {
        self.acked.midpoint(self.next_end())
    }

    /// Sends the next chunk through `node`. With a `gate`, it stalls halfway.
    pub async fn patch(&mut self, node: &Client, gate: Option<&Gate>) -> Result<Result<Response, Unknown>> {
        let (begin, end) = (self.acked, self.next_end());
        let request = node
            .request(Method::PATCH, &self.location)
            .header("content-type", "application/octet-stream")
            .header("content-range", format!("{begin}-{}", end - 1))
            .header("content-length", end - begin)
            .body(self.body(begin, end, gate));
        let response = node.send("PATCH upload", request).await;
        if let Some(response) = response.as_ref().ok().filter(|response| response.status == 202) {
            self.take_in(response, 0)?;
            ensure!(self.acked == end, "PATCH through {} to {end}: Range says {}", node.node, self.acked);
        }
        Ok(response)
    }

    /// Sends chunks until `end` bytes are acknowledged, each through the next of `nodes`.
    pub async fn push(&mut self, nodes: &[&Client], end: u64) -> Result<()> {
        for turn in 0.. {
            if self.acked >= end {
                break;
            }
            let node = nodes[turn % nodes.len()];
            match self.patch(node, None).await? {
                Ok(response) if response.status == 202 => {}
                // The node already has the chunk.
                Ok(response) if response.status == 416 => self.take_in(&response, 1)?,
                Ok(response) if response.status != 503 => {
                    bail!("PATCH at {} through {}: {response}", self.acked, node.node)
                }
                Ok(_) | Err(_) => self.ask(nodes).await?,
            }
        }
        Ok(())
    }

    /// Queries `nodes` in turn for the upload's offset, until one returns it.
    pub async fn ask(&mut self, nodes: &[&Client]) -> Result<()> {
        let until = Instant::now() + WAIT_LIMIT;
        for node in nodes.iter().cycle() {
            let asked = node.send("GET upload", node.request(Method::GET, &self.location)).await;
            match &asked {
                Ok(response) if response.status == 204 => return self.take_in(response, 0),
                Ok(response) if response.status != 503 => {
                    bail!(
                        "the upload of {} acknowledged bytes: GET through {}: {response}",
                        self.acked,
                        node.node
                    )
                }
                Ok(_) | Err(_) => ensure!(Instant::now() < until, "GET upload: nobody knows: {asked:?}"),
            }
            tokio::time::sleep(PAUSE).await;
        }
        Ok(())
    }

    /// Sends the final PUT once through `node`, with the remaining content if `with_rest`.
    pub async fn put(&self, node: &Client, with_rest: bool) -> Result<Response, Unknown> {
        let (begin, end) = (self.acked, if with_rest { self.content.len() } else { self.acked });
        let mark = if self.location.contains('?') { '&' } else { '?' };
        let path = format!("{}{mark}digest={}", self.location, self.digest);
        let request = node.request(Method::PUT, &path).header("content-length", end - begin);
        node.send("PUT upload", request.body(self.body(begin, end, None))).await
    }

    /// Sends the final PUT through each of `nodes` in turn, until one returns 201.
    pub async fn finish(&self, nodes: &[&Client], with_rest: bool) -> Result<()> {
        let until = Instant::now() + WAIT_LIMIT;
        for node in nodes.iter().cycle() {
            let response = self.put(node, with_rest).await;
            match &response {
                Ok(response) if response.status == 201 => return Ok(()),
                Ok(response) if response.status != 503 => bail!("PUT through {}: {response}", node.node),
                Ok(_) | Err(_) => ensure!(Instant::now() < until, "PUT: not done in time: {response:?}"),
            }
            tokio::time::sleep(PAUSE).await;
        }
        Ok(())
    }

    /// Updates the location and the offset from a response. The upload has at least `least` bytes.
    fn take_in(&mut self, response: &Response, least: u64) -> Result<()> {
        self.location = location(response).context("a Location")?;
        let range = response.header("range").context("a Range")?;
        let last: u64 = range.strip_prefix("0-").and_then(|last| last.parse().ok()).context("0-<last>")?;
        // `Range` is `0-0` for both an empty upload and one of a single byte.
        let said =
            if last == 0 && self.acked.max(least) == 0 && response.status != 202 { 0 } else { last + 1 };
        ensure!(said >= self.acked, "{} bytes were acknowledged, now there are {said}", self.acked);
        self.acked = said;
        Ok(())
    }

    fn body(&self, begin: u64, end: u64, gate: Option<&Gate>) -> Body {
        let middle = if gate.is_some() { begin.midpoint(end) } else { end };
        let (first, second) = (self.content.part(begin..middle), self.content.part(middle..end));
        let gate = gate.map(|gate| (gate.reached.clone(), gate.open.subscribe()));
        let wait = stream::once(async move {
            if let Some((reached, mut open)) = gate {
                reached.send_replace(true);
                let _ = open.wait_for(|open| *open).await;
            }
            Bytes::new()
        });
        let all = stream::iter(first).chain(wait).chain(stream::iter(second));
        let all = all.filter(|piece| std::future::ready(!piece.is_empty()));
        Body::wrap_stream(all.map(Ok::<_, std::convert::Infallible>))
    }
}
