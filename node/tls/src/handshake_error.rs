//! Names the cause of a failed TLS handshake with a server.

use std::io;

use rustls::{AlertDescription, CertificateError, Error, InvalidMessage};

/// Finds the TLS error among the causes of `error`.
pub fn find<'a>(error: &'a (dyn std::error::Error + 'static)) -> Option<&'a Error> {
    // An `io::Error` does not expose its inner error as its source.
    let inner = error.downcast_ref::<io::Error>().and_then(io::Error::get_ref);
    let next = inner.map(|inner| inner as &dyn std::error::Error).or_else(|| error.source());
    error.downcast_ref().or_else(|| find(next?))
}

/// Describes the cause. The text contains nothing that the server chose, so it can be shown to clients.
pub fn describe(error: &Error) -> String {
    use AlertDescription::{
        BadCertificate, CertificateRequired, HandshakeFailure, InsufficientSecurity, ProtocolVersion,
    };
    match error {
        Error::InvalidCertificate(error) => return certificate(error),
        Error::InvalidMessage(InvalidMessage::InvalidContentType) => "the server does not use TLS",
        Error::AlertReceived(CertificateRequired | BadCertificate) => "the server requires a client certificate",
        Error::AlertReceived(ProtocolVersion) => "the server supports neither TLS 1.2 nor TLS 1.3",
        Error::AlertReceived(HandshakeFailure | InsufficientSecurity) => {
            "the server shares no algorithm with Trow or requires a client certificate (Trow does not support P-521 \
             keys, RSA key exchange or CBC ciphers)"
        }
        Error::General(why) => why,
        other => return other.to_string(),
    }
    .to_owned()
}

fn certificate(error: &CertificateError) -> String {
    use CertificateError::*;
    let why = match error {
        UnknownIssuer => "is signed by an unknown authority, or the server omits an intermediate certificate",
        Expired | ExpiredContext { .. } => "has expired",
        NotValidYet | NotValidYetContext { .. } => "is not valid yet",
        NotValidForName | NotValidForNameContext { .. } => "has no subject alternative name for this host",
        InvalidPurpose | InvalidPurposeContext { .. } => "is not valid for server authentication",
        UnsupportedSignatureAlgorithmContext { .. }
        | UnsupportedSignatureAlgorithmForPublicKeyContext { .. } => {
            "chain uses an unsupported signature algorithm, such as ECDSA with SHA-512, P-521 or SHA-1: trust the \
             server's own certificate instead of its CA, or reissue it with SHA-256 or SHA-384"
        }
        BadSignature => "chain has an invalid signature, or an RSA key of less than 2048 bits",
        // rustls passes on these errors of its verifier only as text.
        Other(other) if other.to_string().contains("CaUsedAsEndEntity") => {
            "is marked as a CA certificate: trust that certificate itself"
        }
        Other(other) if other.to_string().contains("UnsupportedCertVersion") => "is not X.509 version 3",
        Other(other) => return format!("the certificate was rejected: {other}"),
        other => return format!("the certificate was rejected: {other}"),
    };
    format!("the certificate {why}")
}
