//! cosign's signatures survive an import, on both sides of the gap.

use anyhow::{Result, ensure};
use chaos_tests::content::Content;
use chaos_tests::layout::Layout;
use chaos_tests::require;
use serde_json::json;

use super::sites::{AirGapSite, with_two_sites};

const BY_TAG: &str = "--new-bundle-format=false";
const BY_REFERRER: &str = "--new-bundle-format=true";

/// Pushes an image as `app:v1`, and creates the `keys`.
async fn seed(site: &AirGapSite, keys: &str) -> Result<()> {
    let seed = Layout::create(&site.dir.join("seed"))?;
    seed.tag("v1", &seed.image("amd64", &[seed.layer(Content::random(1000))?])?)?;
    site.trow("import seed --into app").await?;
    let generate = "COSIGN_PASSWORD= cosign generate-key-pair --output-key-prefix $key";
    site.shell(&format!("for key in {keys}; do {generate}; done")).await.map(drop)
}

async fn sign(site: &AirGapSite, key: &str, form: &str) -> Result<()> {
    let flags = format!("--yes --use-signing-config=false --tlog-upload=false --allow-http-registry {form}");
    site.shell(&format!("COSIGN_PASSWORD= cosign sign {flags} --key {key}.key {}/app:v1", site.address))
        .await
        .map(drop)
}

async fn verify(site: &AirGapSite, repo: &str, keys: &str, form: &str) -> Result<()> {
    let flags = format!("--insecure-ignore-tlog=true --allow-http-registry {form}");
    let verify = format!("cosign verify {flags} --key $key.pub {}/{repo}:v1", site.address);
    site.shell(&format!("for key in {keys}; do {verify}; done")).await.map(drop)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn signatures_from_both_sides_are_kept_even_under_immutable_tags() {
    if !require::tools(&["cosign"]) {
        return;
    }
    with_two_sites("air gap, signatures", async |outside, inside| {
        let carry = async || {
            outside.trow("export app --to stick").await?;
            inside.trow("import stick").await
        };
        seed(outside, "vendor approved second third last").await?;
        sign(outside, "vendor", BY_TAG).await?;
        carry().await?;
        sign(inside, "approved", BY_TAG).await?;
        carry().await?;
        verify(inside, "app", "vendor approved", BY_TAG).await?;

        sign(outside, "second", BY_TAG).await?;
        carry().await?;
        inside.make_immutable("*").await?;
        sign(outside, "third", BY_TAG).await?;
        carry().await?;
        let repeated = carry().await?;
        ensure!(repeated["tags_set"] == json!([]) && repeated["copied"]["blobs"] == 0, "{repeated}");
        // cosign can add to the merged manifest.
        sign(inside, "last", BY_TAG).await?;
        verify(inside, "app", "vendor approved second third last", BY_TAG).await
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn both_forms_of_signature_in_a_layout_of_cosign_save_verify_under_an_upstream_name() {
    if !require::tools(&["cosign"]) {
        return;
    }
    with_two_sites("air gap, cosign save", async |outside, inside| {
        seed(outside, "old new unused").await?;
        sign(outside, "old", BY_TAG).await?;
        sign(outside, "new", BY_REFERRER).await?;
        outside.shell(&format!("cosign save --dir saved {}/app:v1", outside.address)).await?;
        for repo in ["team/app", "f/quay.io/team/app"] {
            inside.trow(&format!("import saved --into {repo} --tag v1")).await?;
            verify(inside, repo, "old", BY_TAG).await?;
            verify(inside, repo, "new", BY_REFERRER).await?;
        }

        // Admission control checks an imported image even if pulling it requires a login.
        inside.trow("import saved --into f/quay.io/team/app --tag v1 --private").await?;
        for key in ["old", "new", "unused"] {
            let policy = json!({
                "version": 1,
                "allow": [{ "image": "quay.io/**", "signedBy": [key], "require": ["exists", "replicated"] }],
                "keys": { key: std::fs::read_to_string(inside.dir.join(format!("{key}.pub")))? },
            });
            std::fs::write(inside.dir.join("policy.json"), policy.to_string())?;
            inside.shell("trow policy set policy.json").await?;
            let tested = inside.shell("trow policy test quay.io/team/app:v1").await;
            ensure!(tested.is_ok() == (key != "unused"), "{key}: {tested:?}");
        }
        Ok(())
    })
    .await;
}
