//! Handshakes in memory with servers that present any certificate.

use rcgen::{
    BasicConstraints, CertificateParams, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair, date_time_ymd,
};
use rustls::pki_types::PrivateKeyDer;
use rustls::{ClientConnection, ServerConfig, ServerConnection};

use super::*;

/// A certificate and its key.
struct Made {
    der: CertificateDer<'static>,
    key: KeyPair,
    params: CertificateParams,
}

/// As `openssl req -x509` makes it: signed by itself, and an authority's.
fn usual(change: impl FnOnce(&mut CertificateParams)) -> Made {
    let mut params = CertificateParams::new(vec!["registry.test".to_owned()]).unwrap();
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    change(&mut params);
    let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
    Made { der: params.self_signed(&key).unwrap().der().clone(), key, params }
}

/// The outcome of a client's handshake with a server that presents this certificate.
fn meet(client: Result<ClientConfig, Error>, server: &Made, name: &'static str) -> Result<(), Error> {
    let key = PrivateKeyDer::Pkcs8(server.key.serialize_der().into());
    let config = ServerConfig::builder_with_provider(provider()).with_safe_default_protocol_versions()?;
    let config = config.with_no_client_auth().with_single_cert(vec![server.der.clone()], key)?;
    let mut server = ServerConnection::new(config.into())?;
    let mut client = ClientConnection::new(client?.into(), name.try_into().unwrap())?;
    while client.is_handshaking() || server.is_handshaking() {
        let (mut said, mut heard) = (Vec::new(), Vec::new());
        while client.wants_write() {
            client.write_tls(&mut said).unwrap();
        }
        let mut said = &said[..];
        while !said.is_empty() {
            server.read_tls(&mut said).unwrap();
            server.process_new_packets()?;
        }
        while server.wants_write() {
            server.write_tls(&mut heard).unwrap();
        }
        let mut heard = &heard[..];
        while !heard.is_empty() {
            client.read_tls(&mut heard).unwrap();
            client.process_new_packets()?;
        }
    }
    Ok(())
}

#[test]
fn the_usual_certificate_that_signs_itself_is_accepted_where_it_is_named() {
    let (server, other) = (usual(|_| ()), usual(|_| ()));
    for trusting in [with_only_roots, with_extra_roots] {
        meet(trusting(vec![other.der.clone(), server.der.clone()]), &server, "registry.test").unwrap();
        let refused = meet(trusting(vec![other.der.clone()]), &server, "registry.test").unwrap_err();
        assert!(matches!(refused, Error::InvalidCertificate(_)), "{refused:?}");
    }
}

#[test]
fn a_named_certificate_still_needs_its_name_its_dates_and_its_purpose() {
    let server = usual(|_| ());
    let refused = meet(with_only_roots(vec![server.der.clone()]), &server, "other.test").unwrap_err();
    assert!(
        matches!(refused, Error::InvalidCertificate(CertificateError::NotValidForNameContext { .. })),
        "{refused:?}"
    );
    let past = usual(|params| params.not_after = date_time_ymd(2001, 1, 1));
    let refused = meet(with_only_roots(vec![past.der.clone()]), &past, "registry.test").unwrap_err();
    assert!(
        matches!(refused, Error::InvalidCertificate(CertificateError::ExpiredContext { .. })),
        "{refused:?}"
    );
    let future = usual(|params| params.not_before = date_time_ymd(4000, 1, 1));
    let refused = meet(with_only_roots(vec![future.der.clone()]), &future, "registry.test").unwrap_err();
    assert!(
        matches!(refused, Error::InvalidCertificate(CertificateError::NotValidYetContext { .. })),
        "{refused:?}"
    );
    let client = usual(|params| params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth]);
    let refused = meet(with_only_roots(vec![client.der.clone()]), &client, "registry.test").unwrap_err();
    assert_eq!(refused, Error::InvalidCertificate(CertificateError::InvalidPurpose));
}

#[test]
fn an_authority_vouches_for_servers_and_not_for_other_authorities() {
    let authority = usual(|_| ());
    let issued = |is_ca: IsCa| {
        let mut params = CertificateParams::new(vec!["registry.test".to_owned()]).unwrap();
        params.is_ca = is_ca;
        let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
        let issuer = Issuer::new(authority.params.clone(), &authority.key);
        Made { der: params.signed_by(&key, &issuer).unwrap().der().clone(), key, params }
    };
    let trusting = || with_only_roots(vec![authority.der.clone()]);
    meet(trusting(), &issued(IsCa::NoCa), "registry.test").unwrap();
    // A server may not present a CA's certificate, unless that very certificate is named.
    let below = issued(IsCa::Ca(BasicConstraints::Unconstrained));
    assert!(meet(trusting(), &below, "registry.test").is_err());
    meet(with_only_roots(vec![below.der.clone()]), &below, "registry.test").unwrap();
}

#[test]
fn a_name_that_is_expected_counts_in_place_of_the_one_that_is_dialled() {
    let server = usual(|_| ());
    let wanting = |name: &'static str| with_server_name(name.try_into().unwrap(), vec![server.der.clone()]);
    meet(wanting("registry.test"), &server, "pod.test").unwrap();
    meet(wanting("other.test"), &server, "registry.test").unwrap_err();
}

#[test]
fn a_failed_handshake_is_described_by_its_cause() {
    let (ca, stranger) = (usual(|_| ()), usual(|params| params.is_ca = IsCa::NoCa));
    let signed = |key: KeyPair, params: CertificateParams| {
        let der = params.signed_by(&key, &Issuer::from_params(&ca.params, &ca.key)).unwrap().der().clone();
        Made { der, key, params }
    };
    let server = || {
        signed(
            KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap(),
            CertificateParams::new(["registry.test".to_owned()]).unwrap(),
        )
    };
    // The verifier rejects the algorithm before it checks the signature, so relabelling SHA-256 is enough.
    let (mut sha512, oid) = (server(), [0x2a, 0x86, 0x48, 0xce, 0x3d, 0x04, 0x03, 0x02]);
    let mut der = sha512.der.to_vec();
    for at in 0..der.len() - oid.len() {
        if der[at..].starts_with(&oid) {
            der[at + 7] = 0x04;
        }
    }
    sha512.der = der.into();
    for (server, name, expected) in [
        (&sha512, "registry.test", "unsupported signature algorithm"),
        (&server(), "other.test", "no subject alternative name"),
        (&usual(|_| ()), "registry.test", "is marked as a CA certificate"),
        (&stranger, "registry.test", "invalid signature"),
    ] {
        let error = meet(with_only_roots(vec![ca.der.clone()]), server, name).unwrap_err();
        let error = std::io::Error::other(std::io::Error::other(error));
        let why = crate::handshake_error::find(&error).map(crate::handshake_error::describe).unwrap();
        assert!(why.contains(expected), "{expected}: {why}");
    }
}
