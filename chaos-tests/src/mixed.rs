//! Clients that push and pull continuously, and retry only in the cases that [`crate::keep_alive_client`] lists.
//!
//! They upload blobs of a few KiB to 64 MiB in one, two or several requests, push images and move tags. All
//! acknowledged content is read back by tag and by digest, and verified. Any incorrect response is a [`Failure`].
//! Operations on the shared tags are recorded in a history, which is checked for linearizability.

use std::fmt;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::{Duration, Instant};

use futures::stream;
use rand::RngExt;
use rand::seq::IndexedRandom;
use reqwest::header::{ACCEPT, CONTENT_LENGTH, CONTENT_TYPE};
use reqwest::{Body, Method};
use tokio::task::JoinSet;
use trow_raft_types::Digest;

use crate::client::{Response, Unknown, location};
use crate::content::Content;
use crate::history::{Event, History, Kind, Op};
use crate::image::{Image, MANIFEST};
use crate::keep_alive_client::{KeepAliveClient, Reply, Target};
use crate::load::Acked;

/// The number of tags that the clients share.
const TAGS: usize = 12;
/// The size of a large blob.
const BIG: u64 = 64 << 20;
/// The size of a medium blob.
const MIDDLE: u64 = 1 << 20;

/// A failed operation.
#[derive(Clone, Debug)]
pub struct Failure {
    /// The time since the workload started.
    pub at: Duration,
    /// The operation that failed.
    pub what: &'static str,
    /// The incorrect response or the error.
    pub detail: String,
    /// The status was 5xx.
    pub is_5xx: bool,
    /// The body was truncated.
    pub is_short: bool,
}

/// The results of a workload.
#[derive(Clone, Debug, Default)]
pub struct Results {
    /// The number of successful operations.
    pub done: u64,
    /// The number of successful operations on a 64 MiB blob.
    pub big: u64,
    /// The failed operations.
    pub failures: Vec<Failure>,
    /// The duration, start time and name of the slowest operation.
    pub longest: Option<(Duration, Duration, &'static str)>,
    /// Refused connections.
    pub refused: u64,
    /// Keep-alive connections that were found closed.
    pub replaced: u64,
    /// Tag responses marked as stale, which is allowed when no leader confirms them in time.
    pub stale: u64,
    /// Requests that raced with the close of an idle connection.
    pub crossed: u64,
}

impl Results {
    /// Checks that no operation failed. The error has the number of failures and the first one.
    pub fn ensure_no_failures(&self) -> anyhow::Result<()> {
        let Some(Failure { at, what, detail, .. }) = self.failures.first() else { return Ok(()) };
        anyhow::bail!("failed operations: {}; the first at {at:.1?}: {what}: {detail}", self.failures.len())
    }
}

impl fmt::Display for Results {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let count =
            |which: fn(&Failure) -> bool| self.failures.iter().filter(|failure| which(failure)).count();
        write!(
            f,
            "{} operations, {} of them with 64 MiB; {} answers of 5xx, {} short bodies, {} failures in all; \
             {} refused connections, {} kept ones found closed, {} crossed; {} stale answers",
            self.done,
            self.big,
            count(|failure| failure.is_5xx),
            count(|failure| failure.is_short),
            self.failures.len(),
            self.refused,
            self.replaced,
            self.crossed,
            self.stale,
        )?;
        if let Some((longest, at, what)) = self.longest {
            write!(f, "\nthe longest operation was '{what}' at {at:.1?}: {longest:.2?}")?;
        }
        for failure in self.failures.iter().take(40) {
            write!(f, "\nat {:.1?}: {}: {}", failure.at, failure.what, failure.detail)?;
        }
        Ok(())
    }
}

/// Bounds the disk space that a long run uses. Clients that are over the limit pull instead of pushing.
#[derive(Clone, Copy, Debug)]
pub struct PushLimit {
    /// Bytes that may be pushed at any speed.
    pub burst: u64,
    /// Further bytes for each second since the start.
    pub per_second: u64,
}

