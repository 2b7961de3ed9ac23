//! Pushes one queued reference: blobs, children, the manifest, its attachments, and last the tag.

use std::fmt::Display;
use std::io;
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use futures::future::BoxFuture;
use futures::{FutureExt as _, StreamExt as _, TryStreamExt as _, stream};
use serde_json::{Value, json};
use tokio::sync::OwnedMutexGuard;
use tokio::time::Instant;
use trow_api_oci::ByteStream;
use trow_api_spec::image::{self, attachment::Subject};
use trow_api_spec::manifest::media_type::INDEX;
use trow_cache::upstream::UpstreamError;
use trow_cache::upstream::remote::Remote;
use trow_raft_consensus::blocking;
use trow_raft_state::replication::QueueRow;
use trow_raft_state::{StateError, View};
use trow_raft_types::{Digest, Reference, RepoName};

use super::record::{self, MOVED};
use super::signatures::{self, Overlap};
use super::{Outcome, Pusher, selection};
use crate::context::DOWNLOADS;
use crate::error::CopyError;
use crate::repository::{DEPTH_MAX, Repo, twice};

/// The number of bytes that are sent at a time. More would make a slow upload look idle.
const PIECE: usize = 16 << 10;

impl Pusher {
    /// Handles a queued reference, and removes its row.
    pub(crate) async fn send(
        &self,
        repo: &Repo,
        reference: &Reference,
        queued: &QueueRow,
    ) -> Result<(), CopyError> {
        let completes = Some(queued.revision);
        let Some(digest) = image::resolve(&repo.view(), &repo.local, reference)? else {
            return self.settle(&repo.local, reference.clone(), Outcome::default(), completes).await;
        };
        let item = repo.item(reference.clone());
        if queued.is_approved {
            self.confirmed.lock().remove(&item);
        }
        if !self.is_confirmed(&item, &digest) {
            let is_requested = queued.is_approved || self.requested.lock().contains(&item);
            let had_expired = queued.reason.contains(&record::expired_reason(&digest));
            if !is_requested && self.has_expired(repo, reference, digest, had_expired).await? {
                return self.report_expired(repo, reference, digest, completes).await;
            }
            if matches!(reference, Reference::Tag(_)) {
                self.image(repo, reference, digest).await?;
            }
        }
        self.confirm(repo, reference, digest, completes).await?;
        self.requested.lock().remove(&item);
        Ok(())
    }

    /// Returns whether the remote has deleted a tag that the rule pushed, or the image of an attachment. One that
    /// `had_expired` at the last attempt stays so until the remote confirms that it has it.
    async fn has_expired(
        &self,
        repo: &Repo,
        reference: &Reference,
        digest: Digest,
        had_expired: bool,
    ) -> Result<bool, CopyError> {
        let (view, rule) = (repo.view(), self.rule.row()?);
        let was_pushed = |reference: &Reference, digest: Digest| {
            record::pushed(&view, &rule, &repo.local, reference).map(|pushed| pushed == Some(digest))
        };
        let (image, is_image_pushed) = match subject(&view, &repo.local, reference, &digest)? {
            Some(subject) => (Reference::Digest(subject), was_pushed(&Reference::Digest(subject), subject)?),
            None => (reference.clone(), false),
        };
        if !had_expired && !is_image_pushed && !was_pushed(reference, digest)? {
            return Ok(false);
        }
        drop(view);
        let remote = repo.remote()?;
        match twice(|| async { Ok(remote.resolve(&repo.source, &image).await?) }).await {
            Err(_) if had_expired => Ok(true),
            found => Ok(found?.is_none()),
        }
    }

    async fn report_expired(
        &self,
        repo: &Repo,
        reference: &Reference,
        digest: Digest,
        completes: Option<u64>,
    ) -> Result<(), CopyError> {
        if !record::is_kept(&repo.view())? {
            let (name, image) = (&self.rule.rule.name, repo.item(reference.clone()));
            return Err(CopyError::Rejected(format!(
                "{}: to push it, run `trow replication approve {name} {image}`",
                record::expired_reason(&digest)
            )));
        }
        let outcome = Outcome { digest: Some(digest), is_expired: true, ..Outcome::default() };
        self.settle(&repo.local, reference.clone(), outcome, completes).await?;
        self.expired.lock().insert(repo.item(reference.clone()), (digest, Instant::now()));
        Ok(())
    }

