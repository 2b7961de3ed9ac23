//! The cluster directory, which contains the credentials that the nodes of a cluster share.
//!
//! It has four files: `ca.crt`, `ca.key`, `join.secret` and `admin.token`. Invariants: the directory is created
//! atomically, only its owner can read the secrets, and an existing directory is never overwritten.

mod files;

use std::fs::{self, File, OpenOptions};
use std::io::{self, Write as _};
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};

use hmac::{Hmac, KeyInit as _, Mac as _};
use rcgen::{Issuer, KeyPair};
use ring::hkdf::{HKDF_SHA256, Salt};
use rustls_pki_types::CertificateDer;
use sha2::Sha256;
use trow_raft_disk::atomic_file;
use trow_raft_types::ClusterId;

pub use files::{ADMIN_TOKEN, ClusterFiles};
use files::{CA_CERT, SECRET_MIN};

/// The salt for deriving the signing keys of client tokens. A new token format needs a new salt.
const TOKEN_KEY_SALT: &[u8] = b"trow tokens 1";

/// The content of a cluster directory, read once.
pub struct ClusterDir {
    ca_cert: CertificateDer<'static>,
    ca_key: KeyPair,
    join_secret: Vec<u8>,
    admin_token: String,
}

/// An error creating or reading a cluster directory.
#[derive(Debug, thiserror::Error)]
pub enum ClusterDirError {
    /// The directory is not empty.
    #[error("{} exists and is not empty; choose another directory, or use this one as it is", .0.display())]
    Exists(PathBuf),
    /// A file is missing or not readable.
    #[error("{} {}", doing, path.display())]
    Io {
        /// The operation.
        doing: &'static str,
        /// The file.
        path: PathBuf,
        /// The underlying error.
        source: io::Error,
    },
    /// A file has invalid content.
    #[error(
        "{} is invalid: {why}; copy it from another node (`trow cluster init` would create credentials for a \
         different cluster)", path.display()
    )]
    Invalid {
        /// The file.
        path: PathBuf,
        /// The reason why it is invalid.
        why: String,
    },
    /// A secret is so short that it could be guessed.
    #[error(
        "{} is shorter than {SECRET_MIN} characters: generate a longer secret, for example with `openssl rand -hex \
         32`, and use it on every node", path.display()
    )]
    SecretTooShort {
        /// The file.
        path: PathBuf,
    },
}

/// Creates a cluster directory with new credentials at `path`, which must be absent or empty.
///
/// # Errors
/// `path` is not empty or not writable.
pub fn create(path: &Path) -> Result<ClusterDir, ClusterDirError> {
    write_new(path, &ClusterFiles::generate()?)
}

/// Creates a cluster directory from `files` at `path`, which must be absent or empty.
///
/// # Errors
/// `path` is not empty or not writable.
pub fn write_new(path: &Path, files: &ClusterFiles) -> Result<ClusterDir, ClusterDirError> {
    let doing = |doing, path: &Path| {
        let path = path.to_owned();
        move |source| ClusterDirError::Io { doing, path, source }
    };
    match fs::read_dir(path).map(|mut entries| entries.next().is_some()) {
        Ok(true) => return Err(ClusterDirError::Exists(path.to_owned())),
        Ok(false) => {}
        Err(error) if error.kind() == io::ErrorKind::NotFound => {}
        Err(error) => return Err(doing("read", path)(error)),
    }
    let parent = match path.parent() {
        Some(parent) if parent != Path::new("") => parent,
        _ => Path::new("."),
    };
    fs::create_dir_all(parent).map_err(doing("create", parent))?;
    // Write under a temporary name and rename, so that a crash leaves no partial directory.
    let mut fresh = path.file_name().unwrap_or_default().to_owned();
    fresh.push(format!(".new-{}", std::process::id()));
    let fresh = parent.join(fresh);
    let _ = fs::remove_dir_all(&fresh);
    fs::DirBuilder::new().mode(0o700).create(&fresh).map_err(doing("create", &fresh))?;
    let filled = write_files(&fresh, files).and_then(|()| {
        fs::rename(&fresh, path).map_err(doing("create", path))?;
        File::open(parent).and_then(|dir| dir.sync_all()).map_err(doing("sync", parent))
    });
    if let Err(error) = filled {
        let _ = fs::remove_dir_all(&fresh);
        return Err(error);
    }
    open(path)
}

