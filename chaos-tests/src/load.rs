//! A workload that pushes images, moves tags and reads both back, through every node.
//!
//! All clients share a few tags, so each has many concurrent writers and readers. Acknowledged content is recorded for
//! the final [`audit`](crate::audit).

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use rand::RngExt;
use rand::seq::IndexedRandom;
use tokio::task::JoinSet;
use trow_raft_types::Digest;

use crate::client::{Client, Response, Unknown};
use crate::content::Content;
use crate::history::{Event, History, Kind, Op};
use crate::image::{Image, MANIFEST};

/// The number of tags that the clients share.
const TAGS: usize = 4;

/// Content that the registry has acknowledged.
#[derive(Clone, Debug)]
pub enum Acked {
    /// A blob in a repository.
    Blob(String, Digest),
    /// A manifest in a repository, under a tag.
    Manifest(String, Image),
}

/// The state that the clients share.
#[derive(Debug, Default)]
pub struct Shared {
    /// The clients' operations and results.
    pub history: History,
    acked: Mutex<Vec<Acked>>,
    stop: AtomicBool,
}

impl Shared {
    /// Returns all content acknowledged so far.
    pub fn acked(&self) -> Vec<Acked> {
        self.acked.lock().unwrap_or_else(|poisoned| poisoned.into_inner()).clone()
    }

    fn ack(&self, acked: Acked) {
        self.acked.lock().unwrap_or_else(|poisoned| poisoned.into_inner()).push(acked);
    }

    fn stopped(&self) -> bool {
        self.stop.load(Ordering::Relaxed)
    }
}

/// Clients that run until they are stopped.
#[derive(Debug)]
pub struct Load {
    /// The state that the clients share.
    pub shared: Arc<Shared>,
    clients: JoinSet<()>,
}

impl Load {
    /// Starts `count` clients, spread over `nodes`, which may be down at times.
    pub fn start(count: usize, nodes: &[Client]) -> Self {
        let nodes: Vec<Client> =
            nodes.iter().map(|node| node.clone().with_timeout(Duration::from_secs(20))).collect();
        Load::paced(count, &nodes, Duration::ZERO)
    }

    /// Like [`Self::start`], but keeps the timeouts of `nodes`, and pauses for `pause` after each operation.
    pub fn paced(count: usize, nodes: &[Client], pause: Duration) -> Self {
        // Use unique repositories, so that tags from an earlier workload are not reported as violations.
        let (shared, name) = (Arc::new(Shared::default()), format!("load-{:08x}", rand::random::<u32>()));
        let mut clients = JoinSet::new();
        for index in 0..count {
            clients.spawn(work(index, name.clone(), nodes.to_vec(), pause, Arc::clone(&shared)));
        }
        Load { shared, clients }
    }

    /// Waits until `count` more operations of each kind are acknowledged.
    ///
    /// # Errors
    /// That takes more than a minute.
    pub async fn wait_for_more(&self, count: usize) -> Result<()> {
        let history = &self.shared.history;
        let wanted = history.acknowledged_counts().map(|before| before + count);
        let deadline = Instant::now() + Duration::from_secs(60);
        loop {
            let counts = history.acknowledged_counts();
            if counts.iter().zip(&wanted).all(|(count, wanted)| count >= wanted) {
                return Ok(());
            }
            ensure!(
                Instant::now() < deadline,
                "the load is stalled: expected {wanted:?} of {:?} to be acknowledged, found {counts:?}",
                Op::EACH
            );
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }

    /// Stops the clients after their current operation.
    pub async fn stop(mut self) -> Arc<Shared> {
        self.shared.stop.store(true, Ordering::Relaxed);
        while self.clients.join_next().await.is_some() {}
        self.shared
    }
}

/// Runs one client, which pushes and reads through each node in turn.
async fn work(index: usize, name: String, nodes: Vec<Client>, pause: Duration, shared: Arc<Shared>) {
    let mut turn = index;
    let mut proc = shared.history.proc();
    while !shared.stopped() {
        turn += 1;
        let (dice, len, tag) = {
            let mut rng = rand::rng();
            (rng.random_range(0..100), rng.random_range(1..200_000), rng.random_range(0..TAGS))
        };
        let (repo, tag) = (format!("{name}/r{}", tag % 2), format!("t{tag}"));
        let step = Step { node: &nodes[turn % nodes.len()], shared: &shared, repo: &repo, proc };
        let known = match dice {
            0..40 => step.push_image(&tag, len).await,
            40..60 => step.read_tag(&tag).await,
            60..80 => step.read_manifest().await,
            _ => step.read_blob().await,
        };
        if !known {
            proc = shared.history.proc();
            // Requests to a dead node fail immediately, so back off to save CPU.
            tokio::time::sleep(Duration::from_millis(50)).await;
        } else if !pause.is_zero() {
            tokio::time::sleep(pause).await;
        }
    }
}

/// One operation of one client.
struct Step<'a> {
    node: &'a Client,
    shared: &'a Shared,
    repo: &'a str,
    proc: u64,
}

