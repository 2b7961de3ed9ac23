//! Explains why a server could not be reached.
//!
//! The error itself is always shown. Advice is added only where the cause is almost certain.

use std::error::Error;

use reqwest::Url;
use rustls::{CertificateError, InvalidMessage};
use trow_tls::handshake_error;

/// Describes why a request to `base` received no response.
pub(crate) fn describe(base: &Url, error: &(dyn Error + 'static)) -> String {
    let cause = chain(error).last().map(ToString::to_string).unwrap_or_default();
    let advice = match handshake_error::find(error) {
        Some(rustls::Error::InvalidMessage(InvalidMessage::InvalidContentType)) => {
            Some(format!("the server does not use TLS: try {}", with_scheme(base, "http")))
        }
        Some(rustls::Error::InvalidCertificate(what)) => Some(certificate(base, what)),
        Some(error @ rustls::Error::AlertReceived(_)) => Some(handshake_error::describe(error)),
        _ if base.scheme() == "http" && chain(error).any(is_not_http) => Some(format!(
            "the response is not HTTP; if the node has server.tls set, try {}",
            with_scheme(base, "https")
        )),
        _ => None,
    };
    match advice {
        Some(advice) => format!("{advice} ({cause})"),
        None => cause,
    }
}

/// Iterates over the error and its sources, outermost first.
fn chain<'a>(error: &'a (dyn Error + 'static)) -> impl Iterator<Item = &'a (dyn Error + 'static)> {
    let mut next = Some(error);
    std::iter::from_fn(move || {
        let now = next?;
        next = now.source();
        Some(now)
    })
}

fn is_not_http(error: &(dyn Error + 'static)) -> bool {
    error.downcast_ref::<hyper::Error>().is_some_and(hyper::Error::is_parse)
}

fn with_scheme(base: &Url, scheme: &str) -> String {
    let rest = base.as_str().split_once(':').map_or("", |(_, rest)| rest);
    format!("{scheme}:{}", rest.trim_end_matches('/'))
}

fn certificate(base: &Url, what: &CertificateError) -> String {
    let host = base.host_str().unwrap_or_default();
    match what {
        CertificateError::UnknownIssuer => {
            "the certificate is signed by an unknown authority: pass the CA with --ca-file".to_owned()
        }
        CertificateError::NotValidForName | CertificateError::NotValidForNameContext { .. } => {
            format!("the certificate is not valid for {host}: use a name that it lists, or replace it")
        }
        CertificateError::Expired | CertificateError::ExpiredContext { .. } => {
            "the certificate has expired: renew it on the server".to_owned()
        }
        other => format!(
            "{}; check server.tls.cert on the server, and --ca-file",
            handshake_error::describe(&other.clone().into())
        ),
    }
}

#[cfg(test)]
mod tests {
    use std::io;

    use super::*;

    fn explained(base: &str, error: impl Error + 'static) -> String {
        describe(&base.parse().unwrap(), &error)
    }

    fn certificate(error: CertificateError) -> io::Error {
        io::Error::new(io::ErrorKind::InvalidData, rustls::Error::InvalidCertificate(error))
    }

    #[test]
    fn a_wrong_scheme_or_ca_is_named_with_what_to_do() {
        let plain = rustls::Error::InvalidMessage(InvalidMessage::InvalidContentType);
        let text = explained("https://h:5000/", io::Error::other(plain));
        assert!(text.contains("does not use TLS: try http://h:5000 ("), "{text}");
        let text = explained("https://h:5000/", certificate(CertificateError::UnknownIssuer));
        assert!(text.contains("--ca-file") && text.contains("UnknownIssuer"), "{text}");
        let nested = io::Error::other(certificate(CertificateError::UnknownIssuer));
        assert!(explained("https://h:5000/", nested).contains("--ca-file"));
        let text = explained("https://h:5000/", certificate(CertificateError::NotValidForName));
        assert!(text.contains("is not valid for h:"), "{text}");
        let text = explained("http://h:5000/", io::Error::from(io::ErrorKind::ConnectionRefused));
        assert_eq!(text, "connection refused");
    }

    #[tokio::test]
    async fn a_listener_that_speaks_no_http_is_named() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let base: Url = format!("http://{}/", listener.local_addr().unwrap()).parse().unwrap();
        tokio::spawn(async move {
            use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
            let (mut stream, _) = listener.accept().await.unwrap();
            let _ = stream.read(&mut [0; 1024]).await;
            // A TLS server answers a plain request with an alert.
            stream.write_all(&[0x15, 0x03, 0x03, 0x00, 0x02, 0x02, 0x16]).await.unwrap();
            let _ = stream.shutdown().await;
        });
        trow_tls::crypto::install();
        let error = reqwest::Client::builder().no_proxy().build().unwrap().get(base.clone()).send().await;
        let text = describe(&base, &error.unwrap_err());
        assert!(text.contains(&format!("try https://{}", base.authority())), "{text}");
    }
}
