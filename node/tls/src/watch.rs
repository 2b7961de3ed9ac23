//! Watches files, such as certificates and the user file, and reloads them when they change.
//!
//! Only the content is compared, so a file may be edited in place, replaced by a rename, or switched through a
//! symbolic link, as Kubernetes does for a mounted Secret. New content is used only after two consecutive reads
//! return it, because the file may still be being written.

use std::io::Read as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use tokio_util::sync::CancellationToken;

/// The polling interval. A change takes effect after the second read.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// The maximum file size.
const BYTES_MAX: u64 = 16 << 20;

/// The content of a file, or the reason why it could not be read.
pub type Content = Result<Vec<u8>, String>;

/// Reads a file.
pub fn read(path: &Path) -> Content {
    let mut bytes = Vec::new();
    let file = std::fs::File::open(path).and_then(|file| file.take(BYTES_MAX + 1).read_to_end(&mut bytes));
    match file {
        Ok(_) if bytes.len() as u64 > BYTES_MAX => Err("it is larger than 16 MiB".to_owned()),
        Ok(_) => Ok(bytes),
        Err(error) => Err(match std::path::absolute(path).ok().filter(|_| path.is_relative()) {
            Some(absolute) => format!(
                "cannot be read: {error}; a relative path starts at the working directory, so this is {}",
                absolute.display()
            ),
            None => format!("cannot be read: {error}"),
        }),
    }
}

/// Calls `changed` whenever the files' content changes, until `closing` is cancelled. `held` is the initial
/// content.
pub async fn on_change<const N: usize>(
    files: [PathBuf; N],
    mut held: [Content; N],
    closing: CancellationToken,
    mut changed: impl FnMut(&[Content; N]),
) {
    let mut last = held.clone();
    loop {
        tokio::select! {
            () = closing.cancelled() => return,
            () = tokio::time::sleep(POLL_INTERVAL) => {}
        }
        let paths = files.clone();
        // Read on a blocking thread, because a file system may hang.
        let Ok(found) = tokio::task::spawn_blocking(move || paths.map(|path| read(&path))).await else {
            return;
        };
        if found == last && found != held {
            held = found.clone();
            changed(&held);
        }
        last = found;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::symlink;
    use tokio::sync::mpsc;

    const BOUND: Duration = Duration::from_secs(20);

    /// Watches `path`, and sends each new content.
    fn watched(path: &Path) -> mpsc::UnboundedReceiver<Content> {
        let (send, contents) = mpsc::unbounded_channel();
        let (path, held) = (path.to_owned(), read(path));
        tokio::spawn(on_change([path], [held], CancellationToken::new(), move |[content]| {
            let _ = send.send(content.clone());
        }));
        contents
    }

    async fn next(contents: &mut mpsc::UnboundedReceiver<Content>) -> String {
        let content =
            tokio::time::timeout(BOUND, contents.recv()).await.expect("the change is noticed").unwrap();
        content.map_or_else(|why| why, |bytes| String::from_utf8(bytes).unwrap())
    }

    #[tokio::test]
    async fn changes_are_noticed_however_they_are_made() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("users");
        std::fs::write(&path, "one").unwrap();
        let mut contents = watched(&path);
        // In place, with the old length.
        std::fs::write(&path, "two").unwrap();
        assert_eq!(next(&mut contents).await, "two");
        // By a rename over it, with the old time.
        let (fresh, old) = (dir.path().join("fresh"), path.metadata().unwrap().modified().unwrap());
        std::fs::write(&fresh, "six").unwrap();
        std::fs::File::options().write(true).open(&fresh).unwrap().set_modified(old).unwrap();
        std::fs::rename(&fresh, &path).unwrap();
        assert_eq!(next(&mut contents).await, "six");
        // Removed, and back.
        std::fs::remove_file(&path).unwrap();
        assert!(next(&mut contents).await.contains("cannot be read"));
        std::fs::write(&path, "six").unwrap();
        assert_eq!(next(&mut contents).await, "six");
    }

    #[tokio::test]
    async fn a_mounted_secret_is_followed_through_its_links() {
        let dir = tempfile::tempdir().unwrap();
        let at = |name: &str| dir.path().join(name);
        for (version, text) in [("..1", "one"), ("..2", "two")] {
            std::fs::create_dir(at(version)).unwrap();
            std::fs::write(at(version).join("users"), text).unwrap();
        }
        symlink("..1", at("..data")).unwrap();
        symlink("..data/users", at("users")).unwrap();
        let mut contents = watched(&at("users"));
        symlink("..2", at("..data_tmp")).unwrap();
        std::fs::rename(at("..data_tmp"), at("..data")).unwrap();
        assert_eq!(next(&mut contents).await, "two");
    }

    #[tokio::test]
    async fn a_file_that_is_being_written_is_not_taken() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("users");
        std::fs::write(&path, "old").unwrap();
        let mut contents = watched(&path);
        // For longer than it takes to read it twice, and with another content each time.
        for length in 1..=30 {
            std::fs::write(&path, "x".repeat(length)).unwrap();
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
        assert_eq!(next(&mut contents).await, "x".repeat(30));
    }
}