/// Replaces the administrator's token in the cluster directory at `path`.
///
/// # Errors
/// The directory may have the old token or the new one.
pub fn replace_token(path: &Path, token: &str) -> io::Result<()> {
    atomic_file::write_secret(path, ADMIN_TOKEN, token.as_bytes())
}

/// Removes the cluster directory at `path`. A crash leaves it either complete or absent.
///
/// # Errors
/// The directory may still exist.
pub fn remove(path: &Path) -> io::Result<()> {
    let mut former = path.file_name().unwrap_or_default().to_owned();
    former.push(".former");
    let former = path.with_file_name(former);
    let _ = fs::remove_dir_all(&former);
    fs::rename(path, &former)?;
    fs::remove_dir_all(&former)
}

fn write_files(dir: &Path, files: &ClusterFiles) -> Result<(), ClusterDirError> {
    for (name, text) in files.iter() {
        write(dir, name, if name == CA_CERT { 0o644 } else { 0o600 }, text)?;
    }
    File::open(dir).and_then(|dir| dir.sync_all()).map_err(|source| ClusterDirError::Io {
        doing: "sync",
        path: dir.to_owned(),
        source,
    })
}

fn write(dir: &Path, name: &str, mode: u32, text: &str) -> Result<(), ClusterDirError> {
    let path = dir.join(name);
    let written =
        OpenOptions::new().write(true).create_new(true).mode(mode).open(&path).and_then(|mut file| {
            file.write_all(text.as_bytes())?;
            file.sync_all()
        });
    written.map_err(|source| ClusterDirError::Io { doing: "write", path, source })
}

/// Reads the cluster directory at `path`.
///
/// # Errors
/// A file is missing, unreadable or invalid.
pub fn open(path: &Path) -> Result<ClusterDir, ClusterDirError> {
    ClusterFiles::read(path)?.validate(path)
}

/// Opens the cluster directory at `path`, creating it if necessary. Used by a standalone node.
///
/// # Errors
/// See [`create`] and [`open`].
pub fn open_or_create(path: &Path) -> Result<ClusterDir, ClusterDirError> {
    match fs::read_dir(path).map(|mut entries| entries.next().is_some()) {
        Ok(true) => open(path),
        _ => create(path),
    }
}

impl ClusterDir {
    /// The content of `admin.token` when the directory was opened.
    pub fn admin_token(&self) -> &str {
        &self.admin_token
    }

    /// Derives a key for `purpose` from the join secret. The key is the same on every node.
    pub fn derive(&self, purpose: &str) -> [u8; 32] {
        self.mac(&[b"derive", purpose.as_bytes()])
    }

    /// Derives the join secret's part of the key that signs client tokens, which is the same on every node. `voided` is the number of times
    /// that all tokens were revoked, so each revocation changes the key.
    pub fn token_key(&self, cluster: ClusterId, voided: u64) -> [u8; 32] {
        let (cluster, voided) = (cluster.0.to_be_bytes(), voided.to_be_bytes());
        let secret = Salt::new(HKDF_SHA256, TOKEN_KEY_SALT).extract(&self.join_secret);
        let (mut key, info) = ([0; 32], [&cluster[..], &voided[..]]);
        let derived = secret.expand(&info, HKDF_SHA256).and_then(|derived| derived.fill(&mut key));
        derived.expect("one block is never too long");
        key
    }

    /// The secret that [`crate::sealed`] derives keys from.
    pub(crate) fn join_secret(&self) -> &[u8] {
        &self.join_secret
    }

