//! The on-disk cache of each provider's last valid keys, for a node that starts while the provider is
//! unreachable.

use std::path::{Path, PathBuf};
use std::{fs, io};

use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};
use trow_raft_disk::atomic_file;

use super::key_set::KeySet;
use super::source::{KEYS_TTL, KeySource, ProviderKeys};

/// The `issuers` directory in the data directory. It is created on the first write.
#[derive(Clone)]
pub(super) struct KeyFiles(PathBuf);

#[derive(Serialize, Deserialize)]
struct Stored {
    issuer: String,
    fetched_at: u64,
    keys: String,
}

impl KeyFiles {
    pub fn in_data_dir(data_dir: &Path) -> KeyFiles {
        KeyFiles(data_dir.join("issuers"))
    }

    /// Reads the cached keys, or returns `None` if there is no valid file. That is logged, unless the file is
    /// missing and not `expected`.
    pub fn read(&self, source: &KeySource, expected: bool) -> Option<ProviderKeys> {
        let path = self.0.join(name(source));
        let why = match fs::read(&path).map(|bytes| parse(&bytes)) {
            Ok(Some(published)) => return Some(published),
            Ok(None) => "is corrupt".to_owned(),
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                expected.then_some("is missing")?.to_owned()
            }
            Err(error) => format!("cannot be read ({error})"),
        };
        tracing::warn!(issuer = %source, file = %path.display(), "OIDC key cache file {why}, will recreate it");
        None
    }

    /// Writes the keys. A failure is only logged, and the keys remain usable until the node stops.
    pub fn write(&self, source: &KeySource, published: &ProviderKeys) {
        let ProviderKeys { issuer, text, fetched_at, .. } = published;
        let stored = Stored { issuer: issuer.clone(), fetched_at: *fetched_at, keys: text.clone() };
        let write = || {
            fs::create_dir_all(&self.0)?;
            atomic_file::write(&self.0, &name(source), &serde_json::to_vec(&stored)?)
        };
        if let Err(error) = write() {
            tracing::warn!(issuer = %source, dir = %self.0.display(), cause = %error, "failed to cache OIDC keys on disk");
        }
    }

    /// Removes the files of all other sources, once their keys have expired.
    ///
    /// They are not removed sooner, because a starting node may replay policies that are older than its files.
    pub fn remove_old(&self, in_use: &[KeySource]) {
        let names: Vec<String> = in_use.iter().map(name).collect();
        for file in fs::read_dir(&self.0).into_iter().flatten().flatten() {
            let age = file.metadata().and_then(|it| it.modified()).ok().and_then(|at| at.elapsed().ok());
            let is_old = age.is_some_and(|age| age.as_secs() >= KEYS_TTL);
            if is_old && !names.iter().any(|name| file.file_name() == name.as_str()) {
                // A leftover file is only a few KiB, and is retried on the next policy change.
                let _ = fs::remove_file(file.path());
            }
        }
    }
}

fn parse(bytes: &[u8]) -> Option<ProviderKeys> {
    let Stored { issuer, fetched_at, keys: text } = serde_json::from_slice(bytes).ok()?;
    Some(ProviderKeys { issuer, keys: KeySet::parse(&text).ok()?, text, fetched_at })
}

fn name(source: &KeySource) -> String {
    match source {
        KeySource::Kubernetes => "kubernetes.json".to_owned(),
        KeySource::Discovery { url, ca } => {
            let hash = Sha256::digest(format!("{url}\n{}", ca.as_deref().unwrap_or_default()));
            format!("{}.json", hex::encode(&hash[..16]))
        }
    }
}
