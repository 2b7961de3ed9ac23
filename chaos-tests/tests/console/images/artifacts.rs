//! Artifact types in lists, and the pages of charts, models and SBOMs.

use anyhow::{Result, ensure};
use chaos_tests::browser::Browser;
use chaos_tests::image::MANIFEST;
use chaos_tests::report::scenario;
use serde_json::{Value, json};

use super::shop::{self, Pusher};
use crate::fixture::{ConsoleFixture, PASSWORD, SCENARIO_LIMIT, STEP};
use crate::policy::shows;

const README: &str = "# Checkout\n\nDeploys the **checkout** service. See [the manual](https://docs.test/checkout).\n\n\
    ![build status](https://badges.test/ci.svg)\n\n<script>document.title = 'hacked'</script>\n\n## Parameters\n\n\
    | Name | Description | Default |\n|---|---|---|\n| `replicaCount` | Number of Pods | `2` |\n\n\
    ```\nhelm install checkout oci://trow.example.com/shop/charts/checkout\n```\n";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn lists_and_pages_describe_signed_images_charts_models_and_sboms() {
    scenario("console-artifacts", SCENARIO_LIMIT, artifacts()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn selected_tags_are_deleted_unless_they_have_moved() {
    scenario("console-delete-tags", SCENARIO_LIMIT, delete_tags()).await;
}

async fn push_chart(fixture: &ConsoleFixture) -> Result<()> {
    let mut archive = tar::Builder::new(flate2::write::GzEncoder::new(Vec::new(), Default::default()));
    for (path, text) in
        [("checkout/values.yaml", "replicaCount: 2\n# </pre><img src=x>\n"), ("checkout/README.md", README)]
    {
        let mut header = tar::Header::new_gnu();
        header.set_size(text.len() as u64);
        archive.append_data(&mut header, path, text.as_bytes())?;
    }
    let charts = Pusher::admin(fixture, "shop/charts/checkout")?;
    let config = json!({ "name": "checkout", "version": "1.4.0", "appVersion": "2.14.1", "description": "Deploys the checkout service" });
    let config = charts.blob("application/vnd.cncf.helm.config.v1+json", config.to_string()).await?;
    let layer = charts
        .blob("application/vnd.cncf.helm.chart.content.v1.tar+gzip", archive.into_inner()?.finish()?)
        .await?;
    charts.manifest(manifest(config, vec![layer]), &["1.4.0"]).await.map(drop)
}

async fn push_model(fixture: &ConsoleFixture) -> Result<()> {
    let models = Pusher::admin(fixture, "shop/models/fraud")?;
    let config = json!({
        "descriptor": { "name": "fraud", "description": "Scores payments for fraud" },
        "config": { "format": "safetensors", "architecture": "transformer", "paramSize": "110m", "precision": "bf16" },
    });
    let mut layers = Vec::new();
    for (kind, path, size) in
        [("weight", "weights/model.safetensors", 3_000_000), ("weight.config", "config.json", 900)]
    {
        let mut layer =
            models.blob(&format!("application/vnd.cncf.model.{kind}.v1.raw"), vec![7; size]).await?;
        layer["annotations"] = json!({ "org.cncf.model.filepath": path });
        layers.push(layer);
    }
    let mut model =
        manifest(models.blob("application/vnd.cncf.model.config.v1+json", config.to_string()).await?, layers);
    model["artifactType"] = "application/vnd.cncf.model.manifest.v1+json".into();
    models.manifest(model, &["v3"]).await.map(drop)
}

async fn push_signed_image(fixture: &ConsoleFixture) -> Result<()> {
    let api = Pusher::admin(fixture, "shop/api")?;
    api.image("amd64", "COPY old /", &["2.13.0"]).await?;
    let labels = json!({ "org.opencontainers.image.description": "Takes orders and <b>payments</b>" });
    let config = json!({ "os": "linux", "architecture": "amd64", "config": { "Labels": labels } });
    let config = api.blob("application/vnd.oci.image.config.v1+json", config.to_string()).await?;
    let layer = api.blob("application/vnd.oci.image.layer.v1.tar", vec![1; 2_000_000]).await?;
    let image = api.manifest(manifest(config, vec![layer]), &["2.14.1", "latest"]).await?;
    api.artifact(&image, "application/vnd.cncf.notary.signature", "signature", "anything").await?;
    let package =
        |name, version, license| json!({ "name": name, "versionInfo": version, "licenseDeclared": license });
    let packages = [
        package("zlib", "1.3.1-r2", "Zlib"),
        package("log4j-core", "2.14.1", "Apache-2.0"),
        package("<img src=x>", "1", ""),
    ];
    let sbom = json!({ "spdxVersion": "SPDX-2.3", "packages": packages }).to_string();
    api.artifact(&image, "application/spdx+json", "sbom.spdx.json", &sbom).await.map(drop)
}

fn manifest(config: Value, layers: Vec<Value>) -> Value {
    json!({ "schemaVersion": 2, "mediaType": MANIFEST, "config": config, "layers": layers })
}

async fn artifacts() -> Result<()> {
    let Some(browser) = Browser::start().await? else { return Ok(()) };
    let fixture = ConsoleFixture::start(1, "").await?;
    tokio::try_join!(push_chart(&fixture), push_model(&fixture), push_signed_image(&fixture))?;
    let open = async |path: &str| browser.open(&format!("{}images/{path}", fixture.url(0))).await;
    browser.log_in(&fixture.url(0), "alice", PASSWORD).await?;

    open("").await?;
    shows(
        &browser,
        "table",
        &["Helm chart: Deploys the checkout", "Model: Scores payments", "and <b>payments</b>"],
    )
    .await?;
    browser.check_page("artifacts-repositories").await?;
    for (text, found) in [("ORDERS", "shop/api"), ("helm", "shop/charts/checkout")] {
        open(&format!("?q={text}")).await?;
        ensure!(browser.texts("tbody a.name").await? == [found], "{text}");
    }
    browser.check_page("artifacts-search").await?;

    open("shop/api").await?;
    ensure!(browser.texts("tbody tr:first-child .badge").await? == ["unverified signature", "SBOM"]);
    ensure!(browser.count(".badge").await? == 2, "the other image has a mark");
    browser.check_page("artifacts-tags").await?;
    browser.press("latest").await?;
    browser.check_page("artifacts-image").await?;
    browser.press("SBOM").await?;
    ensure!(browser.texts("#packages ~ table tbody th").await?[..3] == ["<img src=x>", "log4j-core", "zlib"]);
    browser.check_page("artifacts-sbom").await?;
    browser.fill("[name=package]", "LOG4J").await?;
    browser.press("Filter").await?;
    shows(&browser, "#packages", &["3 according to this SPDX document, 1 matching"]).await?;

    open("shop/charts/checkout:1.4.0").await?;
    browser.click("#values summary").await?;
    shows(
        &browser,
        "main",
        &["App version\n2.14.1", "checkout-1.4.0.tgz", "replicaCount: 2", "Number of Pods", "<script>"],
    )
    .await?;
    ensure!(browser.count("main img, main script").await? == 0);
    ensure!(browser.attributes("#readme a", "href").await? == ["https://docs.test/checkout"]);
    browser.check_page("artifacts-chart").await?;

    open("shop/models/fraud:v3").await?;
    browser.press("More ways to pull").await?;
    shows(
        &browser,
        "main",
        &["Format\nsafetensors", "Size\n2.9 MiB", "weights/model.safetensors", "--output model.safetensors"],
    )
    .await?;
    browser.check_page("artifacts-model").await?;
    fixture.cluster.done();
    Ok(())
}

async fn delete_tags() -> Result<()> {
    let Some(browser) = Browser::start().await? else { return Ok(()) };
    let fixture = ConsoleFixture::start(1, "").await?;
    let home = Pusher { client: shop::user(&fixture, 0, "bob"), repo: "home/bob/app" };
    home.image("amd64", "one", &["a", "kept"]).await?;
    home.image("amd64", "two", &["b", "moved"]).await?;
    browser.log_in(&fixture.url(0), "bob", PASSWORD).await?;
    browser.open(&format!("{}images/home/bob/app", fixture.url(0))).await?;
    for tag in ["a", "b", "moved"] {
        browser.click(&format!("[aria-label='Select {tag}']")).await?;
    }
    browser.press("Delete selected tags…").await?;
    browser.check_page("delete-tags").await?;
    home.image("amd64", "three", &["moved"]).await?;
    browser.press("Delete 3 tags").await?;
    shows(&browser, "main", &["Deleted 2 of the 3", "moved: it was changed"]).await?;
    browser.press("View repository").await?;
    ensure!(browser.texts(".tags a").await? == ["moved", "kept"]);
    shows(&browser, "main", &["Recently deleted (2)"]).await?;
    browser.check_page("delete-tags-done").await?;

    fixture.trow(&["delete", "home/bob/app"]).await?;
    browser.log_in(&fixture.url(0), "alice", PASSWORD).await?;
    browser.open(&format!("{}audit/?who=admin", fixture.url(0))).await?;
    browser.wait_for("#entries tbody tr", "3 tags and manifests of home/bob/app", STEP).await?;
    browser.check_page("audit-grouped").await?;
    fixture.cluster.done();
    Ok(())
}
