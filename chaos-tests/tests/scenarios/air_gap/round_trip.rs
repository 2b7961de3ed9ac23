//! The content that an export and import transfer or omit.

use anyhow::{Result, ensure};
use chaos_tests::image::{Image, MANIFEST};
use chaos_tests::layout::blobs;
use serde_json::{Value, json};
use trow_raft_types::{Algorithm, Digest};

use super::sites::with_two_sites;

/// Returns a new single-layer image, with `change` applied to its manifest.
pub fn image_with(change: impl FnOnce(&mut Value)) -> Result<Image> {
    let image = Image::random(&[100]);
    let mut manifest = serde_json::from_slice(&image.manifest)?;
    change(&mut manifest);
    let manifest = manifest.to_string();
    Ok(Image { digest: Digest::sha256(manifest.as_bytes()), manifest: manifest.into(), ..image })
}

pub fn referrer_of(image: &Image) -> Result<Image> {
    let subject = json!({"mediaType": MANIFEST, "digest": image.digest, "size": image.manifest.len()});
    image_with(|manifest| manifest["subject"] = subject)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_image_arrives_with_all_that_refers_to_it() {
    with_two_sites("air gap, round trip", async |outside, inside| {
        let image = Image::random(&[600_000, 0]);
        let sbom = referrer_of(&image)?;
        let signature_of_sbom = referrer_of(&sbom)?;
        let foreign =
            image_with(|manifest| manifest["layers"][0]["urls"] = json!(["https://layers.invalid/1"]))?;
        let by_sha512 = Digest::of(Algorithm::Sha512, &foreign.manifest);
        let carried = [
            (format!("sha256-{}.sig", image.digest.hex()), Image::random(&[100])),
            ("v1".to_owned(), image),
            (sbom.digest.to_string(), sbom),
            (signature_of_sbom.digest.to_string(), signature_of_sbom),
            (by_sha512.to_string(), foreign),
        ];
        for (reference, image) in &carried {
            outside.push(image, "team/app", reference).await?;
        }
        outside.push(&Image::random(&[]), "team/app", "v2").await?;

        outside.trow("export team/app:v1 --to stick").await?;
        outside.trow(&format!("export team/app@{by_sha512} --to stick")).await?;
        inside.trow("import stick").await?;
        for (reference, image) in &carried {
            inside.has(image, "team/app", reference).await?;
        }
        inside.lacks("team/app", "v2").await?;
        let again = inside.trow("import stick").await?;
        ensure!(again["copied"]["blobs"] == 0 && again["tags_set"] == json!([]), "{again}");
        Ok(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_what_the_other_side_lacks_is_carried() {
    with_two_sites("air gap, list", async |outside, inside| {
        let (old, new) = (Image::random(&[5000]), Image::random(&[1000]));
        inside.push(&old, "app", "latest").await?;
        outside.push(&old, "archive", "v1").await?;
        outside.push(&new, "app", "latest").await?;

        inside.trow("export --all --list inside.txt").await?;
        let exported = outside.trow("export --all --exclude-blobs inside.txt --to stick").await?;
        ensure!(exported["left_out"] == json!({"blobs": 2, "bytes": 5064}), "{exported}");
        ensure!(blobs(&outside.dir.join("stick"))?.len() == 4, "two manifests and the two new blobs");
        let imported = inside.trow("import stick --overwrite").await?;
        ensure!(imported["copied"] == json!({"blobs": 2, "bytes": 1064}), "{imported}");
        ensure!(imported["tags_set"][0]["previous"] == json!(old.digest), "{imported}");
        inside.has(&old, "archive", "v1").await?;
        inside.has(&new, "app", "latest").await
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn attachments_in_other_repositories_are_exported_with_their_image() {
    with_two_sites("air gap, attachments", async |outside, inside| {
        let image = Image::random(&[100]);
        let (sbom, unrelated) = (referrer_of(&image)?, referrer_of(&Image::random(&[]))?);
        let signature_of_sbom = Image::random(&[100]);
        let own_digest = format!("sha256-{}", image.digest.hex());
        outside.push(&image, "app", &own_digest).await?;
        outside.push(&unrelated, "sboms", &unrelated.digest.to_string()).await?;
        let carried = [
            ("app", "v1".to_owned(), &image),
            ("sboms", sbom.digest.to_string(), &sbom),
            ("all-signatures", format!("team-sha256-{}.sig", sbom.digest.hex()), &signature_of_sbom),
        ];
        for (repo, reference, image) in &carried {
            outside.push(image, repo, reference).await?;
        }
        outside.trow("export app:v1 --to stick").await?;
        inside.trow("import stick --only app").await?;
        inside.trow("import stick --into renamed").await?;
        for (repo, reference, image) in &carried {
            inside.has(image, repo, reference).await?;
            inside.has(image, "renamed", reference).await?;
        }
        inside.lacks("app", &own_digest).await?;
        inside.lacks("sboms", &unrelated.digest.to_string()).await
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_import_keeps_the_order_of_pushes_and_ties_where_it_is_unknown() {
    with_two_sites("air gap, order", async |outside, inside| {
        for tag in ["1.8", "1.9", "1.10", "1.11"] {
            outside.push(&Image::random(&[100]), "app", tag).await?;
        }
        // The newest release crosses first.
        outside.trow("export app:1.11 --to first").await?;
        outside.trow("export app --to stick").await?;
        inside.trow("import first").await?;
        inside.trow("import stick").await?;
        let index = inside.dir.join("stick/index.json");
        std::fs::write(&index, std::fs::read_to_string(&index)?.replace("io.trow.push-order", "other"))?;
        inside.trow("import stick --into unordered").await?;

        let rules = "{version: 1, delete: [{repos: ['**'], tags: ['*'], unless: {newest: 2}}]}";
        std::fs::write(inside.dir.join("rules.yaml"), rules)?;
        let plan = inside.trow("retention plan --file rules.yaml").await?;
        let due: Vec<&Value> =
            plan["due"].as_array().into_iter().flatten().map(|due| &due["image"]).collect();
        ensure!(due == ["app:1.8", "app:1.9"], "{plan}");
        Ok(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_repeated_export_drops_deleted_signatures_and_keeps_those_of_other_images() {
    with_two_sites("air gap, deleted signature", async |outside, inside| {
        let (image, other) = (Image::random(&[100]), Image::random(&[100]));
        let by_digest = |image: Image| (image.digest.to_string(), image);
        let signature_tag = format!("sha256-{}.sig", image.digest.hex());
        let deleted = [by_digest(referrer_of(&image)?), (signature_tag, Image::random(&[100]))];
        let kept = [
            by_digest(referrer_of(&image)?),
            by_digest(referrer_of(&other)?),
            ("v1".to_owned(), image),
            ("v2".to_owned(), other),
        ];
        for (reference, image) in kept.iter().chain(&deleted) {
            outside.push(image, "app", reference).await?;
        }
        outside.trow("export app --to stick").await?;
        for (_, signature) in &deleted {
            outside.trow(&format!("delete app@{}", signature.digest)).await?;
        }
        outside.trow("export app:v1 --to stick").await?;
        inside.trow("import stick").await?;
        for (reference, image) in &kept {
            inside.has(image, "app", reference).await?;
        }
        for (reference, _) in &deleted {
            inside.lacks("app", reference).await?;
        }
        Ok(())
    })
    .await;
}
