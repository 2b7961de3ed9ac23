//! The contents of a cluster directory's files, independent of where they are stored.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::{fs, io};

use rand::TryRng as _;
use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, KeyPair, KeyUsagePurpose};
use rustls_pki_types::CertificateDer;
use rustls_pki_types::pem::PemObject as _;

use super::{ClusterDir, ClusterDirError};

pub(super) const CA_CERT: &str = "ca.crt";
pub(super) const CA_KEY: &str = "ca.key";
pub(super) const JOIN_SECRET: &str = "join.secret";
/// The name of the file with the admin token.
pub const ADMIN_TOKEN: &str = "admin.token";
/// The shortest join secret or admin token that is accepted, in bytes.
pub(super) const SECRET_MIN: usize = 16;

/// The files of a cluster directory, by name. They are sufficient to join and administer the cluster.
#[derive(Clone, PartialEq, Eq)]
pub struct ClusterFiles(BTreeMap<&'static str, String>);

impl ClusterFiles {
    /// The names of all files.
    pub const NAMES: [&str; 4] = [CA_CERT, CA_KEY, JOIN_SECRET, ADMIN_TOKEN];

    /// The names of the files that never change during the cluster's lifetime.
    pub const KEYS: [&str; 3] = [CA_CERT, CA_KEY, JOIN_SECRET];

    /// Generates the files of a new cluster.
    ///
    /// # Errors
    /// No source of randomness is available.
    pub fn generate() -> Result<ClusterFiles, ClusterDirError> {
        let invalid = |error: rcgen::Error| ClusterDirError::Invalid {
            path: PathBuf::from(CA_CERT),
            why: error.to_string(),
        };
        let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).map_err(invalid)?;
        let mut params = CertificateParams::default();
        params.distinguished_name.push(DnType::CommonName, "Trow cluster");
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        // Replacing the CA means reissuing every certificate, so it is valid for longer than any cluster lasts.
        params.not_before = rcgen::date_time_ymd(2020, 1, 1);
        params.not_after = rcgen::date_time_ymd(2120, 1, 1);
        let cert = params.self_signed(&key).map_err(invalid)?;
        Ok(ClusterFiles(BTreeMap::from([
            (CA_CERT, cert.pem()),
            (CA_KEY, key.serialize_pem()),
            (JOIN_SECRET, format!("{}\n", random_secret()?)),
            (ADMIN_TOKEN, format!("{}\n", random_secret()?)),
        ])))
    }

    /// Builds the files by calling `text` with each file name.
    ///
    /// # Errors
    /// Any error that `text` returns.
    pub fn from_text<E>(mut text: impl FnMut(&'static str) -> Result<String, E>) -> Result<ClusterFiles, E> {
        let files = Self::NAMES.into_iter().map(|name| Ok((name, text(name)?)));
        files.collect::<Result<_, E>>().map(ClusterFiles)
    }

    /// Reads the files from the directory `path`.
    ///
    /// # Errors
    /// A file is missing, unreadable or not valid UTF-8.
    pub fn read(path: &Path) -> Result<ClusterFiles, ClusterDirError> {
        ClusterFiles::from_text(|name| {
            let path = path.join(name);
            fs::read_to_string(&path).map_err(|source| match source.kind() {
                io::ErrorKind::InvalidData => {
                    ClusterDirError::Invalid { path, why: "not a text file".to_owned() }
                }
                _ => ClusterDirError::Io { doing: "read", path, source },
            })
        })
    }

    /// Returns the admin token of `other`, if it is the only difference.
    pub fn changed_admin_token<'o>(&self, other: &'o ClusterFiles) -> Option<&'o str> {
        let are_equal = Self::KEYS.into_iter().all(|name| self.0[name] == other.0[name]);
        (are_equal && self != other).then(|| other.0[ADMIN_TOKEN].as_str())
    }

    /// Iterates over the file names and contents.
    pub fn iter(&self) -> impl Iterator<Item = (&'static str, &str)> {
        self.0.iter().map(|(name, text)| (*name, text.as_str()))
    }

    /// Parses and validates the files. `path` is used only in errors.
    ///
    /// # Errors
    /// A file is invalid.
    pub fn validate(&self, path: &Path) -> Result<ClusterDir, ClusterDirError> {
        let invalid = |name: &str, why: String| ClusterDirError::Invalid { path: path.join(name), why };
        let ca_cert = CertificateDer::from_pem_slice(self.0[CA_CERT].as_bytes())
            .map_err(|error| invalid(CA_CERT, format!("no PEM certificate: {error}")))?;
        let ca_key = KeyPair::from_pem(&self.0[CA_KEY])
            .map_err(|error| invalid(CA_KEY, format!("no PEM private key: {error}")))?;
        let (_, parsed) = x509_parser::parse_x509_certificate(&ca_cert)
            .map_err(|error| invalid(CA_CERT, format!("no X.509 certificate: {error}")))?;
        if !parsed.is_ca() {
            return Err(invalid(CA_CERT, "not a certificate authority".to_owned()));
        }
        if parsed.public_key().raw != rcgen::PublicKeyData::subject_public_key_info(&ca_key) {
            return Err(invalid(CA_KEY, format!("the key does not match {CA_CERT}")));
        }
        let secret = |name: &str| {
            let text = self.0[name].trim().to_owned();
            if text.len() < SECRET_MIN {
                return Err(ClusterDirError::SecretTooShort { path: path.join(name) });
            }
            Ok(text)
        };
        let (join_secret, admin_token) = (secret(JOIN_SECRET)?.into_bytes(), secret(ADMIN_TOKEN)?);
        // Commands strip a byte order mark from the token file. The join secret must stay as its peers read it.
        let admin_token = admin_token.trim_start_matches('\u{feff}').to_owned();
        Ok(ClusterDir { ca_cert, ca_key, join_secret, admin_token })
    }
}

fn random_secret() -> Result<String, ClusterDirError> {
    let mut bytes = [0; 32];
    rand::rngs::SysRng.try_fill_bytes(&mut bytes).map_err(|error| ClusterDirError::Io {
        doing: "generate random bytes for",
        path: PathBuf::from(JOIN_SECRET),
        source: io::Error::other(error),
    })?;
    Ok(hex::encode(bytes))
}