/// The state that the clients share.
#[derive(Debug)]
pub struct Shared {
    /// The history of tag operations.
    pub history: History,
    repo: String,
    began: Instant,
    acked: Mutex<Vec<Acked>>,
    big: Mutex<Vec<Digest>>,
    /// Big blobs that may still be pushed.
    big_left: AtomicUsize,
    pushed_bytes: AtomicU64,
    push_limit: OnceLock<PushLimit>,
    results: Mutex<Results>,
    done: AtomicU64,
    stop: AtomicBool,
}

/// Clients that run until they are stopped.
#[derive(Debug)]
pub struct Mixed {
    /// The state that the clients share.
    pub shared: Arc<Shared>,
    clients: JoinSet<()>,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Mixed {
    /// Starts `count` clients of all `nodes`, which together push at most `big` blobs of 64 MiB.
    pub fn start(count: usize, nodes: impl IntoIterator<Item = impl Into<Target>>, big: usize) -> Self {
        let nodes: Vec<Target> = nodes.into_iter().map(Into::into).collect();
        let shared = Arc::new(Shared {
            history: History::default(),
            repo: format!("mixed-{:08x}/app", rand::random::<u32>()),
            began: Instant::now(),
            acked: Mutex::default(),
            big: Mutex::default(),
            big_left: AtomicUsize::new(big),
            pushed_bytes: AtomicU64::new(0),
            push_limit: OnceLock::new(),
            results: Mutex::default(),
            done: AtomicU64::new(0),
            stop: AtomicBool::new(false),
        });
        let mut clients = JoinSet::new();
        for index in 0..count {
            let proc = shared.history.proc();
            let one =
                Worker { shared: shared.clone(), http: KeepAliveClient::new(nodes.clone(), index), proc };
            clients.spawn(one.work());
        }
        Mixed { shared, clients }
    }

    /// Limits the bytes that all clients push together. Only the first call has an effect.
    #[must_use]
    pub fn with_push_limit(self, limit: PushLimit) -> Self {
        self.shared.push_limit.get_or_init(|| limit);
        self
    }

    /// Stops the clients after their current operation.
    pub async fn stop(mut self) -> (Arc<Shared>, Results) {
        self.shared.stop.store(true, Ordering::Relaxed);
        while self.clients.join_next().await.is_some() {}
        let results = lock(&self.shared.results).clone();
        (self.shared, results)
    }
}

impl Shared {
    /// Returns the number of successful operations so far.
    pub fn done(&self) -> u64 {
        self.done.load(Ordering::Relaxed)
    }

    /// Returns the number of failures so far.
    pub fn failures(&self) -> usize {
        lock(&self.results).failures.len()
    }

    /// Describes the most recent failure.
    pub fn last_failure(&self) -> Option<String> {
        lock(&self.results).failures.last().map(|failure| format!("{}: {}", failure.what, failure.detail))
    }

    /// How long the load has been running.
    pub fn elapsed(&self) -> Duration {
        self.began.elapsed()
    }

    /// Returns all content acknowledged so far.
    pub fn acked(&self) -> Vec<Acked> {
        lock(&self.acked).clone()
    }

