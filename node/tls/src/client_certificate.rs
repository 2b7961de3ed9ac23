//! Verifies client certificates, for the peer port and the webhook.
//!
//! A certificate must be signed by one of the current CAs, be currently valid, and allow client authentication.
//! It must then also pass the listener's own check.

use std::fmt;
use std::sync::Arc;

use arc_swap::ArcSwap;
use rustls::client::danger::HandshakeSignatureValid;
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::server::{VerifierBuilderError, WebPkiClientVerifier};
use rustls::{DigitallySignedStruct, DistinguishedName, Error, RootCertStore, SignatureScheme};

/// The listener's own check of a certificate.
type Check = Box<dyn Fn(&CertificateDer<'_>) -> Result<(), Error> + Send + Sync>;

/// Verifies client certificates against a replaceable set of CAs.
pub struct ClientVerifier {
    cas: ArcSwap<ClientCas>,
    check: Check,
}

/// The CAs whose certificates are accepted.
#[derive(Debug)]
pub struct ClientCas(Arc<dyn ClientCertVerifier>);

impl ClientCas {
    /// Creates the set from the CAs in `roots`.
    ///
    /// # Errors
    /// `roots` is empty.
    pub fn new(roots: RootCertStore) -> Result<ClientCas, VerifierBuilderError> {
        let provider = Arc::new(crate::crypto::provider());
        Ok(ClientCas(WebPkiClientVerifier::builder_with_provider(roots.into(), provider).build()?))
    }
}

impl ClientVerifier {
    /// Creates a verifier that accepts certificates that these CAs signed and that pass `check`.
    pub fn new(
        cas: ClientCas,
        check: impl Fn(&CertificateDer<'_>) -> Result<(), Error> + Send + Sync + 'static,
    ) -> Arc<ClientVerifier> {
        Arc::new(ClientVerifier { cas: ArcSwap::from_pointee(cas), check: Box::new(check) })
    }

    /// Replaces the accepted CAs.
    pub fn replace(&self, cas: ClientCas) {
        self.cas.store(Arc::new(cas));
    }
}

impl fmt::Debug for ClientVerifier {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("ClientVerifier").field(&self.cas).finish()
    }
}

impl ClientCertVerifier for ClientVerifier {
    /// Returns no hints, because the CAs may be replaced later. A client with one certificate sends that one.
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &[]
    }

    fn verify_client_cert(
        &self,
        cert: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        let verified = self.cas.load().0.verify_client_cert(cert, intermediates, now)?;
        (self.check)(cert)?;
        Ok(verified)
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.cas.load().0.verify_tls12_signature(message, cert, signed)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.cas.load().0.verify_tls13_signature(message, cert, signed)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.cas.load().0.supported_verify_schemes()
    }
}
