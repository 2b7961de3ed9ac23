//! What the journal hears, and when.

use std::sync::Arc;

use parking_lot::Mutex;
use tempfile::TempDir;
use trow_raft_state::journal::{Batch, Journal};
use trow_raft_types::ClusterId;

use super::*;

struct Heard(Machine, Mutex<Vec<String>>);

impl Journal for Heard {
    fn applied(&self, batch: Batch) {
        self.1.lock().push(format!("after {} through {}", batch.after, batch.through));
    }

    fn sync(&self) {
        self.1.lock().push(format!("sync with {} saved", self.0.checkpoint_index().unwrap()));
    }
}

#[tokio::test]
async fn the_journal_hears_of_every_entry_and_is_synced_before_the_state() {
    let dir = TempDir::new().unwrap();
    let mut log = open_log(dir.path());
    let mut machine =
        Machine::open(&dir.path().join("state"), log.flushed(), Planted::NONE, Default::default()).unwrap();
    let heard = Arc::new(Heard(machine.clone(), Mutex::default()));
    machine.attach_journal(heard.clone());
    let mut found =
        trow_raft_types::codec::decode_envelope(entry(1, 2, 1).payload.envelope.unwrap().0).unwrap();
    (found.command, found.level) = (Command::Bootstrap { cluster: ClusterId(7), rf: 1, level: LEVEL }, 1);
    let envelope = Some(Encoded(codec::encode_envelope(&found)));
    let found = Entry::new(log_id(1, 2), Payload { envelope, membership: None });
    for entry in [membership(0), entry(1, 1, 1), found, entry(1, 3, 1)] {
        append(&mut log, [entry.clone()]).await;
        apply(&mut machine, [entry]).await;
    }
    machine.checkpoint().await.unwrap();
    assert_eq!(*heard.1.lock(), ["after 0 through 2", "after 2 through 3", "sync with 0 saved"]);
}