    fn is_over_push_limit(&self) -> bool {
        let pushed = self.pushed_bytes.load(Ordering::Relaxed);
        // In milliseconds, so that pushes are spread evenly and not bunched at the start of each second.
        let millis = self.elapsed().as_millis() as u64;
        self.push_limit.get().is_some_and(|limit| pushed > limit.burst + limit.per_second * millis / 1000)
    }
}

/// The reason why an operation failed.
struct OperationError {
    detail: String,
    status: u16,
}

impl From<Unknown> for OperationError {
    fn from(unknown: Unknown) -> Self {
        OperationError { detail: unknown.to_string(), status: 0 }
    }
}

impl OperationError {
    fn response(what: &str, reply: &Reply) -> Self {
        let Reply { node, response, len, .. } = reply;
        OperationError {
            detail: format!("{what} through {node}: {response} ({len} bytes)"),
            status: response.status,
        }
    }
}

type OperationResult = Result<(), OperationError>;

/// One client.
struct Worker {
    shared: Arc<Shared>,
    http: KeepAliveClient,
    proc: u64,
}

impl Worker {
    async fn work(mut self) {
        while !self.shared.stop.load(Ordering::Relaxed) {
            let (dice, turn, len) = {
                let mut rng = rand::rng();
                (rng.random_range(0..1000), rng.random_range(0..4), rng.random_range(1..128 << 10))
            };
            if turn == 0 {
                self.http.rotate();
            }
            let (began, since) = (Instant::now(), self.shared.elapsed());
            let (what, ended) = match dice {
                0..15 if self.may_push_big() => ("push 64 MiB", self.push_blob(Content::random(BIG)).await),
                0..15 => ("pull 64 MiB", self.pull_big().await),
                15..360 if self.shared.is_over_push_limit() => ("pull blob", self.pull_blob().await),
                15..45 => ("push 1 MiB", self.push_blob(Content::random(MIDDLE)).await),
                45..200 => ("push blob", self.push_blob(Content::random(len)).await),
                200..360 => ("push image", self.push_image(len >> 3).await),
                360..600 => ("read tag", self.read_tag().await),
                600..720 => ("read manifest", self.read_manifest().await),
                720..900 => ("pull blob", self.pull_blob().await),
                900..960 => ("head blob", self.head_blob().await),
                _ => ("read what is not there", self.read_absent().await),
            };
            let took = began.elapsed();
            let mut results = lock(&self.shared.results);
            if results.longest.is_none_or(|(longest, ..)| took > longest) {
                results.longest = Some((took, since, what));
            }
            match ended {
                Ok(()) => {
                    results.done += 1;
                    results.big += u64::from(what.ends_with("64 MiB"));
                    self.shared.done.fetch_add(1, Ordering::Relaxed);
                }
                Err(OperationError { detail, status }) => {
                    let (is_5xx, is_short) = (status >= 500, detail.contains("short body"));
                    results.failures.push(Failure {
                        at: self.shared.elapsed(),
                        what,
                        detail: format!("{detail}, after {took:.1?}"),
                        is_5xx,
                        is_short,
                    });
                }
            }
        }
        let mut results = lock(&self.shared.results);
        results.refused += self.http.refused;
        results.replaced += self.http.replaced;
        results.crossed += self.http.crossed;
    }

    fn may_push_big(&self) -> bool {
        let left = &self.shared.big_left;
        left.try_update(Ordering::Relaxed, Ordering::Relaxed, |left| left.checked_sub(1)).is_ok()
    }

    /// Checks that the response has this status.
    fn expect(&self, what: &str, reply: Reply, status: u16) -> Result<Reply, OperationError> {
        if reply.response.status == status { Ok(reply) } else { Err(OperationError::response(what, &reply)) }
    }

    /// Sends bytes `from..to` of `content`, with the headers `extra`, which may include a length.
    async fn body(
        &mut self,
        (method, path): (Method, &str),
        (content, from, to): (Content, u64, u64),
        extra: &[(&str, String)],
    ) -> Result<Reply, Unknown> {
        self.shared.pushed_bytes.fetch_add(to - from, Ordering::Relaxed);
        let sent = self.http.send(method, path, |mut request| {
            request = request.header(CONTENT_TYPE, "application/octet-stream");
            for (name, value) in extra {
                request = request.header(*name, value);
            }
            let pieces = stream::iter(content.part(from..to).map(Ok::<_, std::convert::Infallible>));
            request.body(if from == to { Body::from("") } else { Body::wrap_stream(pieces) })
        });
        sent.await
    }

    async fn push_blob(&mut self, content: Content) -> OperationResult {
        let digest = content.digest();
        let ways = if content.len() < MIDDLE { 3 } else { 4 };
        let way = rand::rng().random_range(0..ways);
        let pushed = match way {
            0 => self.push_at_once(content, &digest).await,
            1 => self.push_in_parts(content, &digest, 0).await,
            2 => self.push_in_parts(content, &digest, 1).await,
            _ => self.push_in_parts(content, &digest, 4).await,
        };
        pushed?;
        let repo = self.shared.repo.clone();
        lock(&self.shared.acked).push(Acked::Blob(repo, digest));
        if content.len() == BIG {
            lock(&self.shared.big).push(digest);
        }
        Ok(())
    }