    /// Pushes the image of a tag with its attachments, but not the tag.
    async fn image(&self, repo: &Repo, tag: &Reference, digest: Digest) -> Result<(), CopyError> {
        self.manifest(repo, digest, 0).await?;
        let (reader, unusual) =
            (repo.clone(), self.unusual_tags.lock().get(&repo.local).cloned().unwrap_or_default());
        let attachments =
            blocking(move || selection::attachments(&reader.view(), &reader.local, &unusual, vec![digest]))
                .await?;
        for (attachment, target) in attachments.into_iter().filter(|(attachment, _)| attachment != tag) {
            match self.confirm(repo, &attachment, target, None).await {
                // Waiting cannot fix these. The attachment has its own row, and fails there.
                Err(
                    CopyError::Remote(UpstreamError::Bad(_) | UpstreamError::Denied(_))
                    | CopyError::Rejected(_),
                ) => {}
                other => other?,
            }
        }
        Ok(())
    }

    /// Makes sure that the remote has a reference with this digest.
    async fn confirm(
        &self,
        repo: &Repo,
        reference: &Reference,
        digest: Digest,
        completes: Option<u64>,
    ) -> Result<(), CopyError> {
        let (item, mut outcome) =
            (repo.item(reference.clone()), Outcome { digest: Some(digest), ..Outcome::default() });
        // An image and its attachment's own row may get here together, and a late push must not undo a newer one.
        let guard = lock(repo, reference).await;
        if !self.is_confirmed(&item, &digest) {
            if image::resolve(&repo.view(), &repo.local, reference)? != Some(digest) {
                return Err(CopyError::Stale);
            }
            let earlier = self.confirmed.lock().remove(&item).map(|(digest, _)| digest);
            match reference {
                Reference::Tag(_) => outcome.is_pushed = self.tag(repo, reference, digest, earlier).await?,
                Reference::Digest(_) => self.referrer(repo, digest).await?,
            }
            self.expired.lock().remove(&item);
            self.confirmed.lock().insert(item, (digest, Instant::now()));
        }
        drop(guard);
        if completes.is_none() && !outcome.is_pushed {
            return Ok(());
        }
        self.settle(&repo.local, reference.clone(), outcome, completes).await
    }

    /// Returns whether the tag had to be set.
    async fn tag(
        &self,
        repo: &Repo,
        tag: &Reference,
        digest: Digest,
        earlier: Option<Digest>,
    ) -> Result<bool, CopyError> {
        self.manifest(repo, digest, 0).await?;
        if repo.remote()?.has_manifest(&repo.source, tag, &digest).await? {
            return Ok(false);
        }
        match signatures::compare(repo, tag, &digest).await? {
            Overlap::Replaceable if self.is_moved_there(repo, tag, (digest, earlier)).await? => {
                return Err(CopyError::Rejected(format!(
                    "{MOVED}: to overwrite it, run `trow replication approve {} {}`",
                    self.rule.rule.name,
                    repo.item(tag.clone())
                )));
            }
            Overlap::Replaceable => {}
            Overlap::Contained => return Ok(false),
            Overlap::Diverged => {
                return Err(CopyError::Rejected(
                    "the remote has other signatures under this tag, which a push would remove: sign the image there \
                     too, or delete that tag there"
                        .to_owned(),
                ));
            }
        }
        let manifest = repo.local_manifest(&digest)?.ok_or(CopyError::Stale)?.manifest;
        repo.remote()?.push_manifest(&repo.source, tag, &manifest.media_type, manifest.bytes).await?;
        Ok(true)
    }

    /// Returns whether someone else, such as a promoted site, has set the tag at the remote, and no administrator has
    /// approved overwriting it. `earlier` is the digest that was last confirmed for it.
    async fn is_moved_there(
        &self,
        repo: &Repo,
        reference: &Reference,
        (digest, earlier): (Digest, Option<Digest>),
    ) -> Result<bool, CopyError> {
        let is_approved = repo
            .view()
            .queued(self.rule.id, &repo.item(reference.clone()))?
            .is_some_and(|row| row.is_approved);
        // Signatures were compared by their content.
        if is_approved || matches!(reference, Reference::Tag(tag) if Subject::of_tag(tag, &digest).is_some())
        {
            return Ok(false);
        }
        let remote = repo.remote()?;
        let found = twice(|| async { Ok(remote.resolve(&repo.source, reference).await?) }).await?;
        let own = record::pushed(&repo.view(), &self.rule.row()?, &repo.local, reference)?;
        Ok(found.is_some_and(|found| ![Some(digest), earlier, own].contains(&Some(found.digest))))
    }

