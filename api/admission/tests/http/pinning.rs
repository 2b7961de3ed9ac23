//! The image that was checked is the image that runs.

use std::sync::Arc;

use rcgen::KeyPair;
use serde_json::{Value, json};
use trow_api_admission::{Explainer, NoNamespaces, NoScans, Pinning, Registration};
use trow_api_oci::auth::AuthSettings;
use trow_api_oci::mutating_webhook;
use trow_api_oci::proxy::fake::Repo;
use trow_api_oci::registry::storage::fake::FakeBlobs;
use trow_api_oci::workloads::{self, ImageUse, Users};
use trow_api_policy::image_policy::Policy;
use trow_api_spec::UpstreamName;
use trow_raft_consensus::{Metadata, Settings};
use trow_raft_types::command::SAFE_DEFAULTS_LEVEL;
use trow_raft_types::{Command, Digest, Member, NodeId};

use crate::facts::upstream;
use crate::reviews;
use crate::sigstore::{self, Attachment, SIGNATURE, bundle_by_key, statement};
use crate::support::{self, IMAGE, Registry};
use crate::webhook::{Webhook, first_image, set_policy};

const TAGGED: &str = "trow.test/acme/app:v1";
const MINER: &str = "quay.io/evil/miner:1";
const NEEDS_DIGEST: &str = "needs a digest or an immutable tag";

/// A registry in which [`TAGGED`] is signed.
struct Signed {
    registry: Registry,
    key: KeyPair,
    digest: Digest,
}

impl Signed {
    async fn start() -> Signed {
        Signed::on(Registry::start().await).await
    }

    async fn on(registry: Registry) -> Signed {
        let key = sigstore::new_key();
        let manifest = registry.push_image("acme/app", "v1", "signed").await;
        let digest = Digest::sha256(manifest.as_bytes());
        let signature = Attachment::referrer(&digest, &bundle_by_key(&key, &statement(&digest, SIGNATURE)));
        let signature = signature.with_subject_size(manifest.len() as u64);
        for blob in &signature.blobs {
            registry.push_blob("acme/app", blob.as_bytes()).await;
        }
        let pushed =
            registry.put_manifest("acme/app", &signature.reference(), IMAGE, &signature.manifest).await;
        assert_eq!(pushed.status(), 201);
        Signed { registry, key, digest }
    }

    /// Sets a policy that requires the signature, with further fields for the rule and for the top level.
    async fn require(&self, rule: &str, top: &str) {
        let key = self.key.public_key_pem();
        let policy = format!(
            "version: 1\ndefault: allow\nallow: [{{image: trow.test/acme/**, signedBy: [key], {rule}}}]\nkeys: {{key: {key:?}}}\n{top}"
        );
        set_policy(&self.registry, &policy).await;
    }
}

fn miner() -> UpstreamName {
    UpstreamName::new("quay.io".parse().unwrap(), &"evil/miner".parse().unwrap()).unwrap()
}

fn deployment(image: &str) -> Value {
    let mut review = reviews::of_image(image);
    let pod = review["request"]["object"].take();
    review["request"]["kind"] = json!({ "group": "apps", "version": "v1", "kind": "Deployment" });
    review["request"]["object"] = json!({ "spec": { "template": pod } });
    review
}

/// Returns the warnings for an object that must be admitted.
async fn warnings(webhook: &Webhook, review: &Value) -> String {
    let response = webhook.ask("/validate-image", review).await;
    assert_eq!(response["allowed"], true, "{response}");
    response.get("warnings").map(Value::to_string).unwrap_or_default()
}

#[tokio::test]
async fn a_signature_requirement_pins_new_pods_without_a_mutate_section() {
    let signed = Signed::start().await;
    let webhook = Webhook::registered(&signed.registry, Registration::Confirmed).await;
    signed.require("", "").await;
    for path in ["/pin-image", "/mutate-image"] {
        let (pod, _) = webhook.mutate_at(path, &reviews::of_image(TAGGED)).await;
        assert_eq!(first_image(&pod), format!("{TAGGED}@{}", signed.digest));
        assert_eq!(warnings(&webhook, &reviews::of_pod(&pod)).await, "");
        assert_eq!(webhook.mutate_at(path, &deployment(TAGGED)).await.1, 0);
    }

    let mut relabelled = reviews::of_image(TAGGED);
    relabelled["request"]["operation"] = "UPDATE".into();
    relabelled["request"]["oldObject"] = relabelled["request"]["object"].clone();
    assert_eq!(webhook.mutate_at("/pin-image", &relabelled).await.1, 0, "a running Pod stays as it is");
    assert_eq!(warnings(&webhook, &relabelled).await, "");

    signed.registry.push_image("acme/app", "v1", "unsigned").await;
    let (pod, _) = webhook.mutate_at("/pin-image", &reviews::of_image(TAGGED)).await;
    assert!(webhook.validate(&reviews::of_pod(&pod)).await.unwrap().contains("not signed"));
}

