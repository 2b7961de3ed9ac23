//! A small Sigstore instance that signs as cosign does: a certificate authority, and a log with one entry.
//!
//! It has no certificate transparency log and no timestamp authority. Tests in other crates include this file by path.

use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use rcgen::{
    BasicConstraints, CertificateParams, CertifiedIssuer, CustomExtension, DistinguishedName, DnType,
    ExtendedKeyUsagePurpose, IsCa, KeyPair, KeyUsagePurpose, PublicKeyData as _, SanType, SigningKey as _,
};
use serde_json::{Value, json};
use trow_raft_types::{Digest, clock};

/// The issuer of GitHub Actions' tokens.
pub const ISSUER: &str = "https://token.actions.githubusercontent.com";
/// The repository of the default [`Signing`].
pub const REPOSITORY: &str = "https://github.com/acme/app";
/// Its workflow, without the Git reference.
pub const WORKFLOW: &str = "https://github.com/acme/app/.github/workflows/release.yml";
/// The predicate type of a signature.
pub const SIGNATURE: &str = "https://sigstore.dev/cosign/sign/v1";
/// The predicate type of provenance.
pub const PROVENANCE: &str = "https://slsa.dev/provenance/v1";
/// The time at which all certificates are issued, in seconds since the Unix epoch. This is in 2023.
pub const ISSUED: u64 = 1_700_000_000;
/// The lifetime of a certificate in seconds.
pub const LIFETIME: u64 = 600;
/// The media type of a bundle.
pub const BUNDLE: &str = "application/vnd.dev.sigstore.bundle.v0.3+json";
/// The media type of the manifests.
pub const MANIFEST: &str = "application/vnd.oci.image.manifest.v1+json";
const IN_TOTO: &str = "application/vnd.in-toto+json";

/// Who signs, and when.
#[derive(Clone, Debug)]
pub struct Signing {
    /// The OIDC issuer.
    pub issuer: String,
    /// The workflow with its Git reference, or an email address.
    pub subject: String,
    /// The source repository, or empty for a signer that is not a workflow.
    pub repository: &'static str,
    /// The ID of its owner.
    pub owner_id: &'static str,
    /// The time of the log entry, in seconds since the Unix epoch.
    pub at: u64,
}

impl Default for Signing {
    fn default() -> Signing {
        let subject = format!("{WORKFLOW}@refs/tags/v1");
        Signing {
            issuer: ISSUER.to_owned(),
            subject,
            repository: REPOSITORY,
            owner_id: "1234",
            at: ISSUED + 1,
        }
    }
}

/// A manifest with a signature or an attestation, and its blobs.
#[derive(Clone, Debug)]
pub struct Attachment {
    /// The tag of a cosign 2 signature. A referrer has none.
    pub tag: Option<String>,
    /// The manifest.
    pub manifest: String,
    /// The layer and the config.
    pub blobs: [String; 2],
}

/// The keys of an instance.
pub struct Sigstore {
    authority: CertifiedIssuer<'static, KeyPair>,
    log: KeyPair,
}

impl Default for Sigstore {
    fn default() -> Sigstore {
        let mut params = CertificateParams::default();
        params.distinguished_name.push(
            DnType::CommonName,
            format!("test-{}", &Digest::sha256(&new_key().serialize_der()).hex()[..8]),
        );
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign];
        Sigstore {
            authority: CertifiedIssuer::self_signed(params, new_key()).expect("valid parameters"),
            log: new_key(),
        }
    }
}

impl Sigstore {
    /// Replaces the log with one that the earlier trust root does not know.
    pub fn rotate_log(&mut self) {
        self.log = new_key();
    }

    /// Returns the `trusted_root.json`.
    pub fn root(&self) -> Value {
        let since = json!({ "start": "2020-01-01T00:00:00Z" });
        json!({
            "mediaType": "application/vnd.dev.sigstore.trustedroot+json;version=0.1",
            "tlogs": [{
                "baseUrl": "https://rekor.test", "hashAlgorithm": "SHA2_256", "logId": { "keyId": base64(self.log_id()) },
                "publicKey": {
                    "rawBytes": base64(self.log.subject_public_key_info()), "keyDetails": "PKIX_ECDSA_P256_SHA_256", "validFor": since,
                },
            }],
            "certificateAuthorities": [{
                "subject": { "organization": "test", "commonName": "test" }, "uri": "https://fulcio.test", "validFor": since,
                "certChain": { "certificates": [{ "rawBytes": base64(self.authority.der()) }] },
            }],
        })
    }

