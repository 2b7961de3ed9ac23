//! Reports a node that cannot store blobs.

use std::time::Duration;

use trow_api_admin::text::with_causes;
use trow_cluster::problems::Problems;

use super::store::{Store, blocking};

const STORE_FAILED: &str = "store_failed";
const POLL: Duration = Duration::from_secs(5);

/// Periodically sets or clears the `store_failed` problem. Never returns.
pub async fn watch(store: Store, problems: Problems) {
    let mut was_unwritable = false;
    loop {
        let checked = store.clone();
        let unwritable = blocking(move || checked.check_directories()).await.err();
        // The directory explains these failures, so fixing it clears the problem without a push.
        if std::mem::replace(&mut was_unwritable, unwritable.is_some()) {
            store.write_failures().clear();
        }
        match unwritable.map(|error| with_causes(&error)).or_else(|| store.write_failures().persistent()) {
            Some(why) => problems.set(
                STORE_FAILED,
                format!("cannot store blobs ({why})"),
                "check its disk, and the owner and permissions of its data directory; then restart it"
                    .to_owned(),
            ),
            None => problems.clear(STORE_FAILED),
        }
        tokio::time::sleep(POLL).await;
    }
}

#[cfg(test)]
mod tests {
    use trow_raft_types::{Digest, Planted};

    use super::*;
    use crate::testing::harness::soon;

    async fn hold(store: &Store, bytes: &'static [u8]) -> bool {
        let mut staged = store.stage(None).unwrap();
        staged.write(bytes.into()).await.unwrap();
        staged.persist(&Digest::sha256(bytes)).await.is_ok()
    }

    #[tokio::test]
    async fn an_unusable_directory_is_reported_before_any_push() {
        let (dir, problems) = (tempfile::tempdir().unwrap(), Problems::default());
        let store = Store::open(dir.path(), Planted::NONE).unwrap();
        std::fs::remove_dir(dir.path().join("blobs/sha256/7f")).unwrap();
        tokio::spawn(watch(store, problems.clone()));
        soon(async {
            while problems.all().is_empty() {
                tokio::task::yield_now().await;
            }
        })
        .await;
        assert!(problems.all()[0].text.contains("blobs/sha256/7f"), "{:?}", problems.all());
    }

    #[tokio::test]
    async fn repeated_failures_count_until_a_blob_is_stored() {
        let (dir, hex) = (tempfile::tempdir().unwrap(), Digest::sha256(b"blocked").hex());
        let store = Store::open(dir.path(), Planted::NONE).unwrap();
        std::fs::create_dir(dir.path().join("blobs/sha256").join(&hex[..2]).join(&hex)).unwrap();
        for _ in 0..3 {
            assert_eq!(store.write_failures().persistent(), None);
            assert!(!hold(&store, b"blocked").await);
        }
        assert!(store.write_failures().persistent().is_some_and(|why| why.contains(&hex)));
        assert!(hold(&store, b"other").await);
        assert_eq!(store.write_failures().persistent(), None);
    }
}
