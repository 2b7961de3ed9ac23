//! Invalid input is rejected with its cause, and changes nothing.

use std::fs;

use anyhow::ensure;
use chaos_tests::fault::{Corruption, damage};
use chaos_tests::image::Image;
use chaos_tests::ports::Ports;

use super::sites::with_two_sites;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn bad_input_is_refused_before_anything_changes() {
    with_two_sites("air gap, refused", async |outside, inside| {
        let (first, last) = (Image::random(&[1000]), Image::random(&[1000]));
        outside.expect_failure("export --all --to stick", 1, "the registry has no tags").await?;
        outside.push(&first, "a", "v1").await?;
        outside.push(&last, "z", "v1").await?;
        outside.expect_failure("export a z:v2 --to stick", 1, "has no z:v2").await?;
        outside.expect_failure("export a --exclude-blobs nothing --to stick", 2, "--exclude-blobs").await?;
        ensure!(!outside.dir.join("stick").exists());
        outside.trow("export a z --to stick").await?;

        for digest in [last.blobs[1].0, last.digest] {
            let name = format!("stick/blobs/sha256/{}", digest.hex());
            let file = outside.dir.join(&name);
            let mut bytes = fs::read(&file)?;
            fs::remove_file(&file)?;
            inside.expect_failure("import stick", 1, &format!("{name} is missing")).await?;
            fs::write(&file, &bytes[..10])?;
            inside.expect_failure("import stick", 1, &format!("{name} is corrupt, it has 10 bytes")).await?;
            bytes[10] ^= 1;
            fs::write(&file, bytes)?;
            inside.expect_failure("import stick", 1, &format!("{name} is corrupt, its digest is")).await?;
            // Mends the file.
            outside.trow("export a z --to stick").await?;
        }
        fs::write(outside.dir.join("stick/index.json"), "{")?;
        inside.expect_failure("import stick", 1, "index.json is not valid").await?;
        outside.expect_failure("export a z --to stick", 1, "delete this file").await?;
        fs::remove_file(outside.dir.join("stick/index.json"))?;
        outside.trow("export a z --to stick").await?;

        // The only copy of a layer rots. The layout stays as it is, and is imported below.
        let rotten = Image::random(&[1000]);
        outside.push(&rotten, "rots", "v1").await?;
        let hex = rotten.blobs[1].0.hex();
        damage(
            &outside.cluster.nodes[0].data_dir.join("blobs/sha256").join(&hex[..2]).join(&hex),
            Corruption::Flip(9),
        )?;
        outside.expect_failure("scrub", 1, "with no intact replica").await?;
        outside.expect_failure("scrub", 1, "1 blob was lost before").await?;
        outside
            .expect_failure(
                "export rots --to stick",
                1,
                &format!("rots:v1 refers to the missing blob sha256:{hex}"),
            )
            .await?;

        outside.trow("export z --list wrong-side.txt").await?;
        outside.trow("export a z --without wrong-side.txt --to thin").await?;
        inside.expect_failure("import thin", 1, "is missing from this registry").await?;
        fs::write(inside.dir.join("wrong"), "wrong")?;
        inside.expect_failure("import stick --token-file wrong", 1, "401").await?;
        let unused = Ports::take();
        inside
            .expect_failure(
                &format!("import stick --server http://127.0.0.1:{}", unused.base()),
                3,
                "no response from",
            )
            .await?;
        ensure!(inside.cluster.nodes[0].stored_blobs().is_empty(), "a refused import has pushed blobs");
        inside.lacks("a", "v1").await?;

        fs::copy(&inside.cluster.admin.token_file, inside.dir.join("password"))?;
        inside.trow("import stick --token-file wrong --user admin --password-file password").await?;
        inside.has(&last, "z", "v1").await
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_export_into_a_backup_directory_is_rejected() {
    with_two_sites("air gap, backup directory", async |outside, inside| {
        outside.push(&Image::random(&[100]), "app", "v1").await?;
        inside.trow("backup backups").await?;
        let index = fs::read(inside.dir.join("backups/index.json"))?;
        outside.expect_failure("export app --to backups", 1, "is a backup directory").await?;
        ensure!(fs::read(inside.dir.join("backups/index.json"))? == index);
        Ok(())
    })
    .await;
}
