//! openraft's own suite over our log and state machine.

use openraft::StorageError;
use openraft::testing::log::{StoreBuilder, Suite};
use tempfile::TempDir;
use tokio::sync::watch;
use trow_raft_types::Planted;

use super::{LogStore, Machine, TypeConfig, open_log, with_wal};

struct Builder {
    uses_wal: bool,
}

impl StoreBuilder<TypeConfig, LogStore, Machine, TempDir> for Builder {
    async fn build(&self) -> Result<(TempDir, LogStore, Machine), StorageError<TypeConfig>> {
        let dir = TempDir::new().unwrap();
        let log = open_log(dir.path());
        let log = if self.uses_wal { with_wal(log).await } else { log };
        // The suite applies entries that it never appends.
        let (_, flushed) = watch::channel(u64::MAX);
        let machine =
            Machine::open(&dir.path().join("state"), flushed, Planted::NONE, Default::default()).unwrap();
        Ok((dir, log, machine))
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn log_and_state_pass_the_suite_of_openraft() {
    for uses_wal in [false, true] {
        let suite = Suite::<TypeConfig, LogStore, Machine, Builder, TempDir>::test_all(Builder { uses_wal });
        suite.await.unwrap();
    }
}