    /// Pushes a blob in a single POST.
    async fn push_at_once(&mut self, content: Content, digest: &Digest) -> OperationResult {
        let path = format!("/v2/{}/blobs/uploads/?digest={digest}", self.shared.repo);
        let length = [(CONTENT_LENGTH.as_str(), content.len().to_string())];
        let sent = self.body((Method::POST, &path), (content, 0, content.len()), &length).await?;
        self.expect("POST blob", sent, 201).map(drop)
    }

    /// Pushes a blob with a POST, `patches` PATCH requests and a PUT of the rest. A single PATCH is streamed, as Docker
    /// does. The requests go either all to one node, or each to the next.
    async fn push_in_parts(&mut self, content: Content, digest: &Digest, patches: u64) -> OperationResult {
        let wander = rand::rng().random_range(0..3) == 0;
        let path = format!("/v2/{}/blobs/uploads/", self.shared.repo);
        let zero = [(CONTENT_LENGTH.as_str(), "0".to_owned())];
        let started = self.body((Method::POST, &path), (content, 0, 0), &zero).await?;
        let mut reply = self.expect("POST upload", started, 202)?;
        let (mut from, end) = (0, content.len());
        for patch in 0..patches {
            if wander {
                self.http.rotate();
            }
            let path =
                location(&reply.response).ok_or_else(|| OperationError::response("no Location", &reply))?;
            let to = if patches == 1 { end } else { end / (patches + 1) * (patch + 1) };
            let chunk = [
                ("content-range", format!("{from}-{}", to - 1)),
                (CONTENT_LENGTH.as_str(), (to - from).to_string()),
            ];
            let extra = if patches == 1 { &[][..] } else { &chunk };
            let sent = self.body((Method::PATCH, &path), (content, from, to), extra).await?;
            reply = self.expect("PATCH upload", sent, 202)?;
            let range = format!("0-{}", to - 1);
            if reply.response.header("range") != Some(&range) {
                return Err(OperationError::response(&format!("Range is not {range}"), &reply));
            }
            from = to;
        }
        if wander {
            self.http.rotate();
        }
        let path =
            location(&reply.response).ok_or_else(|| OperationError::response("no Location", &reply))?;
        let mark = if path.contains('?') { '&' } else { '?' };
        let length = [(CONTENT_LENGTH.as_str(), (end - from).to_string())];
        let path = format!("{path}{mark}digest={digest}");
        let sent = self.body((Method::PUT, &path), (content, from, end), &length).await?;
        self.expect("PUT upload", sent, 201).map(drop)
    }

    fn begin(&self, f: Op, tag: &str, digest: Option<&Digest>) -> Event {
        let event = Event::new(self.proc, self.http.node(), Kind::Invoke, f, &self.shared.repo);
        let event = Event { tag: Some(tag.to_owned()), digest: digest.map(ToString::to_string), ..event };
        self.shared.history.record(event.clone());
        event
    }

    /// Records the completion of a tag operation. After an unknown outcome, the client continues as a new proc.
    fn end(&mut self, begun: Event, sent: &Result<Reply, Unknown>) {
        let mut end = begun;
        match sent {
            Ok(Reply { response, node, .. }) => {
                (end.status, end.log_id, end.stale) =
                    (Some(response.status), response.log_id(), response.stale());
                end.code = response.code();
                end.node.clone_from(node);
                end.kind = match response.status {
                    200..300 => Kind::Ok,
                    500.. => Kind::Info,
                    _ => Kind::Fail,
                };
                if end.f == Op::GetTag && end.kind == Kind::Ok {
                    end.digest = Some(Digest::sha256(&response.body).to_string());
                }
            }
            Err(unknown) => (end.kind, end.code) = (Kind::Info, Some(unknown.to_string())),
        }
        let known = end.kind != Kind::Info;
        self.shared.history.record(end);
        if !known {
            self.proc = self.shared.history.proc();
        }
    }

