//! Reads certificates and keys from files as people assemble them.
//!
//! The PEM parser silently skips a block whose first line it does not recognize. That happens after a byte order
//! mark, with indented text, and where files without a final newline were concatenated.

use base64::prelude::{BASE64_STANDARD, Engine as _};
use rustls_pki_types::pem::{Error, PemObject as _};
use rustls_pki_types::{CertificateDer, PrivateKeyDer};

/// The labels of the blocks that can contain certificates.
const LABELS: [&str; 2] = ["CERTIFICATE-----", "PKCS7-----"];

/// Returns all certificates in a PEM file, or the one in a DER file.
///
/// # Errors
/// Fails if a block is malformed.
pub fn certificates(bytes: &[u8]) -> Result<Vec<CertificateDer<'static>>, Error> {
    if x509_parser::parse_x509_certificate(bytes).is_ok_and(|(rest, _)| rest.is_empty()) {
        return Ok(vec![bytes.to_vec().into()]);
    }
    let parse = |bytes: &[u8]| CertificateDer::pem_slice_iter(bytes).collect::<Result<Vec<_>, _>>();
    // A file that earlier versions accepted must remain valid. `skipped` reports what it loses.
    parse(normalize(bytes).as_bytes()).or_else(|_| parse(bytes))
}

/// Returns whether [`certificates`] finds no more than the plain PEM parser, which earlier versions use.
pub fn is_plain(bytes: &[u8]) -> bool {
    certificates(bytes).ok() == CertificateDer::pem_slice_iter(bytes).collect::<Result<_, _>>().ok()
}

/// Returns the number of blocks in a file that look like certificates, but that [`certificates`] does not return.
pub fn skipped(bytes: &[u8]) -> usize {
    let is_start = |line: &&str| {
        !line.starts_with('#') && line.contains("BEGIN ") && LABELS.iter().any(|label| line.contains(label))
    };
    let blocks = normalize(bytes).lines().filter(is_start).count();
    blocks.saturating_sub(certificates(bytes).map_or(0, |found| found.len()))
}

/// Returns the first unencrypted private key in a PEM file.
///
/// # Errors
/// Fails if there is none, or it is malformed.
pub fn private_key(bytes: &[u8]) -> Result<PrivateKeyDer<'static>, Error> {
    PrivateKeyDer::from_pem_slice(bytes)
        .or_else(|_| PrivateKeyDer::from_pem_slice(normalize(bytes).as_bytes()))
}

/// Formats certificates as a PEM file.
pub fn encode(certificates: &[CertificateDer<'_>]) -> String {
    let block = |der: &CertificateDer<'_>| {
        let lines: Vec<String> = der.chunks(48).map(|chunk| BASE64_STANDARD.encode(chunk)).collect();
        format!("-----BEGIN CERTIFICATE-----\n{}\n-----END CERTIFICATE-----\n", lines.join("\n"))
    };
    certificates.iter().map(block).collect()
}

/// Puts the start of each block at the start of a line.
fn normalize(bytes: &[u8]) -> String {
    let text = String::from_utf8_lossy(bytes).replace('\u{feff}', "");
    let text = text
        .replace("----------BEGIN ", "-----\n-----BEGIN ")
        .replace("----- -----BEGIN ", "-----\n-----BEGIN ");
    text.lines().flat_map(|line| [line.trim(), "\n"]).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn certificate() -> (CertificateDer<'static>, String, String) {
        let made = rcgen::generate_simple_self_signed(["a.test".to_owned()]).unwrap();
        (made.cert.der().clone(), made.cert.pem(), made.signing_key.serialize_pem())
    }

    #[test]
    fn every_certificate_is_read_however_the_file_was_assembled() {
        let ((first, a, key), (second, b, _)) = (certificate(), certificate());
        for text in [
            format!("{a}{b}{key}"),
            format!("{}{}{key}", a.trim(), b.trim()),
            format!("{} {b}{key}", a.trim()),
            format!("\u{feff}{}\u{feff}{b}\u{feff}{key}", a.trim()),
            format!("{key}subject=a\n{a}\n# b\n{b}").replace('\n', "\r\n"),
            format!("  {a}{b}{key}").replace('\n', "\n  "),
        ] {
            let found = certificates(text.as_bytes()).unwrap();
            assert_eq!(
                (&found[..], skipped(text.as_bytes())),
                (&[first.clone(), second.clone()][..], 0),
                "{text}"
            );
            assert_eq!(encode(&found), format!("{a}{b}"));
            assert!(private_key(text.as_bytes()).is_ok(), "{text}");
        }
        assert_eq!(certificates(&first).unwrap(), [first]);
    }

    #[test]
    fn a_block_that_is_not_read_is_counted_unless_it_is_commented_out() {
        let ((_, a, _), (_, b, _)) = (certificate(), certificate());
        for (rest, expected) in [
            (format!("\n{}", b.replace(" CERTIFICATE", " TRUSTED CERTIFICATE")), 1),
            (format!("\n-{b}"), 1),
            (b[..100].to_owned(), 1),
            (format!("\n{b}").replace('\n', "\n# "), 0),
        ] {
            let text = format!("{}{rest}", a.trim());
            assert_eq!(
                (certificates(text.as_bytes()).unwrap().len(), skipped(text.as_bytes())),
                (1, expected),
                "{text}"
            );
        }
    }
}