    async fn referrer(&self, repo: &Repo, digest: Digest) -> Result<(), CopyError> {
        let subject = repo
            .view()
            .manifest(&repo.local, &digest)?
            .and_then(|row| row.subject)
            .ok_or(CopyError::Stale)?;
        // Some registries reject a referrer without its subject.
        self.manifest(repo, subject, 0).await?;
        if self.manifest(repo, digest, 0).await? || is_listed(repo, &subject, &digest).await? {
            return Ok(());
        }
        let descriptor = repo.view().referrer(&repo.local, &subject, &digest)?.ok_or(CopyError::Stale)?;
        let _lock = lock(repo, &referrers_tag(&subject)).await;
        add_to_referrers_tag(repo, &subject, &digest, &descriptor).await
    }

    /// Pushes a manifest by digest with its blobs and children, as far as the remote lacks them. Returns whether the remote has
    /// just added it to the referrers of a subject.
    fn manifest<'a>(
        &'a self,
        repo: &'a Repo,
        digest: Digest,
        depth: usize,
    ) -> BoxFuture<'a, Result<bool, CopyError>> {
        async move {
            let (remote, reference) = (repo.remote()?, Reference::Digest(digest));
            // The remote's clean-up may have deleted a part of a manifest that it still serves.
            let (is_there, item) =
                (remote.has_manifest(&repo.source, &reference, &digest).await?, repo.item(reference.clone()));
            if is_there && self.whole.lock().contains(&item) {
                return Ok(false);
            }
            if depth > DEPTH_MAX {
                return Err(CopyError::Unsupported(format!(
                    "it has more than {DEPTH_MAX} levels of manifests"
                )));
            }
            // The remote decides whether it accepts an index without this child.
            let Some(parsed) = repo.local_manifest(&digest)? else { return Ok(false) };
            let manifest = parsed.manifest;
            let foreign = manifest.foreign_layers.iter().flatten().map(|digest| (*digest, false));
            let blobs: Vec<_> = manifest.blobs.iter().map(|digest| (*digest, true)).chain(foreign).collect();
            let uploads = stream::iter(blobs).map(|(blob, is_required)| upload(repo, blob, is_required));
            let bytes =
                uploads.buffer_unordered(DOWNLOADS).try_collect::<Vec<u64>>().await?.into_iter().sum();
            for child in &manifest.children {
                self.manifest(repo, *child, depth + 1).await?;
            }
            // A purge or a deletion may have overtaken a long upload.
            repo.view().manifest(&repo.local, &digest)?.ok_or(CopyError::Stale)?;
            let is_listed = !is_there
                && remote
                    .push_manifest(&repo.source, &reference, &manifest.media_type, manifest.bytes)
                    .await?;
            self.whole.lock().insert(item);
            if !is_there || bytes > 0 {
                let outcome =
                    Outcome { digest: Some(digest), is_pushed: !is_there, is_expired: false, bytes };
                self.settle(&repo.local, reference, outcome, None).await?;
            }
            Ok(is_listed)
        }
        .boxed()
    }
}

/// Returns the image in the same repository that a reference is attached to, if any.
fn subject(
    view: &View,
    repo: &RepoName,
    reference: &Reference,
    digest: &Digest,
) -> Result<Option<Digest>, StateError> {
    let subject = match reference {
        Reference::Tag(tag) => Subject::of_tag(tag, digest).and_then(|subject| subject.digest()),
        Reference::Digest(_) => view.manifest(repo, digest)?.and_then(|row| row.subject),
    };
    let Some(subject) = subject else { return Ok(None) };
    Ok(view.manifest(repo, &subject)?.map(|_| subject))
}

/// Waits until no other task on this node is pushing the named thing to the remote's repository.
async fn lock(repo: &Repo, name: &(impl Display + Sync)) -> OwnedMutexGuard<()> {
    let key = format!("{} {} {name}", repo.rule.rule.remote, repo.source);
    repo.rule.cx.lock_blob(Digest::sha256(key.as_bytes())).await
}

