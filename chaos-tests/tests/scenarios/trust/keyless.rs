//! Keyless signatures and attestations of upstream images, `trow trust-root`, and agreement with the real cosign.

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use chaos_tests::report::scenario;
use chaos_tests::scan::Artifact;
use chaos_tests::sigstore::{self, Attachment, ISSUER, PROVENANCE, SIGNATURE, Signing, Sigstore, WORKFLOW};
use chaos_tests::test_cluster::{LIMIT, WAIT_LIMIT};
use chaos_tests::tool::Tool;
use chaos_tests::upstream::{Effect, Hold, Rule, Upstream};
use chaos_tests::wait::until;
use chaos_tests::{require, timing};
use trow_raft_types::Digest;

use super::fixture::Registry;

const REPO: &str = "ghcr.io/acme/app";
const NOT_SIGNED: Option<&str> = Some("is not signed by release");

fn policy(comment: &str, rest: &str) -> String {
    format!(
        "# {comment}\nversion: 1\nallow: [{{image: '**', signedBy: [release]{rest}}}]\n\
         identities: {{release: {{issuer: {ISSUER}, subject: '{WORKFLOW}@refs/tags/*', trustRoot: test}}}}\n"
    )
}

async fn import_root(registry: &Registry, sigstore: &Sigstore) -> Result<String> {
    let file = registry.fixture.cluster.root().join("trusted_root.json");
    std::fs::write(&file, sigstore.root().to_string())?;
    registry.fixture.expect_exit(0, &format!("trust-root import test {}", file.display())).await?;
    Ok(file.display().to_string())
}

/// Pushes a new image with an attachment to the registry's own repository, and returns its name.
async fn push(registry: &Registry, attach: impl Fn(&Digest) -> Attachment) -> Result<String> {
    let (image, node) = (Artifact::image(&[])?, &registry.fixture.nodes[0]);
    image.push(node, "own", &image.digest.to_string()).await?;
    let attachment = attach(&image.digest).with_subject_size(image.size());
    for blob in attachment.blobs.clone() {
        let path = format!("/v2/own/blobs/uploads/?digest={}", Digest::sha256(blob.as_bytes()));
        ensure!(node.send("push", node.request(reqwest::Method::POST, &path).body(blob)).await?.ok());
    }
    ensure!(
        node.put_manifest("own", &attachment.reference(), sigstore::MANIFEST, attachment.manifest.into())
            .await?
            .ok()
    );
    Ok(format!("{}/own@{}", registry.fixture.cluster.nodes[0].client, image.digest))
}