    async fn push_image(&mut self, layer: u64) -> OperationResult {
        let image = Image::random(&[layer.max(1)]);
        for (digest, content) in &image.blobs {
            match content.len() {
                0..100 => self.push_at_once(*content, digest).await?,
                _ => self.push_in_parts(*content, digest, 1).await?,
            }
        }
        let tag = format!("t{}", rand::rng().random_range(0..TAGS));
        let begun = self.begin(Op::PutTag, &tag, Some(&image.digest));
        let path = format!("/v2/{}/manifests/{tag}", self.shared.repo);
        let put = |request: hyper::http::request::Builder| {
            request.header(CONTENT_TYPE, MANIFEST).body(Body::from(image.manifest.clone()))
        };
        let sent = self.http.send(Method::PUT, &path, put).await;
        self.end(begun, &sent);
        self.expect("PUT manifest", sent?, 201)?;
        lock(&self.shared.acked).push(Acked::Manifest(self.shared.repo.clone(), image));
        Ok(())
    }

    async fn get(&mut self, method: Method, path: &str) -> Result<Reply, Unknown> {
        self.http.send(method, path, |request| request.header(ACCEPT, MANIFEST).body(Body::from(""))).await
    }

    async fn read_tag(&mut self) -> OperationResult {
        let tag = format!("t{}", rand::rng().random_range(0..TAGS));
        let begun = self.begin(Op::GetTag, &tag, None);
        let sent = self.get(Method::GET, &format!("/v2/{}/manifests/{tag}", self.shared.repo)).await;
        self.end(begun, &sent);
        let reply = sent?;
        match &reply.response {
            Response { status: 200, .. } => {
                lock(&self.shared.results).stale += u64::from(reply.response.stale());
                Ok(())
            }
            // Valid until the tag is first pushed, which the history checker verifies.
            Response { status: 404, .. } => Ok(()),
            _ => Err(OperationError::response("GET tag", &reply)),
        }
    }

    fn pick<T>(&self, which: impl Fn(&Acked) -> Option<T>) -> Option<T> {
        let acked = lock(&self.shared.acked);
        // Favour recent pushes, which are the most likely to expose a bug.
        let recent = acked.len().saturating_sub(400);
        let from = if rand::rng().random_range(0..2) == 0 { recent } else { 0 };
        (0..8).find_map(|_| which(acked[from..].choose(&mut rand::rng())?))
    }

    async fn read_manifest(&mut self) -> OperationResult {
        let image = self.pick(|acked| match acked {
            Acked::Manifest(_, image) => Some((image.digest, image.manifest.clone())),
            Acked::Blob(..) => None,
        });
        let Some((digest, bytes)) = image else { return Ok(()) };
        let reply = self.get(Method::GET, &format!("/v2/{}/manifests/{digest}", self.shared.repo)).await?;
        let reply = self.expect("GET manifest", reply, 200)?;
        if reply.response.body == bytes {
            Ok(())
        } else {
            Err(OperationError::response("other bytes", &reply))
        }
    }

    async fn pull(&mut self, digest: Digest) -> OperationResult {
        let reply = self.get(Method::GET, &format!("/v2/{}/blobs/{digest}", self.shared.repo)).await?;
        let reply = self.expect("GET blob", reply, 200)?;
        if reply.digest == digest { Ok(()) } else { Err(OperationError::response("other bytes", &reply)) }
    }

    fn pick_blob(&self) -> Option<Digest> {
        let big = lock(&self.shared.big).clone();
        self.pick(|acked| match acked {
            Acked::Blob(_, digest) => (!big.contains(digest)).then_some(*digest),
            Acked::Manifest(_, image) => image.blobs.last().map(|(digest, _)| *digest),
        })
    }

    async fn pull_blob(&mut self) -> OperationResult {
        let Some(digest) = self.pick_blob() else { return Ok(()) };
        self.pull(digest).await
    }

    async fn pull_big(&mut self) -> OperationResult {
        let big = lock(&self.shared.big).choose(&mut rand::rng()).copied();
        let Some(digest) = big else { return Ok(()) };
        self.pull(digest).await
    }

    async fn head_blob(&mut self) -> OperationResult {
        let Some(digest) = self.pick_blob() else { return Ok(()) };
        let reply = self.get(Method::HEAD, &format!("/v2/{}/blobs/{digest}", self.shared.repo)).await?;
        self.expect("HEAD blob", reply, 200).map(drop)
    }

    async fn read_absent(&mut self) -> OperationResult {
        let reply = self.get(Method::GET, &format!("/v2/{}/manifests/absent", self.shared.repo)).await?;
        self.expect("GET absent", reply, 404).map(drop)
    }
}