    /// Returns a bundle with a signed in-toto statement, as cosign 3 writes it.
    pub fn bundle(&self, signing: &Signing, statement: &str) -> Value {
        let key = new_key();
        let (certificate, envelope) = (self.certificate(signing, &key), envelope(&key, statement));
        let body = json!({ "apiVersion": "0.0.1", "kind": "dsse", "spec": {
            "envelopeHash": hash_of(&envelope.to_string()), "payloadHash": hash_of(statement),
            "signatures": [{ "signature": envelope["signatures"][0]["sig"], "verifier": base64(certificate.pem()) }],
        } })
        .to_string();
        let root_hash = base64(sha256(&[&[0], body.as_bytes()].concat()));
        let note = format!("rekor.test - 1\n1\n{root_hash}\n");
        let checkpoint = format!(
            "{note}\n\u{2014} rekor.test {}\n",
            base64([&self.log_id()[..4], &sign(&self.log, &note)].concat())
        );
        json!({
            "mediaType": BUNDLE,
            "verificationMaterial": {
                "certificate": { "rawBytes": base64(certificate.der()) },
                "tlogEntries": [{
                    "logIndex": "0", "logId": { "keyId": base64(self.log_id()) }, "integratedTime": signing.at.to_string(),
                    "kindVersion": { "kind": "dsse", "version": "0.0.1" }, "canonicalizedBody": base64(&body),
                    "inclusionPromise": { "signedEntryTimestamp": self.signed_entry(signing, &body)["SignedEntryTimestamp"] },
                    "inclusionProof": { "logIndex": "0", "treeSize": "1", "rootHash": root_hash, "checkpoint": { "envelope": checkpoint } },
                }],
            },
            "dsseEnvelope": envelope,
        })
    }

    /// Returns a signature or an attestation of an image, as cosign 3 attaches it.
    pub fn cosign3(&self, signing: &Signing, image: &Digest, predicate_type: &str) -> Attachment {
        Attachment::referrer(image, &self.bundle(signing, &statement(image, predicate_type)))
    }

    /// Returns a signature of an image, as cosign 2 attaches it.
    pub fn cosign2(&self, signing: &Signing, image: &Digest) -> Attachment {
        let payload = json!({ "critical": {
            "identity": { "docker-reference": "ghcr.io/acme/app" }, "image": { "docker-manifest-digest": image },
            "type": "cosign container image signature",
        }, "optional": null })
        .to_string();
        let key = new_key();
        let (certificate, signature) = (self.certificate(signing, &key).pem(), base64(sign(&key, &payload)));
        let body = json!({ "apiVersion": "0.0.1", "kind": "hashedrekord", "spec": {
            "data": { "hash": hash_of(&payload) },
            "signature": { "content": signature, "publicKey": { "content": base64(&certificate) } },
        } });
        let mut layer = descriptor("application/vnd.dev.cosign.simplesigning.v1+json", &payload);
        layer["annotations"] = self.annotations(signing, &signature, &body, &certificate);
        Attachment::tagged(image, "sig", &layer, payload)
    }

    /// Returns an attestation of an image, as cosign 2 attaches it. Its log entry is of the kind `intoto` or `dsse`.
    pub fn cosign2_attestation(
        &self,
        signing: &Signing,
        image: &Digest,
        predicate_type: &str,
        kind: &str,
    ) -> Attachment {
        let (key, statement) = (new_key(), statement(image, predicate_type));
        let (certificate, envelope) = (self.certificate(signing, &key).pem(), envelope(&key, &statement));
        let (whole, payload) = (hash_of(&envelope.to_string()), hash_of(&statement));
        let signatures =
            json!([{ "signature": envelope["signatures"][0]["sig"], "verifier": base64(&certificate) }]);
        let spec = match kind {
            "dsse" => json!({ "envelopeHash": whole, "payloadHash": payload, "signatures": signatures }),
            _ => {
                json!({ "content": { "hash": whole, "payloadHash": payload }, "publicKey": base64(&certificate) })
            }
        };
        let mut layer = descriptor("application/vnd.dsse.envelope.v1+json", &envelope.to_string());
        let body = json!({ "apiVersion": "0.0.1", "kind": kind, "spec": spec });
        layer["annotations"] = self.annotations(signing, "", &body, &certificate);
        layer["annotations"]["predicateType"] = json!(predicate_type);
        Attachment::tagged(image, "att", &layer, envelope.to_string())
    }

