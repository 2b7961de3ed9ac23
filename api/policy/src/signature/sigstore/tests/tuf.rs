//! Updates from a TUF repository in memory.

use futures::FutureExt as _;

use super::super::tuf::TufMetadata;
use super::instance::{Sigstore, TufRepository};

fn update(trusted: &TufMetadata, files: Vec<(String, String)>) -> Result<(String, TufMetadata), String> {
    let download = move |path: String, _| {
        let file =
            files.iter().find(|(name, _)| *name == path).map(|(_, content)| content.clone().into_bytes());
        std::future::ready(Ok(file)).boxed()
    };
    trusted.update(Box::new(download)).now_or_never().unwrap()
}

#[test]
fn only_a_current_and_correctly_signed_update_is_accepted() {
    let (tuf, [old, new]) =
        (TufRepository::default(), [(); 2].map(|()| Sigstore::default().root().to_string()));
    let (root, trusted) = update(&TufMetadata::initial(&tuf.root()), tuf.publish(&old, 5, 1)).unwrap();
    assert_eq!(root, old);
    assert_eq!(update(&trusted, tuf.publish(&old, 5, 1)).unwrap().0, old);
    assert_eq!(update(&trusted, tuf.publish(&new, 6, 1)).unwrap().0, new);

    let mut swapped = tuf.publish(&old, 6, 1);
    swapped.last_mut().unwrap().1 = new.clone();
    for (files, says) in [
        (tuf.publish(&new, 6, -1), "expired"),
        (tuf.publish(&new, 4, 1), "rollback"),
        (TufRepository::default().publish(&new, 6, 1), "signature"),
        (swapped, "integrity check failed"),
        (tuf.publish("{}", 6, 1), "trusted_root.json"),
    ] {
        let why = update(&trusted, files).unwrap_err();
        assert!(why.contains(says), "{says}: {why}");
    }
}