#[tokio::test]
async fn nothing_is_pinned_unless_an_enforced_check_needs_it() {
    let signed = Signed::start().await;
    let webhook = Webhook::registered(&signed.registry, Registration::Confirmed).await;
    upstream(&signed.registry, "docker.io", "nginx");
    for (rule, top, image) in [
        ("", "mode: warn", TAGGED),
        ("", "namespaces: [{match: ['*'], mode: audit}]", TAGGED),
        ("mutate: false", "", TAGGED),
        ("requireDigest: true", "", TAGGED),
        ("", "mutate: {tagToDigest: true, mirror: trow.test}", "nginx:1"),
    ] {
        signed.require(rule, top).await;
        assert_eq!(webhook.mutate_at("/pin-image", &reviews::of_image(image)).await.1, 0, "{rule} {top}");
    }
    signed.require("", "mode: warn").await;
    assert_eq!(warnings(&webhook, &reviews::of_image(TAGGED)).await, "", "it would be pinned");
}

#[tokio::test]
async fn an_unpinned_pod_that_must_be_signed_is_denied_once_mutation_is_known_to_be_registered() {
    let signed = Signed::start().await;
    let (registry, pod) = (&signed.registry, reviews::of_image(TAGGED));
    signed.require("", "").await;
    let (manual, managed) =
        (Webhook::registered(registry, Registration::Manual).await, Webhook::start(registry).await);
    for webhook in [&manual, &managed] {
        assert!(warnings(webhook, &pod).await.contains(NEEDS_DIGEST));
    }
    mutating_webhook::record(&registry.metadata, true).await.unwrap();
    let confirmed = Webhook::registered(registry, Registration::Confirmed).await;
    for webhook in [&managed, &confirmed] {
        assert!(webhook.validate(&pod).await.unwrap().contains(NEEDS_DIGEST));
        assert_eq!(warnings(webhook, &deployment(TAGGED)).await, "");
    }

    signed.require("mutate: false", "").await;
    assert!(managed.validate(&pod).await.unwrap().contains("`mutate: false`"));
    assert!(
        warnings(&managed, &deployment(TAGGED)).await.contains(NEEDS_DIGEST),
        "a template is only warned about"
    );
    let access = "version: 1\nimmutable: [{repos: [acme/**], tags: ['v*']}]";
    registry
        .metadata
        .propose("test", Command::SetAccess { base: None, document: access.into() })
        .await
        .unwrap();
    assert_eq!(warnings(&managed, &pod).await, "");
}

#[tokio::test]
async fn until_the_upgrade_is_finished_the_new_denials_only_warn_and_the_workloads_are_listed() {
    let (dir, id) = (tempfile::tempdir().unwrap(), NodeId(1));
    let metadata = Metadata::open(Settings::single_node(id, dir.path())).await.unwrap();
    metadata.initialize([id].into()).await.unwrap();
    metadata.bootstrap(1, vec![Member { max_level: SAFE_DEFAULTS_LEVEL - 1, ..support::member(id) }]).await;
    let blobs = Arc::new(FakeBlobs::new(metadata.clone(), vec![support::evidence(id)]));
    let signed =
        Signed::on(Registry::over(metadata.clone(), blobs, Default::default(), vec![dir]).await).await;
    let registry = &signed.registry;
    registry.upstreams.put(miner(), Repo { is_denylisted: true, ..Repo::default() });
    signed.require("", "namespaces: [{match: [mesh], mutate: false}, {match: [test], mode: warn}]").await;
    let webhook = Webhook::registered(registry, Registration::Confirmed).await;
    assert!(warnings(&webhook, &reviews::of_image(TAGGED)).await.contains(NEEDS_DIGEST));
    assert!(warnings(&webhook, &reviews::of_image(MINER)).await.contains("would be denied by upstream.deny"));

    // The previous version admits a copy without the signature, because it stores its results by digest alone.
    let (copy, revision) = ("trow.test/acme/copy:v1", metadata.local().policy_revision().unwrap().unwrap());
    registry.push_image("acme/copy", "v1", "signed").await;
    let mut sbom = support::image("signed");
    sbom["artifactType"] = "application/spdx+json".into();
    sbom["subject"] = support::descriptor(&support::image("signed").to_string(), IMAGE);
    assert_eq!(registry.put_manifest("acme/copy", "sbom", IMAGE, &sbom.to_string()).await.status(), 201);
    let verdict = Command::PutVerdict { digest: signed.digest, revision, signed_by: vec!["key".to_owned()] };
    metadata.propose("test", verdict).await.unwrap();
    assert_eq!(webhook.validate(&reviews::of_image(copy)).await, None);

    let pinned = format!("{TAGGED}@{}", signed.digest);
    let uses = [
        ("shop", TAGGED),
        ("mesh", TAGGED),
        ("test", TAGGED),
        ("bank", &pinned),
        ("lab", MINER),
        ("prod", copy),
    ];
    let listing = uses.map(|(namespace, image)| {
        let users = Users { running: [format!("Job {namespace}/a")].into(), ..Users::default() };
        (ImageUse { namespace: namespace.to_owned(), reported: None, image: image.to_owned() }, users)
    });
    workloads::update(&metadata, Some(listing.into())).await.unwrap();
    let pinning = Pinning {
        rules: AuthSettings::default().rules(metadata.clone()),
        registration: Registration::Managed,
    };
    let explainer = Explainer::new(
        metadata.clone(),
        registry.blobs.clone(),
        registry.upstreams.clone(),
        Default::default(),
        (Arc::new(NoNamespaces), Arc::new(NoScans), pinning),
        &["trow.test".to_owned()],
        &Default::default(),
    );
    let policy =
        Policy::parse(str::from_utf8(&metadata.local().policy().unwrap().unwrap().document).unwrap())
            .unwrap();
    let listed = || {
        let warnings = explainer.rollout_warnings(&policy).unwrap();
        let names =
            |text: &str| Vec::from_iter(text.split(' ').filter(|word| word.ends_with("/a"))).join(" ");
        Vec::from_iter(warnings.iter().map(|it| format!("{} {}", it.kind, names(&it.text))))
    };
    assert_eq!(
        listed(),
        ["images_unpinned shop/a", "pods_denied mesh/a", "pods_denied lab/a", "pods_denied prod/a"]
    );
    mutating_webhook::record(&metadata, true).await.unwrap();
    assert_eq!(listed(), ["pods_denied mesh/a", "pods_denied lab/a", "pods_denied prod/a"]);
}

