//! The certificate that a listener presents, reloaded when its files change.
//!
//! The certificate and key are replaced together, and only by a matching pair. If the files are invalid, the
//! previous pair stays in use. Open connections are unaffected.

mod expiry;
#[cfg(test)]
pub(crate) mod tests;

use std::fmt;
use std::sync::Arc;

use arc_swap::ArcSwap;
use prometheus_client::registry::Registry;
use rustls::ServerConfig;
use rustls::server::{ClientHello, ResolvesServerCert};
use rustls::sign::CertifiedKey;
use rustls_pki_types::{CertificateDer, PrivateKeyDer};
use tokio_util::sync::CancellationToken;
use trow_tls::pem;
use trow_tls::watch::{self, Content};

use crate::tls::files::{CertificateFiles, TlsListener};
use expiry::Validity;

pub use expiry::WEBHOOK_EXPIRY;

/// A certificate and its key, ready to be served.
#[derive(Debug)]
pub struct CertificatePair {
    key: Arc<CertifiedKey>,
    expiry: Validity,
}

/// All problems found in the certificate and key files.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CertificateError(pub Vec<FileProblem>);

/// A problem with one of the files.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FileProblem {
    /// The setting that names the file.
    pub setting: &'static str,
    /// A description of the problem.
    pub why: String,
}

impl fmt::Display for CertificateError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (n, problem) in self.0.iter().enumerate() {
            let separator = if n == 0 { "" } else { "; " };
            write!(f, "{separator}{}: {}", problem.setting, problem.why)?;
        }
        Ok(())
    }
}

impl std::error::Error for CertificateError {}

/// The TLS configuration of a listener, with a certificate that may be replaced.
pub struct ServerTls {
    /// For HTTP/1.1 and HTTP/2, TLS 1.2 or 1.3.
    pub config: Arc<ServerConfig>,
    current: Arc<CurrentCertificate>,
    listener: TlsListener,
}

#[derive(Debug)]
struct CurrentCertificate(ArcSwap<CertificatePair>);

impl ResolvesServerCert for CurrentCertificate {
    fn resolve(&self, _hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        Some(self.0.load().key.clone())
    }
}

/// Reads the certificate and key.
///
/// # Errors
/// The files do not contain a matching certificate and key.
pub fn read(files: &CertificateFiles) -> Result<CertificatePair, CertificateError> {
    parse(files, &contents(files))
}

/// Loads a listener's certificate, and reloads it when its files change until `closing` is cancelled.
///
/// # Errors
/// See [`read`].
pub fn load_and_watch(
    files: &CertificateFiles,
    closing: CancellationToken,
) -> Result<ServerTls, CertificateError> {
    let held = contents(files);
    let pair = parse(files, &held)?;
    let current = Arc::new(CurrentCertificate(ArcSwap::from_pointee(pair)));
    let builder = ServerConfig::builder_with_provider(Arc::new(trow_tls::crypto::provider()));
    let builder = builder.with_safe_default_protocol_versions().expect("ring supports TLS 1.2 and 1.3");
    let mut config = builder.with_no_client_auth().with_cert_resolver(current.clone());
    config.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
    let (of, paths) = (files.listener, [files.cert.clone(), files.key.clone()]);
    let (served, files) = (current.clone(), files.clone());
    tokio::spawn(watch::on_change(paths, held, closing.clone(), move |contents| {
        match parse(&files, contents) {
            Ok(pair) => {
                tracing::info!(file = %files.cert.display(), expires = %pair.expiry, "reloaded {}", of.description());
                pair.expiry.warn(of);
                served.0.store(Arc::new(pair));
            }
            Err(error) => {
                tracing::error!(
                    cause = %error,
                    "failed to reload {}, keeping the previous one",
                    of.description()
                );
            }
        }
    }));
    tokio::spawn(expiry::warn_daily(closing, of, {
        let current = current.clone();
        move || current.0.load().expiry
    }));
    Ok(ServerTls { config: Arc::new(config), current, listener: of })
}

impl ServerTls {
    /// Registers the certificate expiry metric.
    pub fn register(&self, registry: &mut Registry) {
        let current = self.current.clone();
        expiry::register(registry, self.listener, move || current.0.load().expiry);
    }

    /// Returns a resolver of the current certificate, for a listener with its own TLS configuration.
    pub fn resolver(&self) -> Arc<dyn ResolvesServerCert> {
        self.current.clone()
    }
}

fn contents(files: &CertificateFiles) -> [Content; 2] {
    [watch::read(&files.cert), watch::read(&files.key)]
}

fn parse(files: &CertificateFiles, [cert, key]: &[Content; 2]) -> Result<CertificatePair, CertificateError> {
    let read = (chain(files, cert), private_key(files, key));
    let ((chain, expiry), key) = match read {
        (Ok(chain), Ok(key)) => (chain, key),
        (cert, key) => return Err(CertificateError(cert.err().into_iter().chain(key.err()).collect())),
    };
    let pair = |chain: &[CertificateDer<'static>]| {
        CertifiedKey::from_der(chain.to_vec(), key.clone_key(), &trow_tls::crypto::provider())
    };
    let key = pair(&chain).map_err(|error| {
        let (of, cert, key) = (files.listener, files.cert.display(), files.key.display());
        let (setting, why) = match error {
            rustls::Error::InconsistentKeys(_) if (1..chain.len()).any(|at| pair(&chain[at..]).is_ok()) => (
                of.cert_setting(),
                format!("{cert} is in the wrong order: put the server's certificate first"),
            ),
            rustls::Error::InconsistentKeys(_) => (of.key_setting(), format!("{key} does not match {cert}")),
            error => (
                of.key_setting(),
                format!(
                    "{key} cannot be used: {error}; use RSA with 2048 to 4096 bits, P-256, P-384 or Ed25519"
                ),
            ),
        };
        CertificateError(vec![FileProblem { setting, why }])
    })?;
    Ok(CertificatePair { key: Arc::new(key), expiry })
}

fn chain(
    files: &CertificateFiles,
    content: &Content,
) -> Result<(Vec<CertificateDer<'static>>, Validity), FileProblem> {
    let bad = |why: String| FileProblem {
        setting: files.listener.cert_setting(),
        why: format!("{} {why}", files.cert.display()),
    };
    let bytes = content.as_ref().map_err(|why| bad(why.clone()))?;
    let chain = pem::certificates(bytes).map_err(|error| bad(format!("is not PEM: {error}")))?;
    let leaf = chain.first().ok_or_else(|| bad("contains no PEM certificate".to_owned()))?;
    let expiry = Validity::from_der(leaf).ok_or_else(|| bad("contains no X.509 certificate".to_owned()))?;
    Ok((chain, expiry))
}

fn private_key(files: &CertificateFiles, content: &Content) -> Result<PrivateKeyDer<'static>, FileProblem> {
    let bad = |why: &str| FileProblem {
        setting: files.listener.key_setting(),
        why: format!("{} {why}", files.key.display()),
    };
    let bytes = content.as_ref().map_err(|why| bad(why))?;
    pem::private_key(bytes).map_err(|_| bad("contains no unencrypted PEM private key"))
}
