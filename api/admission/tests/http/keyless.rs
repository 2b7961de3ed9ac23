//! Which keyless signatures and attestations count for a Pod.

use rcgen::KeyPair;
use serde_json::{Value, json};
use trow_api_admission::signature::verified_signers;
use trow_api_oci::records::Record as _;
use trow_api_oci::trust_roots::StoredRoot;
use trow_raft_types::{Command, Digest, Outcome};

use crate::reviews;
use crate::sigstore::{
    self, Attachment, ISSUER, PROVENANCE, REPOSITORY, SIGNATURE, Signing, Sigstore, WORKFLOW, bundle_by_key,
    statement,
};
use crate::support::{self, BOUND, IMAGE, INDEX, Registry};
use crate::webhook::{self, Webhook};

const REPO: &str = "acme/app";
const THIRD_PARTY: &str = "https://github.com/other/tools/.github/workflows/release.yml@refs/tags/v1";
const SBOM: &str = "https://spdx.dev/Document/v2.3";
const SIGNED: &str = "signedBy: [key, release]";
const ATTESTED: &str =
    "attestations: [{type: provenance, signedBy: [release]}, {type: sbom, signedBy: [release, key]}]";
const NOT_SIGNED: Option<&str> = Some("is not signed by key or release");
const NO_PROVENANCE: Option<&str> =
    Some("no provenance attestation signed by release: if the workflow creates one, set `push-to-registry");

struct KeylessFixture {
    registry: Registry,
    webhook: Webhook,
    sigstore: Sigstore,
    key: KeyPair,
}

impl KeylessFixture {
    /// Starts with a policy whose rule has these `requirements`, and whose identity lacks the field `without`.
    async fn start(requirements: &str, without: &str) -> KeylessFixture {
        let registry = Registry::start().await;
        let (webhook, key) = (Webhook::start(&registry).await, sigstore::new_key());
        let mut identity = json!({
            "issuer": ISSUER, "subject": format!("{WORKFLOW}@refs/tags/*"), "sourceRepository": REPOSITORY,
            "sourceRepositoryOwnerId": "1234", "trustRoot": "test",
        });
        for field in without.split_whitespace() {
            identity.as_object_mut().unwrap().remove(field).unwrap();
        }
        let policy = format!(
            "version: 1\ndefault: allow\nallow: [{{image: trow.test/acme/**, {requirements}}}]\nkeys: {{key: {:?}}}\n\
             identities: {{release: {identity}}}",
            key.public_key_pem()
        );
        webhook::set_policy(&registry, &policy).await;
        let fixture = KeylessFixture { registry, webhook, sigstore: Sigstore::default(), key };
        fixture.import(&fixture.sigstore.root()).await;
        fixture
    }

    async fn import(&self, root: &Value) {
        let base =
            StoredRoot::get(&self.registry.metadata.local(), "test").unwrap().map_or(0, |it| it.revision);
        let changes = vec![StoredRoot { json: root.to_string(), ..StoredRoot::default() }.put("test", base)];
        let applied =
            self.registry.metadata.propose("test", Command::ChangeRecords { changes, audit: None }).await;
        assert_eq!(applied.unwrap().outcome, Outcome::Done);
    }

    async fn image(&self, layer: &str) -> Digest {
        Digest::sha256(self.registry.push_image(REPO, layer, layer).await.as_bytes())
    }

    async fn attach(&self, attachment: &Attachment) {
        let subject =
            serde_json::from_str::<Value>(&attachment.manifest).unwrap()["subject"]["digest"].take();
        let subject = subject
            .as_str()
            .and_then(|digest| self.registry.metadata.local().body(&digest.parse().unwrap()).unwrap());
        let attachment = attachment.clone().with_subject_size(subject.map_or(0, |body| body.len() as u64));
        for blob in &attachment.blobs {
            self.registry.push_blob(REPO, blob.as_bytes()).await;
        }
        let response =
            self.registry.put_manifest(REPO, &attachment.reference(), IMAGE, &attachment.manifest).await;
        assert_eq!(response.status(), 201, "{}", response.text().await.unwrap());
    }

    async fn attest(&self, image: &Digest, predicate_type: &str) {
        self.attach(&self.sigstore.cosign3(&Signing::default(), image, predicate_type)).await;
    }

    async fn attest_by_key(&self, image: &Digest, predicate_type: &str) {
        self.attach(&Attachment::referrer(
            image,
            &bundle_by_key(&self.key, &statement(image, predicate_type)),
        ))
        .await;
    }