    /// Returns the certificate of the cluster's CA.
    pub fn ca_cert(&self) -> &CertificateDer<'static> {
        &self.ca_cert
    }

    pub(crate) fn issuer(&self) -> Result<Issuer<'static, &KeyPair>, rcgen::Error> {
        Issuer::from_ca_cert_der(&self.ca_cert, &self.ca_key)
    }

    /// Computes the HMAC-SHA256 of `parts` under the join secret. Each part is length-prefixed, so that different
    /// lists never produce the same input.
    pub(crate) fn mac(&self, parts: &[&[u8]]) -> [u8; 32] {
        let mut mac = Hmac::<Sha256>::new_from_slice(&self.join_secret).expect("any key length is allowed");
        for part in parts {
            mac.update(&(part.len() as u64).to_be_bytes());
            mac.update(part);
        }
        mac.finalize().into_bytes().into()
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt as _;

    use super::files::{CA_KEY, JOIN_SECRET};
    use super::*;

    #[test]
    fn created_directory_opens_and_hides_its_secrets() {
        let temp = tempfile::tempdir().unwrap();
        let path = temp.path().join("a/cluster");
        let made = create(&path).unwrap();
        let opened = open(&path).unwrap();
        assert_eq!(made.derive("uploads"), opened.derive("uploads"));
        assert_ne!(opened.derive("uploads"), opened.derive("other"));
        assert_eq!(opened.admin_token().len(), 64);
        for (name, mode) in [(CA_CERT, 0o644), (CA_KEY, 0o600), (JOIN_SECRET, 0o600), (ADMIN_TOKEN, 0o600)] {
            let found = fs::metadata(path.join(name)).unwrap().permissions().mode() & 0o777;
            assert_eq!(found, mode, "{name}");
        }
    }

    #[test]
    fn keys_of_tokens_are_those_of_one_cluster_until_all_are_voided() {
        let temp = tempfile::tempdir().unwrap();
        let [one, other] = ["one", "other"].map(|name| create(&temp.path().join(name)).unwrap());
        let key = one.token_key(ClusterId(1), 0);
        assert_eq!(open(&temp.path().join("one")).unwrap().token_key(ClusterId(1), 0), key);
        for foreign in [
            other.token_key(ClusterId(1), 0),
            one.token_key(ClusterId(2), 0),
            one.token_key(ClusterId(1), 1),
            one.derive("tokens"),
        ] {
            assert_ne!(foreign, key);
        }
    }

    #[test]
    fn existing_directory_is_not_overwritten() {
        let temp = tempfile::tempdir().unwrap();
        create(temp.path()).unwrap();
        assert!(matches!(create(temp.path()), Err(ClusterDirError::Exists(_))));
        let token = open(temp.path()).unwrap().admin_token().to_owned();
        assert_eq!(open_or_create(temp.path()).unwrap().admin_token(), token);
        std::fs::write(temp.path().join(ADMIN_TOKEN), format!("\u{feff}{token}\r\n")).unwrap();
        assert_eq!(open(temp.path()).unwrap().admin_token(), token);
    }

    #[test]
    fn broken_files_are_named() {
        let temp = tempfile::tempdir().unwrap();
        let (one, two) = (temp.path().join("one"), temp.path().join("two"));
        create(&one).unwrap();
        create(&two).unwrap();
        fs::copy(two.join(CA_KEY), one.join(CA_KEY)).unwrap();
        let error = open(&one).err().unwrap().to_string();
        assert!(error.contains("ca.key") && error.contains("does not match"), "{error}");
        fs::remove_file(one.join(CA_KEY)).unwrap();
        let error = format!("{:#}", anyhow::Error::from(open(&one).err().unwrap()));
        assert_eq!(error.matches("No such file").count(), 1, "the cause is said once: {error}");
        fs::write(two.join(JOIN_SECRET), "short\n").unwrap();
        let error = open(&two).err().unwrap().to_string();
        assert!(error.contains("join.secret is shorter") && !error.contains("cluster init"), "{error}");
    }
}
