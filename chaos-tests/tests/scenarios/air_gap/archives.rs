//! Imports archives that the real tools write during the test.

use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use chaos_tests::containerd::Containerd;
use chaos_tests::content::Content;
use chaos_tests::docker::Docker;
use chaos_tests::layout::Layout;
use chaos_tests::require;
use chaos_tests::tool::Tool;

use super::sites::{AirGapSite, with_two_sites};

const SKOPEO_COPY: &str = "skopeo --insecure-policy copy --src-tls-verify=false";

/// Pushes an image with one platform as `team/app:v1`, and returns its full name.
async fn seed(site: &AirGapSite) -> Result<String> {
    let seed = Layout::create(&site.dir.join("seed"))?;
    let layer = seed.layer(Content::random(5000))?;
    // Docker's older format stores a repeated layer as a link.
    seed.tag("v1", &seed.image("amd64", &[layer.clone(), seed.layer(Content::random(100))?, layer])?)?;
    site.trow("import seed --into team/app").await?;
    Ok(format!("{}/team/app:v1", site.address))
}

/// Checks with skopeo that `repo:v1` is a complete image with the layers of the seed.
async fn has_seed(site: &AirGapSite, repo: &str) -> Result<()> {
    let layers = |dir| format!("$(skopeo inspect --config oci:{dir}:v1 | jq -ce .rootfs.diff_ids)");
    let copy = format!("{SKOPEO_COPY} docker://{}/{repo}:v1 oci:pulled:v1", site.address);
    site.shell(&format!("{copy}; a={}; b={}; test $a = $b; rm -r pulled", layers("pulled"), layers("seed")))
        .await
        .map(drop)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn archives_of_skopeo_crane_regctl_and_oras_are_imported_from_files_and_pipes() {
    if !require::tools(&["skopeo", "crane", "regctl", "oras", "jq"]) {
        return;
    }
    with_two_sites("air gap, archives", async |outside, inside| {
        let image = seed(outside).await?;
        let regctl = format!("regctl --host reg={},tls=disabled image export", outside.address);
        let cases = [
            format!("{SKOPEO_COPY} docker://{image} docker-archive:saved:app:v1; trow import saved"),
            format!("{SKOPEO_COPY} docker://{image} oci-archive:saved:v1; gzip < saved | trow import -"),
            format!("{SKOPEO_COPY} docker://{image} dir:saved; trow import saved --tag v1"),
            format!("{SKOPEO_COPY} docker://{image} oci:saved:v1; tar -cz ./saved | trow import /dev/stdin"),
            format!("crane pull {image} saved; trow import - < saved"),
            format!("crane pull --format legacy {image} saved; cat saved | trow import -"),
            format!("{regctl} {image} saved; trow import saved"),
            format!("{regctl} --compress {image} saved; trow import saved"),
            format!(
                "oras backup --plain-http --output saved.tar {image}; mv saved.tar saved; trow import saved"
            ),
        ];
        for (number, case) in cases.iter().enumerate() {
            inside.shell(&format!("{case} --into case-{number}; rm -r saved")).await?;
            has_seed(inside, &format!("case-{number}")).await?;
        }
        inside
            .shell(&format!("{regctl} {image} saved; head -c 3000 saved > cut; gzip < saved > saved.gz"))
            .await?;
        inside.shell("truncate --size=-20 saved.gz").await?;
        inside.expect_failure("import cut", 1, "cut is truncated").await?;
        inside.expect_failure("import saved.gz", 1, "saved.gz is truncated").await?;
        inside.lacks("team/app", "v1").await
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_image_from_docker_save_is_imported_packed_and_unpacked() {
    if !require::tools(&["docker", "dockerd", "unshare", "skopeo", "jq"]) {
        return;
    }
    with_two_sites("air gap, docker save", async |outside, inside| {
        let (image, daemon) = (seed(outside).await?, Docker::start(outside.cluster.root())?);
        let docker = Tool::new("docker", &outside.dir)?.with(&["--host", &daemon.host]);
        daemon.ready(&docker).await?;
        docker.run(&["pull", &image]).await?;
        docker.run(&["tag", &image, "nginx:v1"]).await?;
        docker.run(&["save", "--output", "../saved.tar", &image, "nginx:v1"]).await?;

        inside.shell("mkdir saved; tar -xf saved.tar -C saved; trow import saved").await?;
        has_seed(inside, "team/app").await?;
        inside.shell("gzip < saved.tar | trow import - --upstream").await?;
        has_seed(inside, "f/docker.io/library/nginx").await
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_export_of_one_platform_by_ctr_keeps_its_digest_through_export_backup_and_import() {
    if !require::tools(&["containerd", "ctr"]) {
        return;
    }
    with_two_sites("air gap, ctr", async |outside, inside| {
        let (_, index) = Layout::multi(&outside.dir.join("seed"), "v1")?;
        outside.trow("import seed --into team/app").await?;
        let containerd = Containerd::start(outside.cluster.root())?;
        let ctr =
            Tool::new("ctr", &outside.dir)?.with(&["--address", &containerd.socket.display().to_string()]);
        containerd.ready(&ctr).await?;
        let fetch = async |site: &AirGapSite, repo: &str| {
            let name = format!("{}/{repo}:v1", site.address);
            ensure!(site.client.manifest(repo, "v1").await?.body == index, "{name} has another digest");
            ctr.run(&["content", "fetch", "--plain-http", "--platform=linux/arm64", &name]).await?;
            Ok(name)
        };
        let name = fetch(outside, "team/app").await?;
        ctr.run(&["images", "export", "--platform=linux/arm64", "../saved.tar", &name]).await?;
        ctr.run(&["images", "remove", "--sync", &name]).await?;

        let said = inside.shell("trow import saved.tar").await?;
        ensure!(said.contains("not exported: linux/amd64, linux/s390x"), "{said}");
        fetch(inside, "team/app").await?;
        inside.shell("trow export --all --to again; trow backup backups").await?;
        for dir in ["again", "backups"] {
            outside.trow(&format!("import {dir} --into {dir}")).await?;
            fetch(outside, dir).await?;
        }
        Ok(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_piped_archive_is_not_loaded_into_memory() {
    const MEMORY_MAX: u64 = 200_000_000;
    with_two_sites("air gap, memory", async |_, inside| {
        let seed = Layout::create(&inside.dir.join("seed"))?;
        seed.tag("v1", &seed.image("amd64", &[seed.sparse_layer(2 * MEMORY_MAX)?])?)?;
        let mut tar = tokio::process::Command::new("tar");
        let mut tar =
            tar.arg("-cC").arg(&seed.dir).arg(".").stdout(Stdio::piped()).kill_on_drop(true).spawn()?;
        let pipe: Stdio = tar.stdout.take().context("the output of tar")?.try_into()?;
        let mut import = inside.command("import - --into large").stdin(pipe).spawn()?;
        let (status, mut peak) = (format!("/proc/{}/status", import.id().context("the import's ID")?), None);
        while import.try_wait()?.is_none() {
            let text = std::fs::read_to_string(&status)?;
            let kib = text.lines().find_map(|line| line.strip_prefix("VmHWM:")?.trim().strip_suffix(" kB"));
            peak = kib.map(str::parse::<u64>).transpose()?.or(peak);
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        ensure!(import.wait().await?.success() && tar.wait().await?.success());
        ensure!(peak.is_some_and(|kib| kib * 1024 < MEMORY_MAX), "the import used {peak:?} KiB");
        Ok(())
    })
    .await;
}
