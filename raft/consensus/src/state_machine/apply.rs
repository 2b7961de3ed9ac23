//! Applies committed entries in batches and sends the outcomes to their proposers.
//!
//! A small batch of pushes is applied inline on Raft's task, which is faster than waking another thread.
//! It may block there on a page of the state file, as pulls do on the same threads.
//!
//! Batches are applied one at a time in log order. An outcome is sent only after its batch is visible to
//! readers.

use std::io;
use std::time::Instant;

use futures::{Stream, StreamExt as _};
use openraft::entry::RaftEntry;
use openraft::storage::{ApplyResponder, EntryResponder};
use trow_raft_disk::fatal;
use trow_raft_state::ApplyEntry;
use trow_raft_types::{Command, codec};

use super::{Machine, hashes};
use crate::task::join;
use crate::types::{Encoded, Entry, StoredMembership, TypeConfig};
use crate::version_check::exit_outdated;
use crate::wire;

/// The maximum number of entries in a batch. [`BATCH_BYTES`] is its approximate size limit.
pub(super) const BATCH_ENTRIES: usize = 512;
const BATCH_BYTES: usize = 4 << 20;
/// The maximum number of entries in a short batch. [`SHORT_BYTES`] limits the size of each.
const SHORT_ENTRIES: usize = 8;
const SHORT_BYTES: usize = 8 << 10;

type Responders = Vec<Option<ApplyResponder<TypeConfig>>>;

impl Machine {
    pub(super) async fn apply_all(
        &self,
        mut entries: impl Stream<Item = io::Result<EntryResponder<TypeConfig>>> + Unpin,
    ) -> io::Result<()> {
        let (mut batch, mut responders, mut bytes) = (Vec::new(), Vec::new(), 0);
        while let Some(next) = entries.next().await {
            let (entry, responder): EntryResponder<TypeConfig> = next?;
            bytes += entry.payload.envelope.as_ref().map_or(0, |envelope| envelope.0.len());
            let is_compared = entry.index().is_multiple_of(hashes::HASH_INTERVAL);
            batch.push(entry);
            responders.push(responder);
            if batch.len() >= BATCH_ENTRIES || bytes >= BATCH_BYTES || is_compared {
                self.apply_batch(std::mem::take(&mut batch), std::mem::take(&mut responders)).await;
                bytes = 0;
            }
        }
        if !batch.is_empty() {
            self.apply_batch(batch, responders).await;
        }
        Ok(())
    }

    async fn apply_batch(&self, entries: Vec<Entry>, responders: Responders) {
        self.wait_for_capacity().await;
        let last = entries.last().map_or(0, RaftEntry::index);
        self.0.terms.record_applied(&entries);
        let changing = self.0.changing.lock().await;
        let (begin, before) = (Instant::now(), self.pending_bytes());
        let decode = move |entries: Vec<Entry>| Vec::from_iter(entries.iter().map(to_apply));
        let outcomes = if is_short(&entries) {
            let entries = decode(entries);
            match are_pushes(&entries) {
                true => self.apply_now(begin, &entries),
                false => self.apply_on_blocking_thread(move || entries).await,
            }
        } else {
            self.apply_on_blocking_thread(move || decode(entries)).await
        };
        self.charge_batch(before, self.pending_bytes());
        drop(changing);
        self.0.applied.send_replace(last);
        for (responder, outcome) in responders.into_iter().zip(outcomes) {
            if let Some(responder) = responder {
                responder.send(outcome);
            }
        }
    }

    async fn apply_on_blocking_thread(
        &self,
        entries: impl FnOnce() -> Vec<ApplyEntry> + Send + 'static,
    ) -> Vec<Encoded> {
        let machine = self.clone();
        let apply = move || machine.apply_now(Instant::now(), &entries());
        join(tokio::task::spawn_blocking(apply)).await.unwrap_or_else(|error| fatal("apply", &error))
    }

    /// Applies `entries` and returns their outcomes. May block on reads from the state file.
    fn apply_now(&self, begin: Instant, entries: &[ApplyEntry]) -> Vec<Encoded> {
        let commands = entries.iter().filter_map(|entry| Some(&entry.envelope.as_ref()?.command));
        let after = self.journal_position();
        let (applied, records) = match self.0.changes.track(commands, || self.state().apply_recorded(entries))
        {
            Ok(applied) => applied,
            Err(error) if error.requires_upgrade() => exit_outdated(&error),
            Err(error) => fatal("metadata write", &error),
        };
        self.0.collected.record_entries(entries, || self.view());
        self.notify_journal(after, records);
        self.record_hash();
        self.0.cost.add(entries.len(), begin.elapsed());
        applied.iter().map(|applied| Encoded(codec::encode_applied(applied))).collect()
    }
}

fn is_short(entries: &[Entry]) -> bool {
    let is_small =
        |entry: &Entry| entry.payload.envelope.as_ref().is_some_and(|bytes| bytes.0.len() <= SHORT_BYTES);
    entries.len() <= SHORT_ENTRIES && entries.iter().all(is_small)
}

fn are_pushes(entries: &[ApplyEntry]) -> bool {
    let mut commands = entries.iter().flat_map(|entry| &entry.envelope).map(|envelope| &envelope.command);
    commands.all(|command| matches!(command, Command::CommitBlob { .. } | Command::PutManifest { .. }))
}

pub(super) fn to_apply(entry: &Entry) -> ApplyEntry {
    let envelope =
        entry.payload.envelope.as_ref().map(|encoded| match codec::decode_envelope(encoded.0.clone()) {
            Ok(envelope) => envelope,
            Err(error) if error.is_newer() => exit_outdated(&error),
            Err(error) => fatal("decoding of a committed entry", &error),
        });
    let membership = entry.payload.membership.clone().map(|membership| {
        wire::encode_stored_membership(&StoredMembership::new(Some(entry.log_id), membership))
    });
    ApplyEntry { index: entry.index(), log_id: wire::encode_log_id(&entry.log_id), envelope, membership }
}