    /// Pushes an index with this image, and with `others` that are annotated as BuildKit's attestations.
    async fn index(&self, layer: &str, others: &[&str]) -> Digest {
        let mut manifests =
            vec![support::descriptor(&self.registry.push_image(REPO, layer, layer).await, IMAGE)];
        for other in others {
            let mut descriptor = support::descriptor(other, IMAGE);
            descriptor["platform"] = json!({ "os": "unknown", "architecture": "unknown" });
            descriptor["annotations"] = json!({ "vnd.docker.reference.type": "attestation-manifest" });
            manifests.push(descriptor);
        }
        let index = json!({ "schemaVersion": 2, "mediaType": INDEX, "manifests": manifests }).to_string();
        assert_eq!(self.registry.put_manifest(REPO, "index", INDEX, &index).await.status(), 201);
        Digest::sha256(index.as_bytes())
    }

    async fn expect(&self, image: &Digest, denied_with: Option<&str>) {
        match (
            self.webhook.validate(&reviews::of_image(&format!("trow.test/{REPO}@{image}"))).await,
            denied_with,
        ) {
            (Some(why), Some(text)) if why.contains(text) => {}
            (None, None) => {}
            (denial, _) => panic!("expected {denied_with:?}, found {denial:?}"),
        }
    }
}

/// Checks the decision for a signature in the formats of cosign 3 and cosign 2.
async fn check(signing: Signing, without: &str, denied_with: Option<&str>) {
    let fixture = KeylessFixture::start(SIGNED, without).await;
    let (new, old) = (fixture.image("new").await, fixture.image("old").await);
    fixture.attach(&fixture.sigstore.cosign3(&signing, &new, SIGNATURE)).await;
    fixture.attach(&fixture.sigstore.cosign2(&signing, &old)).await;
    fixture.expect(&new, denied_with).await;
    fixture.expect(&old, denied_with).await;
}

#[tokio::test]
async fn the_release_workflow_at_a_tag_is_accepted() {
    check(Signing::default(), "", None).await;
    check(Signing::default(), "sourceRepository sourceRepositoryOwnerId", None).await;
}

#[tokio::test]
async fn a_third_partys_workflow_that_our_repository_calls_is_accepted_without_a_subject() {
    check(Signing { subject: THIRD_PARTY.to_owned(), ..Signing::default() }, "subject", None).await;
}

#[tokio::test]
async fn a_third_partys_workflow_that_our_repository_calls_is_rejected_with_a_subject() {
    check(Signing { subject: THIRD_PARTY.to_owned(), ..Signing::default() }, "", NOT_SIGNED).await;
}

#[tokio::test]
async fn a_signature_after_the_certificate_expired_is_rejected() {
    check(Signing { at: sigstore::ISSUED + sigstore::LIFETIME + 1, ..Signing::default() }, "", NOT_SIGNED)
        .await;
}

#[tokio::test]
async fn the_release_workflow_at_a_branch_is_rejected() {
    check(Signing { subject: format!("{WORKFLOW}@refs/heads/main"), ..Signing::default() }, "", NOT_SIGNED)
        .await;
}

#[tokio::test]
async fn an_issuer_with_a_trailing_slash_is_rejected() {
    check(Signing { issuer: format!("{ISSUER}/"), ..Signing::default() }, "", NOT_SIGNED).await;
}

#[tokio::test]
async fn another_owner_id_is_rejected() {
    check(Signing { owner_id: "12345", ..Signing::default() }, "", NOT_SIGNED).await;
}

#[tokio::test]
async fn our_workflow_is_rejected_when_a_third_partys_repository_calls_it() {
    for without in ["sourceRepositoryOwnerId", "sourceRepository sourceRepositoryOwnerId"] {
        check(
            Signing { repository: "https://github.com/other/app", ..Signing::default() },
            without,
            NOT_SIGNED,
        )
        .await;
    }
}

#[tokio::test]
async fn a_statement_about_an_index_does_not_count_for_its_platform_or_the_reverse() {
    let fixture = KeylessFixture::start(SIGNED, "").await;
    for (layer, signs_index) in [("one", true), ("other", false)] {
        let (platform, index) = (fixture.image(layer).await, fixture.index(layer, &[]).await);
        let (signed, unsigned) = if signs_index { (index, platform) } else { (platform, index) };
        let bundle = fixture.sigstore.bundle(&Signing::default(), &statement(&signed, SIGNATURE));
        for (image, denied_with) in [(signed, None), (unsigned, NOT_SIGNED)] {
            fixture.attach(&Attachment::referrer(&image, &bundle)).await;
            fixture.expect(&image, denied_with).await;
        }
    }
}