    /// Returns the annotations of a layer of cosign 2, with a log entry for `body`.
    pub fn annotations(&self, signing: &Signing, signature: &str, body: &Value, certificate: &str) -> Value {
        json!({
            "dev.cosignproject.cosign/signature": signature,
            "dev.sigstore.cosign/bundle": self.signed_entry(signing, &body.to_string()).to_string(),
            "dev.sigstore.cosign/certificate": certificate,
            "dev.sigstore.cosign/chain": self.authority.pem(),
        })
    }

    fn certificate(&self, signing: &Signing, key: &KeyPair) -> rcgen::Certificate {
        let mut params = CertificateParams::default();
        params.distinguished_name = DistinguishedName::new();
        params.not_before = rcgen::date_time_ymd(1970, 1, 1) + Duration::from_secs(ISSUED);
        params.not_after = params.not_before + Duration::from_secs(LIFETIME);
        let kind = if signing.subject.contains("://") { SanType::URI } else { SanType::Rfc822Name };
        params.subject_alt_names = vec![kind(signing.subject.as_str().try_into().expect("an ASCII name"))];
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::CodeSigning];
        let extension =
            |claim, value| CustomExtension::from_oid_content(&[1, 3, 6, 1, 4, 1, 57264, 1, claim], value);
        let utf8 =
            |text: &str| [&[12, u8::try_from(text.len()).expect("a short claim")], text.as_bytes()].concat();
        params.custom_extensions =
            vec![extension(1, signing.issuer.clone().into()), extension(8, utf8(&signing.issuer))];
        if !signing.repository.is_empty() {
            params
                .custom_extensions
                .extend([extension(12, utf8(signing.repository)), extension(17, utf8(signing.owner_id))]);
        }
        params.signed_by(key, &self.authority).expect("valid parameters")
    }

    fn log_id(&self) -> Vec<u8> {
        sha256(&self.log.subject_public_key_info())
    }

    fn signed_entry(&self, signing: &Signing, body: &str) -> Value {
        let entry = json!({ "body": base64(body), "integratedTime": signing.at, "logID": hex(&self.log_id()), "logIndex": 0 });
        json!({ "SignedEntryTimestamp": base64(sign(&self.log, &entry.to_string())), "Payload": entry })
    }
}

impl Attachment {
    /// Returns the manifest under one of cosign's tags that has `content` as its only layer.
    fn tagged(image: &Digest, suffix: &str, layer: &Value, content: String) -> Attachment {
        let config = descriptor("application/vnd.oci.image.config.v1+json", "{}");
        let manifest =
            json!({ "schemaVersion": 2, "mediaType": MANIFEST, "config": config, "layers": [layer] });
        let tag = Some(format!("sha256-{}.{suffix}", image.hex()));
        Attachment { tag, manifest: manifest.to_string(), blobs: [content, "{}".to_owned()] }
    }

    /// Returns the referrer that attaches a bundle to an image. It has no annotations.
    pub fn referrer(image: &Digest, bundle: &Value) -> Attachment {
        let bundle = bundle.to_string();
        let manifest = json!({
            "schemaVersion": 2, "mediaType": MANIFEST, "artifactType": BUNDLE,
            "config": descriptor("application/vnd.oci.empty.v1+json", "{}"), "layers": [descriptor(BUNDLE, &bundle)],
            "subject": { "mediaType": MANIFEST, "digest": image, "size": 0 },
        });
        Attachment { tag: None, manifest: manifest.to_string(), blobs: [bundle, "{}".to_owned()] }
    }

