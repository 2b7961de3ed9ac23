//! Verifies the certificates of the servers that this process connects to.
//!
//! A certificate is accepted if a trusted CA signed it, or if the administrator pinned that exact certificate.
//! Pinning supports self-signed servers. Most of their certificates are marked as CA certificates, which rustls
//! rejects from a server although Go programs accept them. The name, validity and key usage are always checked.

use std::sync::Arc;
use std::time::Duration;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{WebPkiServerVerifier, verify_server_name};
use rustls::crypto::CryptoProvider;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{CertificateError, ClientConfig, DigitallySignedStruct, Error, RootCertStore, SignatureScheme};
use rustls_platform_verifier::Verifier;

/// The verifier for certificates that a CA signed, or `None` if there are no CAs.
type CaVerifier = Option<Arc<dyn ServerCertVerifier>>;

/// Accepts the pinned certificates, and those that the CA verifier accepts.
#[derive(Debug)]
struct ServerVerifier {
    pinned: Vec<CertificateDer<'static>>,
    by_ca: CaVerifier,
    /// The name that a certificate must have, instead of the dialled name.
    name: Option<ServerName<'static>>,
}

/// Returns a client configuration that trusts these certificates and the system's CAs.
///
/// # Errors
/// One of the certificates is not a valid trust anchor.
pub fn with_extra_roots(named: Vec<CertificateDer<'static>>) -> Result<ClientConfig, Error> {
    client(named.clone(), system_verifier(named)?, None)
}

/// Returns a client configuration that trusts only these certificates.
///
/// # Errors
/// There are none, or one is not a valid trust anchor.
pub fn with_only_roots(named: Vec<CertificateDer<'static>>) -> Result<ClientConfig, Error> {
    client(named.clone(), roots_verifier(named)?, None)
}

/// Returns a client configuration that requires a certificate for `name`, whichever address it dials. It trusts
/// only the `named` certificates, or the system's CAs if there are none.
///
/// # Errors
/// One of the certificates is not a valid trust anchor.
pub fn with_server_name(
    name: ServerName<'static>,
    named: Vec<CertificateDer<'static>>,
) -> Result<ClientConfig, Error> {
    let by_ca = if named.is_empty() { system_verifier(Vec::new()) } else { roots_verifier(named.clone()) };
    client(named, by_ca?, Some(name))
}

/// Returns `None` on a machine without CAs, where a client that uses only plain HTTP must still work.
fn system_verifier(named: Vec<CertificateDer<'static>>) -> Result<CaVerifier, Error> {
    let is_system_only = named.is_empty();
    match Verifier::new_with_extra_roots(named, provider()) {
        Ok(verifier) => Ok(Some(Arc::new(verifier))),
        Err(_) if is_system_only => Ok(None),
        Err(error) => Err(error),
    }
}

fn roots_verifier(named: Vec<CertificateDer<'static>>) -> Result<CaVerifier, Error> {
    let mut roots = RootCertStore::empty();
    named.into_iter().try_for_each(|certificate| roots.add(certificate))?;
    let by_ca = WebPkiServerVerifier::builder_with_provider(roots.into(), provider()).build();
    Ok(Some(by_ca.map_err(|error| Error::General(error.to_string()))?))
}

fn provider() -> Arc<CryptoProvider> {
    CryptoProvider::get_default().cloned().unwrap_or_else(|| Arc::new(crate::crypto::provider()))
}

fn client(
    named: Vec<CertificateDer<'static>>,
    by_ca: CaVerifier,
    name: Option<ServerName<'static>>,
) -> Result<ClientConfig, Error> {
    let config = ClientConfig::builder_with_provider(provider()).with_safe_default_protocol_versions()?;
    let verifier = Arc::new(ServerVerifier { pinned: named, by_ca, name });
    Ok(config.dangerous().with_custom_certificate_verifier(verifier).with_no_client_auth())
}

impl ServerVerifier {
    fn by_ca(&self) -> Result<&dyn ServerCertVerifier, Error> {
        let why = "this machine has no CA certificates: install ca-certificates, or name a CA file";
        self.by_ca.as_deref().ok_or_else(|| Error::General(why.to_owned()))
    }
}

impl ServerCertVerifier for ServerVerifier {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let name = self.name.as_ref().unwrap_or(name);
        if !self.pinned.iter().any(|named| named == certificate) {
            return self.by_ca()?.verify_server_cert(certificate, intermediates, name, ocsp, now);
        }
        verify_server_name(&ParsedCertificate::try_from(certificate)?, name)?;
        check_validity_and_usage(certificate, now)?;
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.by_ca()?.verify_tls12_signature(message, certificate, signed)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.by_ca()?.verify_tls13_signature(message, certificate, signed)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        provider().signature_verification_algorithms.supported_schemes()
    }
}

fn check_validity_and_usage(certificate: &CertificateDer<'_>, now: UnixTime) -> Result<(), CertificateError> {
    let (_, parsed) =
        x509_parser::parse_x509_certificate(certificate).map_err(|_| CertificateError::BadEncoding)?;
    let seconds = |timestamp: i64| u64::try_from(timestamp).unwrap_or_default();
    let at = |timestamp| UnixTime::since_unix_epoch(Duration::from_secs(seconds(timestamp)));
    let (from, to) = (parsed.validity().not_before.timestamp(), parsed.validity().not_after.timestamp());
    if now.as_secs() < seconds(from) {
        return Err(CertificateError::NotValidYetContext { time: now, not_before: at(from) });
    }
    if now.as_secs() > seconds(to) {
        return Err(CertificateError::ExpiredContext { time: now, not_after: at(to) });
    }
    let purposes = parsed.extended_key_usage().map_err(|_| CertificateError::BadEncoding)?;
    match purposes {
        Some(purposes) if !purposes.value.server_auth && !purposes.value.any => {
            Err(CertificateError::InvalidPurpose)
        }
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests;
