//! A command for one repository neither changes nor reveals another.

use anyhow::{Context as _, Result, ensure};
use chaos_tests::image::{Image, MANIFEST};
use serde_json::json;

use super::round_trip::{image_with, referrer_of};
use super::sites::{AirGapSite, with_two_sites};

fn signature_tag(image: &Image) -> String {
    format!("sha256-{}.sig", image.digest.hex())
}

/// Creates a robot account that may use only the repository `app`, and returns the flags that log in as it.
async fn team_login(site: &AirGapSite) -> Result<&'static str> {
    let robot = site.trow("robot create team --expires 1d").await?;
    std::fs::write(site.dir.join("secret"), robot["secret"].as_str().context("no secret")?)?;
    let rules = "{version: 1, rules: [{who: [robot+team], can: [pull, push], repos: [app]}]}";
    std::fs::write(site.dir.join("access.yaml"), rules)?;
    site.trow("access set access.yaml").await?;
    Ok("--user robot+team --password-file secret")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_signature_beside_another_copy_is_transferred_only_if_its_repository_is_named() {
    with_two_sites("air gap, other copies", async |outside, inside| {
        let [image, signature] = [(); 2].map(|()| Image::random(&[100]));
        let (signed, others) = (signature_tag(&image), ["tagged", "untagged", "deleted"]);
        outside.push(&image, "app", "v1").await?;
        for repo in others {
            outside.push(&image, repo, "v1").await?;
            outside.push(&signature, repo, &signed).await?;
        }
        outside.trow("delete untagged:v1").await?;
        outside.trow(&format!("delete deleted@{}", image.digest)).await?;
        for command in ["export app --to one", "export --all --to all", "backup backups"] {
            outside.trow(command).await?;
        }
        for import in ["import one", "import all --only app", "import backups --only app"] {
            inside.trow(import).await?;
            inside.trow(&format!("{import} --into renamed")).await?;
            inside.has(&image, "renamed", "v1").await?;
            for repo in others.into_iter().chain(["app", "renamed"]) {
                inside.lacks(repo, &signed).await.context(import)?;
            }
        }
        inside.trow("import all --only app --only untagged").await?;
        inside.has(&signature, "untagged", &signed).await
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_repeated_export_drops_detached_attachments_that_were_deleted() {
    with_two_sites("air gap, revoked elsewhere", async |outside, inside| {
        let image = Image::random(&[100]);
        let sbom = referrer_of(&image)?;
        let revoked = [(signature_tag(&image), Image::random(&[100])), (sbom.digest.to_string(), sbom)];
        outside.push(&image, "app", "v1").await?;
        for (reference, attachment) in &revoked {
            outside.push(attachment, "signatures", reference).await?;
        }
        outside.trow("export app --to stick").await?;
        outside.trow("delete signatures").await?;
        outside.trow("export app --to stick").await?;
        inside.trow("import stick").await?;
        for (reference, _) in &revoked {
            inside.lacks("signatures", reference).await?;
        }
        Ok(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_denied_signature_repository_is_kept_by_an_export_and_skipped_by_an_import() {
    with_two_sites("air gap, denied", async |outside, inside| {
        let image = Image::random(&[100]);
        outside.push(&image, "app", "v1").await?;
        outside.push(&Image::random(&[100]), "signatures", &signature_tag(&image)).await?;
        outside.trow("export app --to stick").await?;
        outside.trow(&format!("export app --to stick {}", team_login(outside).await?)).await?;

        let import = format!("import stick --only app {}", team_login(inside).await?);
        inside
            .expect_failure(&import, 0, "skipping the signatures and other attachments in signatures")
            .await?;
        inside.expect_failure(&format!("{import} --only signatures"), 1, "403").await?;
        let rest = inside.trow("import stick").await?;
        ensure!(rest["tags_set"][0]["repository"] == "signatures", "{rest}");
        Ok(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_foreign_layer_is_imported_only_into_the_repositories_that_had_it() {
    with_two_sites("air gap, foreign layer", async |outside, inside| {
        let image =
            image_with(|manifest| manifest["layers"][0]["urls"] = json!(["https://layers.invalid/1"]))?;
        outside.push(&image, "private", "v1").await?;
        let without_layer =
            Image { blobs: image.blobs[..1].to_vec(), manifest: image.manifest.clone(), ..image };
        outside.push(&without_layer, "public", &image.digest.to_string()).await?;
        let platform = json!({"mediaType": MANIFEST, "digest": image.digest, "size": image.manifest.len()});
        let kind = "application/vnd.oci.image.index.v1+json";
        let index = json!({"schemaVersion": 2, "mediaType": kind, "manifests": [platform]}).to_string();
        ensure!(outside.client.put_manifest("public", "v1", kind, index.into()).await?.status == 201);

        for (command, dir) in [("export --all --to", "stick"), ("backup", "backups")] {
            outside.trow(&format!("{command} {dir}")).await?;
            let imported = inside.trow(&format!("import {dir}")).await?;
            let blobs = [0, 1].map(|repo| &imported["repositories"][repo]["blobs"]);
            ensure!(blobs == [2, 1], "{dir}: {imported}");
        }
        inside.has(&image, "private", "v1").await
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_earlier_export_passes_no_signature_to_a_later_copy() {
    with_two_sites("air gap, later copy", async |outside, inside| {
        let image = Image::random(&[100]);
        outside.push(&image, "other", &image.digest.to_string()).await?;
        outside.push(&Image::random(&[100]), "other", &signature_tag(&image)).await?;
        for dir in ["new", "old"] {
            outside.trow(&format!("export other --to {dir}")).await?;
        }
        let index = outside.dir.join("old/index.json");
        std::fs::write(&index, std::fs::read_to_string(&index)?.replace("io.trow.own-subject", "unknown"))?;
        outside.push(&image, "app", "v1").await?;
        for dir in ["new", "old"] {
            outside.trow(&format!("export app --to {dir}")).await?;
            inside.trow(&format!("import {dir} --only app")).await?;
            inside.lacks("other", &signature_tag(&image)).await.context(dir)?;
        }
        Ok(())
    })
    .await;
}