impl Step<'_> {
    fn event(&self, kind: Kind, f: Op, repo: &str) -> Event {
        Event::new(self.proc, &self.node.node, kind, f, repo)
    }

    /// Records the completion of a write. Returns false if the proc must retire.
    fn mutated(&self, f: Op, begun: &Event, response: &Result<Response, Unknown>) -> bool {
        let mut end = Event { kind: Kind::Info, ..begun.clone() };
        match response {
            Ok(response) => {
                (end.status, end.log_id, end.code) =
                    (Some(response.status), response.log_id(), response.code());
                end.kind = match response.status {
                    200..300 => Kind::Ok,
                    500.. => Kind::Info,
                    _ => Kind::Fail,
                };
            }
            Err(unknown) => end.code = Some(unknown.to_string()),
        }
        end.f = f;
        let known = end.kind != Kind::Info;
        self.shared.history.record(end);
        known
    }

    async fn push_image(&self, tag: &str, len: u64) -> bool {
        let image = Image::random(&[len]);
        for (digest, content) in &image.blobs {
            if !self.push_blob(*content, digest).await {
                return false;
            }
        }
        let begun = Event {
            tag: Some(tag.to_owned()),
            digest: Some(image.digest.to_string()),
            ..self.event(Kind::Invoke, Op::PutTag, self.repo)
        };
        self.shared.history.record(begun.clone());
        let response = self.node.put_manifest(self.repo, tag, MANIFEST, image.manifest.clone()).await;
        let known = self.mutated(Op::PutTag, &begun, &response);
        if response.is_ok_and(|response| response.ok()) {
            self.shared.ack(Acked::Manifest(self.repo.to_owned(), image));
        }
        known
    }

    async fn push_blob(&self, content: Content, digest: &Digest) -> bool {
        let begun =
            Event { digest: Some(digest.to_string()), ..self.event(Kind::Invoke, Op::PushBlob, self.repo) };
        self.shared.history.record(begun.clone());
        let way = rand::rng().random_range(0..3);
        let response = match way {
            0 => self.node.push_blob(self.repo, content, digest).await,
            1 => self.node.push_blob_by_patch(self.repo, content, digest).await,
            _ => self.node.push_blob_by_post(self.repo, content, digest).await,
        };
        let known = self.mutated(Op::PushBlob, &begun, &response);
        let ok = response.is_ok_and(|response| response.ok());
        if ok {
            self.shared.ack(Acked::Blob(self.repo.to_owned(), *digest));
        }
        known && ok
    }

    async fn read_tag(&self, tag: &str) -> bool {
        let begun = Event { tag: Some(tag.to_owned()), ..self.event(Kind::Invoke, Op::GetTag, self.repo) };
        self.shared.history.record(begun.clone());
        let response = self.node.manifest(self.repo, tag).await;
        self.read(begun, response.map(|response| (Digest::sha256(&response.body), response)))
    }

    async fn read_manifest(&self) -> bool {
        let manifests = self.shared.acked().into_iter().filter_map(|acked| match acked {
            Acked::Manifest(repo, image) => Some((repo, image.digest)),
            Acked::Blob(..) => None,
        });
        let Some((repo, digest)) = pick(manifests) else { return true };
        let begun =
            Event { digest: Some(digest.to_string()), ..self.event(Kind::Invoke, Op::GetManifest, &repo) };
        self.shared.history.record(begun.clone());
        let response = self.node.manifest(&repo, &digest.to_string()).await;
        self.read(begun, response.map(|response| (Digest::sha256(&response.body), response)))
    }

    async fn read_blob(&self) -> bool {
        let blobs = self.shared.acked().into_iter().filter_map(|acked| match acked {
            Acked::Blob(repo, digest) => Some((repo, digest)),
            Acked::Manifest(..) => None,
        });
        let Some((repo, digest)) = pick(blobs) else { return true };
        let begun =
            Event { digest: Some(digest.to_string()), ..self.event(Kind::Invoke, Op::PullBlob, &repo) };
        self.shared.history.record(begun.clone());
        let pulled = self.node.pull_blob(&repo, &digest).await.map(|pulled| {
            let response =
                Response { status: pulled.status, headers: Default::default(), body: Default::default() };
            (pulled.digest, response)
        });
        self.read(begun, pulled)
    }

    /// Records the completion of a read. Returns false if the proc must retire.
    fn read(&self, begun: Event, response: Result<(Digest, Response), Unknown>) -> bool {
        let mut end = begun;
        match response {
            Ok((digest, response)) => {
                end.kind = match response.status {
                    200..300 => Kind::Ok,
                    500.. => Kind::Info,
                    _ => Kind::Fail,
                };
                (end.status, end.log_id, end.stale) =
                    (Some(response.status), response.log_id(), response.stale());
                if end.kind == Kind::Ok {
                    end.digest = Some(digest.to_string());
                }
                if end.kind != Kind::Ok {
                    end.code = response.code();
                }
            }
            Err(unknown) => (end.kind, end.code) = (Kind::Info, Some(unknown.to_string())),
        }
        let known = end.kind != Kind::Info;
        self.shared.history.record(end);
        known
    }
}

fn pick<T>(all: impl Iterator<Item = T>) -> Option<T> {
    let mut all: Vec<T> = all.collect();
    let index = (0..all.len()).collect::<Vec<_>>().choose(&mut rand::rng()).copied()?;
    Some(all.swap_remove(index))
}
