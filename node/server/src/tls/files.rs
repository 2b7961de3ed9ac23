//! The files of a listener's certificate, and the settings that name them.

use std::path::PathBuf;

/// The listener that a certificate is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TlsListener {
    /// The listener for clients, `[server]`.
    Server,
    /// The admission webhook, `[webhook]`.
    Webhook,
}

impl TlsListener {
    /// Returns the setting that names the certificate file.
    pub fn cert_setting(self) -> &'static str {
        match self {
            TlsListener::Server => "server.tls.cert",
            TlsListener::Webhook => "webhook.tls.cert",
        }
    }

    /// Returns the setting that names the key file.
    pub fn key_setting(self) -> &'static str {
        match self {
            TlsListener::Server => "server.tls.key",
            TlsListener::Webhook => "webhook.tls.key",
        }
    }

    /// Returns the certificate's name in messages.
    pub fn description(self) -> &'static str {
        match self {
            TlsListener::Server => "the server certificate",
            TlsListener::Webhook => "the webhook certificate",
        }
    }
}

/// A certificate and its key, as PEM files.
#[derive(Clone, Debug, PartialEq)]
pub struct CertificateFiles {
    /// The listener that uses them.
    pub listener: TlsListener,
    /// The certificate chain.
    pub cert: PathBuf,
    /// The private key.
    pub key: PathBuf,
}
