//! A conflict stops an import before it writes anything.

use anyhow::ensure;
use chaos_tests::image::Image;

use super::sites::with_two_sites;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn all_conflicts_are_named_before_anything_is_written_and_can_be_skipped() {
    with_two_sites("air gap, conflicts", async |outside, inside| {
        let (carried, local) = (Image::random(&[1000]), Image::random(&[1000]));
        for repo in ["a", "m", "z"] {
            outside.push(&carried, repo, "v1").await?;
            outside.push(&carried, repo, "latest").await?;
        }
        for (repo, tag) in [("m", "v1"), ("z", "v1"), ("z", "latest")] {
            inside.push(&local, repo, tag).await?;
        }
        outside.trow("export --all --to stick").await?;
        inside.make_immutable("v*").await?;
        let files = inside.cluster.nodes[0].stored_blobs().len();

        for tag in ["m:v1", "z:v1"] {
            inside
                .expect_failure(
                    "import stick",
                    1,
                    &format!("{tag} is immutable and points to {}", local.digest),
                )
                .await?;
        }
        ensure!(inside.cluster.nodes[0].stored_blobs().len() == files, "blobs were pushed");
        inside.lacks("a", "v1").await?;

        inside.trow("import stick --skip-conflicts").await?;
        inside.has(&local, "z", "v1").await?;
        inside.has(&local, "z", "latest").await?;
        inside.trow("import stick --skip-conflicts --overwrite").await?;
        inside.has(&local, "z", "v1").await?;
        inside.has(&carried, "z", "latest").await?;
        inside.has(&carried, "a", "v1").await
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_export_from_before_a_rollback_does_not_undo_it() {
    with_two_sites("air gap, rollback", async |outside, inside| {
        let (good, withdrawn) = (Image::random(&[1000]), Image::random(&[1000]));
        for (image, stick) in [(&good, "first"), (&withdrawn, "second"), (&good, "third")] {
            outside.push(image, "app", "stable").await?;
            outside.trow(&format!("export app:stable --to {stick}")).await?;
        }
        inside.trow("import first").await?;
        inside.trow("import third").await?;
        inside.expect_failure("import second", 1, "pass --overwrite").await?;
        inside.has(&good, "app", "stable").await
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_missing_permission_is_found_before_anything_is_written() {
    with_two_sites("air gap, permissions", async |outside, inside| {
        let (carried, local) = (Image::random(&[1000]), Image::random(&[1000]));
        for repo in ["a", "create-only", "read-only"] {
            outside.push(&carried, repo, "v1").await?;
        }
        inside.push(&local, "create-only", "v1").await?;
        outside.trow("export --all --to stick").await?;
        let policy = "version: 1\nrules:\n- {who: [anyone], can: [pull], repos: ['**']}\n\
            - {who: ['robot+ci'], can: [create], repos: [a, create-only]}";
        std::fs::write(inside.dir.join("access.yaml"), policy)?;
        inside.shell("trow access set access.yaml").await?;
        let robot = inside.trow("robot create ci --expires 1d").await?;
        std::fs::write(inside.dir.join("password"), robot["secret"].as_str().unwrap_or_default())?;

        let import = "import stick --user robot+ci --password-file password";
        inside.expect_failure(import, 1, "may not push to read-only").await?;
        inside
            .expect_failure(
                &format!("{import} --only a --only create-only"),
                1,
                "requires the push permission",
            )
            .await?;
        inside
            .expect_failure(&format!("{import} --only a --into f/quay.io/team/a"), 1, "only an administrator")
            .await?;

        // The only change to the second repository is an untagged manifest.
        let untagged = Image::random(&[100]);
        outside.push(&untagged, "read-only", &untagged.digest.to_string()).await?;
        inside.trow("import stick --only read-only").await?;
        outside.trow(&format!("export a read-only read-only@{} --to update", untagged.digest)).await?;
        inside.expect_failure(&import.replace("stick", "update"), 1, "may not push to read-only").await?;
        inside.lacks("a", &carried.digest.to_string()).await
    })
    .await;
}
