//! The guide's policy for public images, with each publisher's identity and layout from a private Sigstore instance.

use anyhow::{Context as _, Result, ensure};
use chaos_tests::report::scenario;
use chaos_tests::scan::Artifact;
use chaos_tests::sigstore::{Attachment, ISSUER, Signing, Sigstore};
use chaos_tests::test_cluster::LIMIT;
use chaos_tests::upstream::{Effect, Hold, Kind, Rule, Upstream};
use trow_raft_types::Digest;

use super::fixture::Registry;

const GUIDE: &str = include_str!("../../../../docs/guides/keyless-signatures.md");
const GOOGLE: &str = "https://accounts.google.com";
const HOSTS: [&str; 4] = ["registry.k8s.io", "gcr.io", "cgr.dev", "ghcr.io"];

fn policy_in(section: &str) -> Result<&'static str> {
    let rest = GUIDE
        .split_once(section)
        .and_then(|(_, rest)| rest.split_once("```yaml\n"))
        .context("no such example")?
        .1;
    Ok(rest.split_once("```").context("the example does not end")?.0)
}

fn signer(issuer: &str, subject: &str, repository: &'static str) -> Signing {
    Signing { issuer: issuer.to_owned(), subject: subject.to_owned(), repository, ..Signing::default() }
}

fn publish(upstream: &Upstream, name: &str, attach: impl Fn(&Digest) -> Vec<Attachment>) -> Result<String> {
    let (image, repo) =
        (Artifact::image(&[("name", name.as_bytes())])?, name.split_once('/').context("no host")?.1);
    image.publish(upstream, repo, "1")?;
    for Attachment { tag, manifest, blobs } in attach(&image.digest) {
        blobs.into_iter().for_each(|blob| upstream.add_bytes(repo, blob.into()));
        upstream.add_manifest(repo, tag.as_deref(), manifest.into());
    }
    Ok(format!("{name}@{}", image.digest))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_guides_examples_admit_their_publishers_and_nobody_else() {
    scenario("publishers", LIMIT, async {
        let (upstream, sigstore) = (Upstream::start().await?, Sigstore::default());
        let upstreams = HOSTS.map(|host| upstream.settings(host)).concat();
        let registry =
            Registry::start(1, &format!("webhook.mutation_registered = true\n{upstreams}")).await?;
        let roots = registry.fixture.cluster.root().join("trusted_root.jsonl");
        std::fs::write(&roots, format!("{}\n{}\n", Sigstore::default().root(), sigstore.root()))?;
        registry.fixture.expect_exit(0, &format!("trust-root import sigstore {}", roots.display())).await?;

        ensure!(!registry.set_policy(policy_in("## Verify public images")?).await?.contains("warning"));
        let workflow =
            "https://github.com/chainguard-images/images/.github/workflows/release.yaml@refs/heads/main";
        for (name, signing) in [
            (
                "registry.k8s.io/kube-proxy",
                signer(GOOGLE, "krel-trust@k8s-releng-prod.iam.gserviceaccount.com", ""),
            ),
            (
                "gcr.io/distroless/static-debian12",
                signer(GOOGLE, "keyless@distroless.iam.gserviceaccount.com", ""),
            ),
            (
                "cgr.dev/chainguard/nginx",
                signer(ISSUER, workflow, "https://github.com/chainguard-images/images"),
            ),
        ] {
            let sbom = |image: &Digest| {
                sigstore.cosign2_attestation(&signing, image, "https://spdx.dev/Document", "dsse")
            };
            let image =
                publish(&upstream, name, |image| vec![sigstore.cosign2(&signing, image), sbom(image)])?;
            registry.expect("shop", &image, None).await?;
            let other = |image: &Digest| vec![sigstore.cosign2(&Signing::default(), image), sbom(image)];
            registry
                .expect("shop", &publish(&upstream, &format!("{name}-x"), other)?, Some("is not signed"))
                .await?;
        }

        ensure!(!registry.set_policy(policy_in("## Trust a reusable workflow")?).await?.contains("warning"));
        let workflow = "https://github.com/slsa-framework/slsa-github-generator/.github/workflows/\
                        generator_container_slsa3.yml@refs/tags/v2.1.0";
        let attested = |name, repository| {
            let (signing, predicate) =
                (signer(ISSUER, workflow, repository), "https://slsa.dev/provenance/v0.2");
            publish(&upstream, name, |image| {
                vec![sigstore.cosign2_attestation(&signing, image, predicate, "intoto")]
            })
        };
        let other = attested("ghcr.io/acme/other", "https://github.com/other/app")?;
        registry.expect("shop", &other, Some("has no provenance attestation")).await?;
        registry
            .fixture
            .expect_output(0, &format!("policy explain {other}"), "sourceRepository differs")
            .await?;
        // The tag's attestation counts without a response from the referrers API.
        upstream.rule(Rule::new(Effect::Unresponsive(Hold::default())).kind(Kind::Referrers));
        registry.expect("shop", &attested("ghcr.io/acme/app", "https://github.com/acme/app")?, None).await?;
        registry.fixture.done()
    })
    .await;
}