#[tokio::test]
async fn a_root_that_retires_the_authority_before_the_signing_time_revokes_a_stored_result() {
    let fixture = KeylessFixture::start(SIGNED, "").await;
    let image = fixture.image("app").await;
    fixture.attest(&image, SIGNATURE).await;
    fixture.expect(&image, None).await;
    let signers =
        || verified_signers(&fixture.registry.metadata.local(), &REPO.parse().unwrap(), &image).unwrap();
    let mut applied = fixture.registry.metadata.applied();
    tokio::time::timeout(BOUND, applied.wait_for(|_| signers().is_some())).await.unwrap().map(drop).unwrap();
    assert_eq!(signers().unwrap(), ["release"]);

    let mut root = fixture.sigstore.root();
    root["certificateAuthorities"][0]["validFor"]["end"] = "2023-01-01T00:00:00Z".into();
    fixture.import(&root).await;
    fixture.expect(&image, NOT_SIGNED).await;
    assert_eq!(signers(), None);
}

#[tokio::test]
async fn a_log_or_authority_that_the_root_lacks_is_unknown() {
    let fixture = KeylessFixture::start(SIGNED, "").await;
    let image = fixture.image("app").await;
    fixture.attest(&image, SIGNATURE).await;
    for (field, missing) in
        [("tlogs", "transparency log"), ("certificateAuthorities", "certificate authority")]
    {
        let mut root = fixture.sigstore.root();
        root[field] = Sigstore::default().root()[field].clone();
        fixture.import(&root).await;
        let why = format!(
            "failed to check whether the image is signed: trust root test does not know the signature's {missing}"
        );
        fixture.expect(&image, Some(&why)).await;
    }
}

#[tokio::test]
async fn provenance_by_the_identity_and_an_sbom_by_the_key_are_accepted() {
    let fixture = KeylessFixture::start(ATTESTED, "").await;
    let (complete, without_sbom) = (fixture.image("complete").await, fixture.image("partial").await);
    fixture.attest(&complete, PROVENANCE).await;
    fixture.attest_by_key(&complete, SBOM).await;
    fixture.expect(&complete, None).await;
    fixture.attest(&without_sbom, PROVENANCE).await;
    fixture.expect(&without_sbom, Some("no sbom attestation")).await;
}

#[tokio::test]
async fn provenance_is_not_a_signature_and_a_signature_is_not_provenance() {
    let fixture = KeylessFixture::start(&format!("{SIGNED}, {ATTESTED}"), "").await;
    for (predicate_type, denied_with) in [(PROVENANCE, NOT_SIGNED), (SIGNATURE, NO_PROVENANCE)] {
        let image = fixture.image(&predicate_type.len().to_string()).await;
        fixture.attest(&image, predicate_type).await;
        fixture.expect(&image, denied_with).await;
        // The result that the first review stored must not count for the other requirement.
        let mut applied = fixture.registry.metadata.applied();
        let is_stored = |_: &u64| fixture.registry.metadata.local().verdict(&image).unwrap().is_some();
        tokio::time::timeout(BOUND, applied.wait_for(is_stored)).await.unwrap().map(drop).unwrap();
        fixture.expect(&image, denied_with).await;
    }
}

#[tokio::test]
async fn provenance_by_a_signer_that_is_not_listed_for_it_is_rejected() {
    let fixture = KeylessFixture::start(ATTESTED, "").await;
    let image = fixture.image("app").await;
    fixture.attest_by_key(&image, PROVENANCE).await;
    fixture.expect(&image, NO_PROVENANCE).await;
}

#[tokio::test]
async fn buildkits_unsigned_provenance_is_rejected() {
    let fixture = KeylessFixture::start(ATTESTED, "").await;
    let platform = fixture.image("app").await;
    let provenance = fixture.registry.push_image(REPO, "provenance", &statement(&platform, PROVENANCE)).await;
    fixture.expect(&fixture.index("app", &[&provenance]).await, NO_PROVENANCE).await;
    fixture.expect(&platform, NO_PROVENANCE).await;
}

#[tokio::test]
async fn an_oversized_attestation_is_unknown() {
    let fixture = KeylessFixture::start(ATTESTED, "").await;
    let image = fixture.image("app").await;
    fixture.attach(&Attachment::referrer(&image, &" ".repeat(16 << 20).into())).await;
    fixture.expect(
        &image,
        Some(
            "failed to check the image's provenance attestation: an attestation exceeds the limit of 16 MiB",
        ),
    )
    .await;
}