    /// Sets the size of the image's manifest, which a registry checks in a referrer.
    #[must_use]
    pub fn with_subject_size(self, size: u64) -> Attachment {
        Attachment { manifest: self.manifest.replace(r#""size":0"#, &format!(r#""size":{size}"#)), ..self }
    }

    /// Returns the tag, or else the digest.
    pub fn reference(&self) -> String {
        self.tag.clone().unwrap_or_else(|| Digest::sha256(self.manifest.as_bytes()).to_string())
    }
}

/// Returns an in-toto statement about an image.
pub fn statement(image: &Digest, predicate_type: &str) -> String {
    let subject = json!([{ "name": "app", "digest": { "sha256": image.hex() } }]);
    json!({ "_type": "https://in-toto.io/Statement/v1", "subject": subject, "predicateType": predicate_type, "predicate": {} })
        .to_string()
}

/// Returns a bundle with a statement that `key` has signed.
pub fn bundle_by_key(key: &KeyPair, statement: &str) -> Value {
    json!({ "mediaType": BUNDLE, "verificationMaterial": { "publicKey": { "hint": "" } }, "dsseEnvelope": envelope(key, statement) })
}

/// Returns a new P-256 key.
pub fn new_key() -> KeyPair {
    KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).expect("randomness is available")
}

/// A TUF repository with one key for all roles.
pub struct TufRepository(KeyPair);

impl Default for TufRepository {
    fn default() -> TufRepository {
        TufRepository(KeyPair::generate_for(&rcgen::PKCS_ED25519).expect("randomness is available"))
    }
}

impl TufRepository {
    /// Returns the root metadata that clients start with.
    pub fn root(&self) -> String {
        let role = json!({ "keyids": [self.key_id()], "threshold": 1 });
        let roles = json!({ "root": role, "snapshot": role, "targets": role, "timestamp": role });
        self.signed(
            "root",
            1,
            1,
            json!({ "consistent_snapshot": false, "keys": { self.key_id(): self.key() }, "roles": roles }),
        )
    }

    /// Returns the paths and contents that publish a trust root at `version`, expiring in this many `days`.
    pub fn publish(&self, trust_root: &str, version: u64, days: i64) -> Vec<(String, String)> {
        let target = json!({ "length": trust_root.len(), "hashes": { "sha256": hex(&sha256(trust_root.as_bytes())) } });
        let pin = |file: &str| json!({ "meta": { file: { "version": version } } });
        let roles = [
            ("timestamp", pin("snapshot.json")),
            ("snapshot", pin("targets.json")),
            ("targets", json!({ "targets": { "trusted_root.json": target } })),
        ];
        let metadata =
            roles.map(|(role, fields)| (format!("{role}.json"), self.signed(role, version, days, fields)));
        metadata
            .into_iter()
            .chain([("targets/trusted_root.json".to_owned(), trust_root.to_owned())])
            .collect()
    }

    fn key(&self) -> Value {
        json!({ "keytype": "ed25519", "keyval": { "public": hex(self.0.der_bytes()) }, "scheme": "ed25519" })
    }

    fn key_id(&self) -> String {
        hex(&sha256(self.key().to_string().as_bytes()))
    }

    fn signed(&self, role: &str, version: u64, days: i64, mut fields: Value) -> String {
        let expires =
            format!("{}Z", &clock::timestamp(clock::now().saturating_add_signed(days * 86_400_000))[..19]);
        for (name, value) in [
            ("_type", json!(role)),
            ("spec_version", json!("1.0")),
            ("version", json!(version)),
            ("expires", json!(expires)),
        ] {
            fields[name] = value;
        }
        fields.sort_all_objects();
        let signature = json!({ "keyid": self.key_id(), "sig": hex(&sign(&self.0, &fields.to_string())) });
        json!({ "signatures": [signature], "signed": fields }).to_string()
    }
}

fn envelope(key: &KeyPair, statement: &str) -> Value {
    let signature = sign(key, &format!("DSSEv1 {} {IN_TOTO} {} {statement}", IN_TOTO.len(), statement.len()));
    json!({ "payload": base64(statement), "payloadType": IN_TOTO, "signatures": [{ "sig": base64(signature) }] })
}

fn descriptor(media_type: &str, content: &str) -> Value {
    json!({ "mediaType": media_type, "digest": Digest::sha256(content.as_bytes()), "size": content.len() })
}

fn hash_of(text: &str) -> Value {
    json!({ "algorithm": "sha256", "value": Digest::sha256(text.as_bytes()).hex() })
}

fn sign(key: &KeyPair, message: &str) -> Vec<u8> {
    key.sign(message.as_bytes()).expect("randomness is available")
}

fn sha256(bytes: &[u8]) -> Vec<u8> {
    ring::digest::digest(&ring::digest::SHA256, bytes).as_ref().to_vec()
}

fn base64(bytes: impl AsRef<[u8]>) -> String {
    STANDARD.encode(bytes)
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}