/// Uploads a blob unless the remote has it. Returns the number of bytes sent.
async fn upload(repo: &Repo, digest: Digest, is_required: bool) -> Result<u64, CopyError> {
    let Some(size) = repo.local_blob(&digest)? else {
        return if is_required {
            Err(CopyError::Broken(format!("this registry lacks the blob {digest}")))
        } else {
            Ok(0)
        };
    };
    // Images share layers.
    let _lock = lock(repo, &format!("blob {digest}")).await;
    // The time for which an upload waits for its share of the bandwidth counts toward its timeout.
    let _permit = repo.rule.downloads.acquire().await;
    let (reader, failure) = (repo.clone(), Arc::new(OnceLock::new()));
    let read_failure = failure.clone();
    let open = move || read(reader.clone(), digest, size, read_failure.clone());
    match repo.remote()?.push_blob(&repo.source, &digest, size, Arc::new(open)).await {
        Ok(is_pushed) => Ok(if is_pushed { size } else { 0 }),
        Err(error) => Err(failure.get().map_or(error.into(), |why| {
            CopyError::Broken(format!("failed to read the blob {digest} here: {why}"))
        })),
    }
}

/// Streams a blob within the remote's bandwidth, and stores the cause of an error in `failure`.
fn read(repo: Repo, digest: Digest, size: u64, failure: Arc<OnceLock<String>>) -> ByteStream {
    let cx = repo.rule.cx.clone();
    let chunks =
        stream::once(async move { cx.blobs.open(&digest, size, 0..size).await.map_err(io::Error::other) })
            .try_flatten();
    let pieces = chunks.map_ok(|chunk: Bytes| {
        stream::iter(Vec::from_iter(chunk.chunks(PIECE).map(|piece| io::Result::Ok(chunk.slice_ref(piece)))))
    });
    let mut left = size;
    let limited = pieces.try_flatten().and_then(move |chunk: Bytes| {
        left = left.saturating_sub(chunk.len() as u64);
        let (repo, is_last) = (repo.clone(), left == 0);
        async move {
            if let Ok(remote) = repo.rule.remote() {
                remote.bandwidth.take(chunk.len()).await;
            }
            // The remote discards an incomplete upload.
            if is_last && repo.local_blob(&digest).map_err(io::Error::other)?.is_none() {
                return Err(io::Error::other("it was purged during the upload"));
            }
            Ok(chunk)
        }
    });
    Box::pin(limited.inspect_err(move |error| drop(failure.set(error.to_string()))))
}

/// Returns whether clients of the remote find a referrer, with its referrers API or else under the tag for that.
pub(super) async fn is_listed(repo: &Repo, subject: &Digest, referrer: &Digest) -> Result<bool, CopyError> {
    let listed = match repo.remote()?.referrers(&repo.source, subject).await? {
        Some(listed) => Some(listed),
        None => repo
            .remote()?
            .manifest(&repo.source, &referrers_tag(subject))
            .await?
            .and_then(|index| Remote::parse_referrers(&index.bytes)),
    };
    Ok(listed.into_iter().flatten().any(|(digest, _)| digest == *referrer))
}

fn referrers_tag(subject: &Digest) -> Reference {
    Reference::Tag(Subject::of(subject).to_string().parse().expect("a subject's name is a valid tag"))
}

/// Adds a referrer to the index that stands in for the referrers API.
async fn add_to_referrers_tag(
    repo: &Repo,
    subject: &Digest,
    referrer: &Digest,
    descriptor: &[u8],
) -> Result<(), CopyError> {
    let (remote, tag) = (repo.remote()?, referrers_tag(subject));
    let invalid = || {
        CopyError::Rejected(format!(
            "the tag {tag} at the remote is no index, so the referrer cannot be listed"
        ))
    };
    let mut index = match signatures::shared_tag(repo, &tag, subject).await? {
        Some(index) => serde_json::from_slice(&index).map_err(|_| invalid())?,
        None => json!({ "schemaVersion": 2, "mediaType": INDEX, "manifests": [] }),
    };
    let entries = index.get_mut("manifests").and_then(Value::as_array_mut).ok_or_else(invalid)?;
    if entries.iter().all(|entry| entry["digest"] != referrer.to_string()) {
        entries.push(serde_json::from_slice(descriptor).map_err(|_| invalid())?);
        remote.push_manifest(&repo.source, &tag, INDEX, index.to_string().into()).await?;
    }
    Ok(())
}
