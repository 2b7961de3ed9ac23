//! skopeo, oras and crane read our layouts, and we read theirs.

use anyhow::{Result, ensure};
use chaos_tests::content::Content;
use chaos_tests::layout::{Layout, blobs};
use chaos_tests::require;
use chaos_tests::tool::Tool;

use super::sites::{AirGapSite, with_two_sites};

const SKOPEO_COPY: &str = "skopeo --insecure-policy copy --all --preserve-digests";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn layouts_are_exchanged_with_skopeo_oras_and_crane() {
    if require::tools(&["skopeo", "oras", "crane"]) {
        with_two_sites("air gap, other programs", exchange).await;
    }
}

async fn exchange(outside: &AirGapSite, inside: &AirGapSite) -> Result<()> {
    // Each program runs in a directory of its own, beside the layouts.
    let run = async |line: String| {
        let words: Vec<&str> = line.split(' ').collect();
        Tool::new(words[0], &outside.dir)?.run(&words[1..]).await
    };
    let (source, there) = (format!("{}/team/app:v1", outside.address), &inside.address);
    let seed = Layout::create(&outside.dir.join("seed"))?;
    let image = |architecture| seed.image(architecture, &[seed.layer(Content::random(1000))?]);
    seed.tag("v1", &seed.index(&[image("amd64")?, image("arm64")?])?)?;
    outside.trow("import seed --into team/app").await?;
    outside.trow("export team/app --to plain").await?;
    ensure!(blobs(&outside.dir.join("plain"))? == blobs(&seed.dir)?);
    run(format!("oras attach --plain-http --artifact-type application/vnd.example.sbom -a by=test {source}"))
        .await?;
    outside.trow("export team/app --to attached").await?;

    run(format!("{SKOPEO_COPY} --src-tls-verify=false docker://{source} oci:../by-skopeo:v1")).await?;
    inside.expect_failure("import by-skopeo", 2, "--into").await?;
    inside.trow("import by-skopeo --into from-skopeo").await?;
    run(format!("oras cp -r --from-plain-http {source} --to-oci-layout ../by-oras:v1")).await?;
    inside.trow("import by-oras --into from-oras").await?;
    run(format!("crane pull --format oci {source} ../by-crane")).await?;
    inside.trow("import by-crane --into from-crane --tag v1").await?;
    run(format!("crane pull --format oci --annotate-ref {source} ../named-by-crane")).await?;
    inside.trow("import named-by-crane").await?;

    run(format!(
        "{SKOPEO_COPY} --dest-tls-verify=false oci:../attached:team/app:v1 docker://{there}/to-skopeo:v1"
    ))
    .await?;
    run(format!(
        "oras cp -r --from-oci-layout-path ../attached team/app:v1 --to-plain-http {there}/to-oras:v1"
    ))
    .await?;
    run(format!("crane push ../plain {there}/to-crane:v1")).await?;
    run(format!("crane push --index ../attached {there}/all-to-crane:v1")).await?;

    for repo in ["from-skopeo", "from-oras", "from-crane", "team/app", "to-skopeo", "to-oras", "to-crane"] {
        inside.trow(&format!("export {repo}:v1 --to back/{repo}")).await?;
        // Only oras carries referrers.
        let expected = outside.dir.join(if repo.ends_with("oras") { "attached" } else { "plain" });
        ensure!(blobs(&inside.dir.join("back").join(repo))? == blobs(&expected)?, "{repo} has other content");
    }
    Ok(())
}
