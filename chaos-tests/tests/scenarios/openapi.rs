//! Schemathesis generates requests from the OpenAPI document that a node serves, and checks the responses against it.

use std::path::Path;
use std::time::Duration;

use anyhow::{Result, ensure};
use chaos_tests::cluster::{Cluster, Plan};
use chaos_tests::image::Image;
use chaos_tests::report::scenario;
use chaos_tests::require;
use tokio::process::Command;

const CHECKS: &str = "not_a_server_error,content_type_conformance,response_schema_conformance";
/// A followed audit query never ends.
const PARAMETERS: &str = "[parameters]\n\"query.follow\" = \"false\"\n";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_admin_api_responds_as_its_openapi_document_says() {
    if require::tools(&["schemathesis"]) {
        scenario("openapi", Duration::from_secs(600), run()).await;
    }
}

async fn run() -> Result<()> {
    // Generated image names must not make the node contact any host.
    let mut cluster = Cluster::start(Plan::of(1).config("[upstream]\noffline = true\n")).await?;
    cluster.healthy(Duration::from_secs(60)).await?;
    let image = Image::random(&[1000]);
    let pushed = image.push(&cluster.nodes[0].client(), "shop/web", "v1").await?;
    ensure!(pushed.status == 201, "the push: {pushed}");

    // Generated names match nothing, so the first runs name the image to get successful responses too.
    let existing = format!(
        "{PARAMETERS}\"query.name\" = \"shop/web:v1\"\n\"query.image\" = \"shop/web:v1\"\n\
         \"query.repo\" = \"shop/web\"\n\"query.q\" = \"web\"\n\"path.digest\" = \"{}\"\n",
        image.blobs[0].0
    );
    schemathesis(&cluster, &existing, &["--include-method=GET", "--mode=positive"]).await?;
    // A recovery would replace the cluster in the middle of the run.
    let changes = ["--exclude-method=GET", "--exclude-operation-id=Recover", "--mode=positive"];
    schemathesis(&cluster, &existing, &changes).await?;
    schemathesis(&cluster, PARAMETERS, &["--exclude-operation-id=Recover", "--mode=all"]).await?;
    ensure!(cluster.nodes[0].is_running(), "the node has exited");
    cluster.done();
    Ok(())
}

async fn schemathesis(cluster: &Cluster, config: &str, options: &[&str]) -> Result<()> {
    let file = Path::new("schemathesis.toml");
    std::fs::write(cluster.root().join(file), config)?;
    let base = format!("http://{}/-/trow/v1", cluster.nodes[0].client);
    let token = std::fs::read_to_string(&cluster.admin.token_file)?;
    let output = Command::new("schemathesis")
        .args(["--no-color", "--config-file"])
        .arg(file)
        .args(["run", &format!("{base}/openapi.json"), "--url", &base, "--checks", CHECKS])
        .args(["--header", &format!("Authorization: Bearer {}", token.trim())])
        .args(["--phases=fuzzing", "--max-examples=15", "--seed=1", "--generation-database=none"])
        .args(["--request-timeout=60", "--suppress-health-check=all"])
        .args(options)
        .env("NO_PROXY", "*")
        .current_dir(cluster.root())
        .kill_on_drop(true)
        .output()
        .await?;
    let report = String::from_utf8_lossy(&output.stdout) + String::from_utf8_lossy(&output.stderr);
    println!("{report}");
    ensure!(output.status.success(), "schemathesis found a mismatch; see its report above");
    Ok(())
}