fn publish(ghcr: &Upstream, tag: &str, attach: impl Fn(&Digest) -> Vec<Attachment>) -> Result<String> {
    let image = Artifact::image(&[])?;
    image.publish(ghcr, "acme/app", tag)?;
    for attachment in attach(&image.digest) {
        let Attachment { tag, manifest, blobs } = attachment.with_subject_size(image.size());
        blobs.into_iter().for_each(|blob| ghcr.add_bytes("acme/app", blob.into()));
        ghcr.add_manifest("acme/app", tag.as_deref(), manifest.into());
    }
    Ok(format!("{REPO}:{tag}@{}", image.digest))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_images_from_the_workflow_run_also_during_an_outage_and_in_an_air_gap() {
    scenario("keyless", LIMIT, async {
        let (ghcr, sigstore, signing) = (Upstream::start().await?, Sigstore::default(), Signing::default());
        let registry = Registry::start(3, &ghcr.settings("ghcr.io")).await?;
        let fixture = &registry.fixture;
        let branch = Signing { subject: format!("{WORKFLOW}@refs/heads/main"), ..Signing::default() };
        let new = publish(&ghcr, "new", |image| {
            [SIGNATURE, PROVENANCE].map(|it| sigstore.cosign3(&signing, image, it)).into()
        })?;
        let old = publish(&ghcr, "old", |image| vec![sigstore.cosign2(&signing, image)])?;
        let other = publish(&ghcr, "other", |image| vec![sigstore.cosign3(&branch, image, SIGNATURE)])?;

        ensure!(registry.set_policy(&policy("first", "")).await?.contains("trust root test does not exist"));
        registry.expect("shop", &new, Some("trust root test does not exist")).await?;
        import_root(&registry, &sigstore).await?;
        fixture.expect_output(0, "audit --type trust-root.changed", "imported").await?;
        for (image, denied_with) in [(&new, None), (&old, None), (&other, NOT_SIGNED)] {
            registry.expect("shop", image, denied_with).await?;
        }
        let signer =
            format!("valid, but matches no identity: issuer=\"{ISSUER}\" subject=\"{}\"", branch.subject);
        fixture.expect_output(0, &format!("policy explain {other}"), &signer).await?;
        fixture
            .expect_output(
                0,
                &format!("policy explain {new}"),
                &format!("valid, by release: type=\"{PROVENANCE}\""),
            )
            .await?;
        registry.until_metric("trow_signature_verifications_total{result=\"signed\"}").await?;

        let (layout, root) =
            (fixture.cluster.root().join("layout"), fixture.cluster.root().join("exported.json"));
        fixture
            .expect_exit(
                0,
                &format!("export f/{REPO}:new f/{REPO}:old f/{REPO}:other --to {}", layout.display()),
            )
            .await?;
        fixture.expect_exit(0, &format!("trust-root export test {}", root.display())).await?;

        ghcr.rule(Rule::new(Effect::Unresponsive(Hold::default())));
        registry.set_policy(&policy("clears the results", "")).await?;
        let gap = async {
            let gap = Registry::start(1, &ghcr.settings("ghcr.io")).await?;
            gap.fixture.expect_exit(0, &format!("import {} --upstream", layout.display())).await?;
            gap.fixture.expect_exit(0, &format!("trust-root import test {}", root.display())).await?;
            gap.set_policy(&policy("gap", "")).await?;
            during_outage(&gap, [&new, &old], &other).await?;
            gap.fixture.done()
        };
        tokio::try_join!(during_outage(&registry, [&new, &old], &other), gap)?;

        registry.set_policy(&policy("", ", attestations: [{type: provenance, signedBy: [release]}]")).await?;
        registry.expect("shop", &new, None).await?;
        registry.until_metric("trow_trust_root_age_seconds{root=\"test\"}").await?;
        fixture.expect_output(0, "trust-root delete test", "the image policy uses test").await?;
        fixture.expect_output(0, "cluster status", "trust root test, which does not exist").await?;
        fixture.expect_output(1, "trust-root delete sigstore", "is built in").await?;
        registry.fixture.done()
    })
    .await;
}

async fn during_outage(registry: &Registry, signed: [&str; 2], unsigned: &str) -> Result<()> {
    for image in signed {
        registry.expect("shop", image, None).await?;
    }
    let denial = registry.denial(0, "shop", unsigned).await?;
    ensure!(denial.as_ref().is_some_and(|why| why.contains("failed to check")), "{denial:?}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cosign_accepts_the_generated_signatures_and_trow_accepts_cosigns_attestation() {
    if !require::tools(&["cosign"]) {
        return;
    }
    scenario("keyless-cosign", LIMIT, async {
        let (registry, sigstore, signing) =
            (Registry::start(1, "").await?, Sigstore::default(), Signing::default());
        let (root, dir) = (import_root(&registry, &sigstore).await?, tempfile::tempdir()?);
        // cosign must not look for Sigstore's own TUF repository.
        let nowhere = Upstream::start().await?;
        let cosign = Tool::new("cosign", dir.path())?
            .env("COSIGN_PASSWORD", "")
            .env("TUF_MIRROR", &format!("http://{}", nowhere.address));
        let new = push(&registry, |image| sigstore.cosign3(&signing, image, SIGNATURE)).await?;
        let old = push(&registry, |image| sigstore.cosign2(&signing, image)).await?;
        for (image, format) in [(&new, "--new-bundle-format=true"), (&old, "--new-bundle-format=false")] {
            let trust = [
                "--trusted-root",
                &root,
                "--certificate-identity",
                &signing.subject,
                "--certificate-oidc-issuer",
                ISSUER,
            ];
            cosign
                .run(
                    &[
                        &["verify", "--allow-http-registry", "--insecure-ignore-sct", format, image],
                        &trust[..],
                    ]
                    .concat(),
                )
                .await?;
        }

        cosign.run(&["generate-key-pair"]).await?;
        std::fs::write(cosign.home().join("sbom.json"), r#"{"bomFormat":"CycloneDX","specVersion":"1.6"}"#)?;
        let offline = ["--yes", "--allow-http-registry", "--use-signing-config=false", "--tlog-upload=false"];
        cosign
            .run(
                &[
                    &[
                        "attest",
                        "--key",
                        "cosign.key",
                        "--type",
                        "cyclonedx",
                        "--predicate",
                        "sbom.json",
                        &new,
                    ],
                    &offline[..],
                ]
                .concat(),
            )
            .await?;
        let key = std::fs::read_to_string(cosign.home().join("cosign.pub"))?;
        let requires_sbom = policy("", ", attestations: [{type: sbom, signedBy: [key]}]");
        registry.set_policy(&format!("{requires_sbom}keys: {{key: {key:?}}}")).await?;
        registry.expect("shop", &new, None).await?;
        registry.expect("shop", &old, Some("no sbom attestation")).await?;
        registry.fixture.done()
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_review_of_a_verified_image_is_fast_on_every_node() {
    scenario("keyless-latency", LIMIT, async {
        let (registry, sigstore) = (Registry::start(3, "").await?, Sigstore::default());
        import_root(&registry, &sigstore).await?;
        registry.set_policy(&policy("", "")).await?;
        let mut images = Vec::new();
        for _ in 0..require::size(10, 1000) {
            let image =
                push(&registry, |image| sigstore.cosign3(&Signing::default(), image, SIGNATURE)).await?;
            ensure!(registry.denial(0, "shop", &image).await?.is_none());
            images.push(image);
        }
        let last = format!("inspect {}", images[images.len() - 1].split_once('/').unwrap_or_default().1);
        until("the result is stored", WAIT_LIMIT, async || {
            Ok(registry.fixture.expect_output(0, &last, "release").await.is_ok())
        })
        .await?;
        let mut times = Vec::new();
        for (at, image) in images.iter().enumerate() {
            let began = Instant::now();
            ensure!(registry.denial(at % 3, "shop", image).await?.is_none());
            times.push(began.elapsed());
        }
        times.sort();
        timing::within("the p99 of a review", times[times.len() * 99 / 100 - 1], Duration::from_millis(10))?;
        registry.fixture.done()
    })
    .await;
}
