//! This node's identity: a private key on disk, and the certificates issued for it.
//!
//! Invariants: the node ID is the hash of the public key, so it lasts as long as the key file. The key is
//! durable before it is used.

use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{fs, io};

use rcgen::{
    CertificateParams, DnType, ExtendedKeyUsagePurpose, KeyPair, KeyUsagePurpose, PublicKeyData as _,
};
use rustls_pki_types::{CertificateDer, PrivateKeyDer, PrivatePkcs8KeyDer};
use trow_raft_disk::atomic_file;
use trow_raft_types::NodeId;

use crate::directory::ClusterDir;

/// How long a certificate is valid. It is renewed after two thirds of this, with the same key.
pub const LEAF_VALIDITY: Duration = Duration::from_secs(90 * 24 * 3600);
/// How far the start of a certificate's validity is backdated, to allow for clock skew.
const BACKDATE: Duration = Duration::from_secs(24 * 3600);
const KEY_FILE: &str = "node.key";

/// A node's key and the ID derived from it.
pub struct Identity {
    id: NodeId,
    key: KeyPair,
}

/// An error creating or using the node's key.
#[derive(Debug, thiserror::Error)]
pub enum IdentityError {
    /// A file system operation failed.
    #[error("{doing} {}", path.display())]
    Io {
        /// The operation.
        doing: &'static str,
        /// The file.
        path: PathBuf,
        /// The underlying error.
        source: io::Error,
    },
    /// The file contains no private key. It is not replaced, because a new key would change the node ID.
    #[error("{} contains no valid private key ({why}); restore it from a copy; otherwise keep the data directory \
        and see docs/operations/lost-quorum.md#a-node-cannot-start", path.display())]
    Invalid {
        /// The file.
        path: PathBuf,
        /// The reason why it is invalid.
        why: String,
    },
    /// The certificate could not be signed.
    #[error("issue a certificate: {0}")]
    Issue(#[from] rcgen::Error),
}

/// A certificate for a node's key.
pub struct Leaf {
    /// The certificate.
    pub cert: CertificateDer<'static>,
    /// Its private key.
    pub key: PrivateKeyDer<'static>,
}

impl Identity {
    /// Opens the identity in `data_dir`, generating it on the first start.
    ///
    /// # Errors
    /// The key file is unusable or cannot be written durably.
    pub fn open(data_dir: &Path) -> Result<Identity, IdentityError> {
        let path = data_dir.join(KEY_FILE);
        let text = match fs::read_to_string(&path) {
            Ok(text) => text,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Identity::generate(data_dir),
            Err(error) if error.kind() == io::ErrorKind::InvalidData => {
                return Err(IdentityError::Invalid { path, why: "not a text file".to_owned() });
            }
            Err(source) => return Err(IdentityError::Io { doing: "read", path, source }),
        };
        let key = KeyPair::from_pem(&text)
            .map_err(|error| IdentityError::Invalid { path, why: error.to_string() })?;
        Ok(Identity::from_key(key))
    }

    fn generate(data_dir: &Path) -> Result<Identity, IdentityError> {
        let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?;
        atomic_file::write_secret(data_dir, KEY_FILE, key.serialize_pem().as_bytes())
            .map_err(|source| IdentityError::Io { doing: "write", path: data_dir.join(KEY_FILE), source })?;
        Ok(Identity::from_key(key))
    }

    fn from_key(key: KeyPair) -> Identity {
        Identity { id: NodeId::from_public_key(&key.subject_public_key_info()), key }
    }

    /// This node's id.
    pub fn id(&self) -> NodeId {
        self.id
    }

    /// Issues a certificate signed by the cluster CA, valid for [`LEAF_VALIDITY`].
    ///
    /// # Errors
    /// Signing failed.
    pub fn issue_certificate(&self, cluster: &ClusterDir) -> Result<Leaf, IdentityError> {
        let now = time::OffsetDateTime::now_utc();
        self.issue_between(cluster, self.id, now - BACKDATE, now + LEAF_VALIDITY)
    }

    fn issue_between(
        &self,
        cluster: &ClusterDir,
        id: NodeId,
        from: time::OffsetDateTime,
        to: time::OffsetDateTime,
    ) -> Result<Leaf, IdentityError> {
        let mut params = CertificateParams::new(vec![dns_name(id)])?;
        params.distinguished_name = rcgen::DistinguishedName::new();
        params.distinguished_name.push(DnType::CommonName, format!("Trow node {id}"));
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages =
            vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        params.use_authority_key_identifier_extension = true;
        (params.not_before, params.not_after) = (from, to);
        let cert = params.signed_by(&self.key, &cluster.issuer()?)?;
        let key = PrivateKeyDer::Pkcs8(PrivatePkcs8KeyDer::from(self.key.serialize_der()));
        Ok(Leaf { cert: cert.into(), key })
    }

    /// Issues an invalid certificate for tests. It names `id` and may be expired.
    #[cfg(test)]
    pub(crate) fn issue_invalid(&self, cluster: &ClusterDir, id: NodeId, expired: bool) -> Leaf {
        let now = time::OffsetDateTime::now_utc();
        let to = if expired { now - BACKDATE } else { now + LEAF_VALIDITY };
        self.issue_between(cluster, id, now - 3 * BACKDATE, to).unwrap()
    }
}

/// Returns the DNS name in a node's certificate, which peers use to dial it.
pub fn dns_name(id: NodeId) -> String {
    format!("{id}.node.trow")
}

/// Deletes the identity in `data_dir`, so that the next [`Identity::open`] generates a new one.
///
/// # Errors
/// The key file cannot be removed durably.
pub fn remove(data_dir: &Path) -> Result<(), IdentityError> {
    atomic_file::remove(data_dir, KEY_FILE).map_err(|source| IdentityError::Io {
        doing: "remove",
        path: data_dir.join(KEY_FILE),
        source,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::directory;

    #[test]
    fn identity_lives_as_long_as_its_key_file() {
        let dir = tempfile::tempdir().unwrap();
        let first = Identity::open(dir.path()).unwrap().id();
        assert_eq!(Identity::open(dir.path()).unwrap().id(), first);
        remove(dir.path()).unwrap();
        assert_ne!(Identity::open(dir.path()).unwrap().id(), first);
    }

    #[test]
    fn leaf_names_the_hash_of_its_key() {
        let dir = tempfile::tempdir().unwrap();
        let cluster = directory::create(&dir.path().join("cluster")).unwrap();
        let identity = Identity::open(dir.path()).unwrap();
        let leaf = identity.issue_certificate(&cluster).unwrap();
        let (_, parsed) = x509_parser::parse_x509_certificate(&leaf.cert).unwrap();
        assert_eq!(NodeId::from_public_key(parsed.public_key().raw), identity.id());
    }

    #[test]
    fn damaged_key_is_refused_not_replaced() {
        let dir = tempfile::tempdir().unwrap();
        fs::write(dir.path().join(KEY_FILE), b"\xff\xfe").unwrap();
        assert!(matches!(Identity::open(dir.path()), Err(IdentityError::Invalid { .. })));
        fs::write(dir.path().join(KEY_FILE), "nonsense").unwrap();
        assert!(matches!(Identity::open(dir.path()), Err(IdentityError::Invalid { .. })));
        assert_eq!(fs::read_to_string(dir.path().join(KEY_FILE)).unwrap(), "nonsense");
    }
}