#[tokio::test]
async fn the_other_checks_pin_too_and_only_warn_about_an_unpinned_pod() {
    let registry = Registry::start().await;
    let webhook = Webhook::registered(&registry, Registration::Confirmed).await;
    let digest = upstream(&registry, "docker.io", "nginx");
    let pod = reviews::of_image("nginx:1");
    for check in ["minimumReleaseAge: 3d", "vulnerabilities: {severity: critical, unscanned: warn}"] {
        set_policy(&registry, &format!("version: 1\ndefault: allow\n{check}")).await;
        let (pinned, _) = webhook.mutate_at("/pin-image", &pod).await;
        assert_eq!(first_image(&pinned), format!("docker.io/library/nginx:1@{digest}"), "{check}");
    }
    assert!(warnings(&webhook, &pod).await.contains("a node may pull another image under this tag"));
}

#[tokio::test]
async fn a_pin_comes_with_a_warning_if_the_upstream_has_not_confirmed_the_tag() {
    let registry = Registry::start().await;
    let webhook = Webhook::start(&registry).await;
    set_policy(&registry, "version: 1\ndefault: allow\nvulnerabilities: {severity: critical}").await;
    let digest = Digest::sha256(b"{}");
    for stale in [None, Some("upstream quay.io: 502".to_owned())] {
        let manifests = [(digest, (IMAGE.to_owned(), "{}".into()))].into();
        let tags = [("1".parse().unwrap(), digest)].into();
        registry.upstreams.put(miner(), Repo { manifests, tags, stale: stale.clone(), ..Repo::default() });
        let (pod, _) = webhook.mutate_at("/pin-image", &reviews::of_image(MINER)).await;
        assert_eq!(first_image(&pod), format!("{MINER}@{digest}"));
        let response = webhook.ask("/pin-image", &reviews::of_image(MINER)).await;
        assert_eq!(response["warnings"].to_string().contains("did not confirm"), stale.is_some());
    }
}

#[tokio::test]
async fn an_image_on_the_upstream_denylist_follows_the_mode_of_the_policy() {
    let registry = Registry::start().await;
    let webhook = Webhook::start(&registry).await;
    registry.upstreams.put(miner(), Repo { is_denylisted: true, ..Repo::default() });
    let miner = reviews::of_image(MINER);
    assert_eq!(warnings(&webhook, &miner).await, "", "no policy is set");

    set_policy(&registry, "version: 1\ndefault: allow").await;
    for image in [MINER, "quay.io:443/evil/miner", "trow.test/f/quay.io/evil/miner:1"] {
        let why = webhook.validate(&reviews::of_image(image)).await.unwrap();
        assert!(why.contains("denied by upstream.deny"), "{why}");
    }
    assert_eq!(warnings(&webhook, &reviews::of_image("quay.io/good/app:1")).await, "");
    set_policy(&registry, "version: 1\ndefault: allow\nmode: warn").await;
    assert!(warnings(&webhook, &miner).await.contains("would be denied by upstream.deny"));
}
