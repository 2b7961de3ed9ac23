//! Simulated clients, and the node's handling of their requests. A request dies with the process that serves it.
//!
//! Requests become the commands that the real endpoints propose. The checker verifies their results.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt as _;
use tokio::sync::oneshot;
use trow_raft_types::command::NewManifest;
use trow_raft_types::{Command, Digest, Evidence, NodeId, Outcome, Rejection, RepoName};

use super::clock::{sleep, timeout};
use super::faults::crash;
use super::network::{call, confirm};
use super::process::Process;
use super::scheduler::{below, one_in, pick, spawn, up_to};
use super::trace::Event;
use super::world::{BLOBS, GC, Phase, REPOS, World};
use crate::candidates::{Members, write_order};
use crate::store::Store;

/// The number of commit attempts per push.
const ATTEMPTS: usize = 3;

/// Runs one client, which repeatedly sends a request to a random node and waits briefly for the response.
pub async fn run(world: Arc<World>) {
    while world.phase() == Phase::Faults {
        let nodes: Vec<NodeId> = world.machines().keys().copied().collect();
        let node = pick(&nodes).unwrap();
        if let Some(process) = world.connected(node) {
            let (answer, answered) = oneshot::channel();
            let request = Request { world: world.clone(), process, repo: pick(&*REPOS).unwrap() };
            spawn(Some(node), request.any().map(|outcome| drop(answer.send(outcome))));
            let _ = timeout(Duration::from_secs(3), answered).await;
        }
        sleep(up_to(1500)).await;
    }
}

struct Request {
    world: Arc<World>,
    process: Process,
    repo: RepoName,
}

impl Request {
    async fn any(self) -> Option<Outcome> {
        let (repo, (digest, bytes)) = (self.repo.clone(), pick(&BLOBS)?);
        let view = self.process.view();
        let images: Vec<_> = self.world.guarantees().images().filter(|(of, _)| *of == repo).collect();
        let (there, gone): (Vec<_>, Vec<_>) = images
            .into_iter()
            .map(|(_, image)| image)
            .partition(|it| view.manifest(&repo, it).unwrap().is_some());
        drop(view);
        let command = match below(12) {
            0..3 => return self.push(digest, bytes).await,
            3..5 => self.image().await?,
            5..7 => return self.head(digest).await.then_some(Outcome::Done),
            7 => Command::MountBlob { from: pick(&*REPOS)?, to: repo, digest },
            8 => Command::DeleteLink { repo, digest },
            9..11 => Command::DeleteManifest { digest: pick(&there)?, repo },
            _ => Command::Restore { manifests: vec![pick(&gone)?], tags: Vec::new(), repo },
        };
        self.process.propose(command).await
    }

    /// Pushes the layers that the repository lacks. Returns the command that puts their manifest.
    async fn image(&self) -> Option<Command> {
        let mut blobs = Vec::new();
        for _ in 0..=below(2) {
            let (digest, bytes) = pick(&BLOBS)?;
            if !self.head(digest).await {
                self.push(digest, bytes).await?;
            }
            blobs.push(digest);
        }
        blobs.sort();
        blobs.dedup();
        sleep(up_to(if one_in(4) { 8000 } else { 200 })).await;
        let bytes = Bytes::from(format!("{blobs:?}"));
        let manifest = NewManifest {
            digest: Digest::sha256(&bytes),
            media_type: "application/vnd.oci.image.manifest.v1+json".to_owned(),
            artifact_type: None,
            bytes,
            blobs,
            children: Vec::new(),
            subject: None,
            descriptor: None,
            foreign_layers: Some(Vec::new()),
            source_order: None,
            marks: Default::default(),
        };
        let (repo, tags) = (self.repo.clone(), vec!["latest".parse().unwrap()]);
        Some(Command::PutManifest { repo, manifest, tags, condition: None, sparse: false })
    }

    /// Returns whether a HEAD request finds the blob. It follows the rule in the API's `link_grace.rs`.
    async fn head(&self, digest: Digest) -> bool {
        let (view, repo) = (self.process.view(), &self.repo);
        let is_durable = view.blob(&digest).unwrap().is_some_and(|row| !row.lost);
        let Some(link) = view.link(repo, &digest).unwrap().filter(|_| is_durable) else { return false };
        let age = Duration::from_millis(view.time().unwrap() - link.linked_at.max(link.wanted_at));
        let is_old = age > GC.grace / 2 && !view.in_use(repo, &digest).unwrap();
        if is_old || view.is_released(repo, &digest, &link).unwrap() {
            drop(view);
            let renewal = Command::WantLinks { links: vec![(repo.clone(), digest)] };
            return self.process.propose(renewal).await == Some(Outcome::Done);
        }
        self.world.record(Event::HeadAnswered, format_args!("{repo} {digest}"));
        self.world.guarantees().record_head(repo, digest, &view);
        true
    }

    /// Persists the blob on a write quorum and commits it.
    async fn push(&self, digest: Digest, bytes: Bytes) -> Option<Outcome> {
        let (world, me) = (&self.world, self.process.state.me);
        let mut evidence = self.upload(digest, &bytes).await?;
        if one_in(12) {
            world.record(Event::UploadAbandoned, digest);
            return None;
        }
        // Fences protect the interval between evidence and commit.
        if world.should_inject(12) {
            spawn(None, crash(world.clone(), pick(&evidence)?.node, up_to(500)));
            sleep(up_to(5000)).await;
        }
        for _ in 0..ATTEMPTS {
            let (repo, size) = (self.repo.clone(), bytes.len() as u64);
            let command = Command::CommitBlob { repo, digest, size, evidence: evidence.clone() };
            let outcome = self.process.propose(command).await?;
            if !matches!(outcome, Outcome::Rejected(Rejection::StaleEvidence { .. })) {
                return Some(outcome);
            }
            for Evidence { node, .. } in std::mem::take(&mut evidence) {
                let said = confirm(world.clone(), (me, node), vec![digest]).await;
                evidence.extend(said.into_iter().flatten().flatten());
            }
        }
        None
    }

    /// Uploads the blob to a write quorum, as this node computes it, and returns the evidence.
    async fn upload(&self, digest: Digest, bytes: &Bytes) -> Option<Vec<Evidence>> {
        let (world, view) = (&self.world, self.process.view());
        let (members, needed) = (Members::from_view(&view).unwrap(), view.write_quorum().unwrap());
        drop(view);
        let mut evidence = Vec::new();
        for node in
            write_order(&[], &[], &members, &|node| world.since_contact(node), &|_| false, below(u64::MAX))
        {
            let bytes = bytes.clone();
            let hold = move |store: Store| async move {
                let mut staged = store.stage(Some(digest.algorithm())).unwrap();
                staged.write(bytes).await.unwrap();
                Ok(staged.persist(&digest).await.unwrap().evidence(node))
            };
            world.guarantees().uploaded.insert((node, digest));
            evidence.extend(call(world.clone(), (self.process.state.me, node), hold).await);
            if evidence.len() == needed {
                return Some(evidence);
            }
        }
        None
    }
}
