//! Attachments are kept as long as their subject, in whichever repository.

use serde_json::{Value, json};
use trow_raft_types::{Algorithm, Command, Digest, Reference};

use crate::retention::{apply, digest, due, index, put};
use crate::support::{IMAGE, Registry, descriptor, header, image};

const EVERYTHING: &str = "delete: [{repos: [app], tags: ['*', 'sha256-*'], untagged: true}]";

async fn attach(registry: &Registry, subject: &str) -> String {
    registry.push_blob("app", b"{}").await;
    let mut signature = image("{}");
    signature["subject"] = descriptor(subject, IMAGE);
    put(registry, None, &signature).await
}

#[tokio::test]
async fn attachments_in_another_repository_are_kept_until_their_image_is_deleted() {
    let registry = Registry::start().await;
    let signed = registry.push_image("images", "v1", "signed").await;
    let by_sha512 = Digest::of(Algorithm::Sha512, signed.as_bytes());
    assert_eq!(registry.put_manifest("images", &by_sha512.to_string(), IMAGE, &signed).await.status(), 201);
    let sbom = attach(&registry, &signed).await;
    attach(&registry, &sbom).await;
    let hex = digest(&signed).hex();
    for tag in [
        format!("sha256-{hex}"),
        format!("team-sha256-{hex}.att"),
        format!("sha512-{}", &by_sha512.hex()[..64]),
    ] {
        registry.push_image("app", &tag, &tag).await;
    }
    assert_eq!(due(&registry, EVERYTHING, 0), [""; 0]);
    for digest in [digest(&signed), by_sha512] {
        assert_eq!(registry.delete(&format!("/v2/images/manifests/{digest}")).await.status(), 202);
    }
    assert_eq!(due(&registry, EVERYTHING, 0).len(), 5);
}

#[tokio::test]
async fn an_image_that_arrives_after_the_plan_saves_its_signature() {
    let registry = Registry::start().await;
    let signature = digest(&attach(&registry, &image("late").to_string()).await);
    let references = vec![("app".parse().unwrap(), Reference::Digest(signature))];
    apply(&registry, Command::SetDue { add: references.clone(), remove: Vec::new() }).await;
    let planned = registry.metadata.local().applied().unwrap();
    registry.push_image("images", "v1", "late").await;
    apply(&registry, Command::DeleteDue { references, planned }).await;
    assert_eq!(registry.head(&format!("/v2/app/manifests/{signature}")).await.status(), 200);
}

#[tokio::test]
async fn a_tag_that_is_its_images_own_digest_is_deleted_by_a_pattern_but_not_by_a_bare_star() {
    let registry = Registry::start().await;
    let tag = format!("sha256-{}", digest(&image("mirrored").to_string()).hex());
    registry.push_image("app", &tag, "mirrored").await;
    for (pattern, expected) in [("*", 0), ("**", 0), ("v*", 0), ("sha256-*", 1), (&tag, 1)] {
        let rule = format!("delete: [{{repos: [app], tags: ['{pattern}']}}]");
        assert_eq!(due(&registry, &rule, 0).len(), expected, "{pattern}");
    }
}

#[tokio::test]
async fn attachments_stored_apart_from_their_image_are_listed_in_pages() {
    let registry = Registry::start().await;
    let signed = registry.push_image("images", "v1", "signed").await;
    let tag = format!("sha256-{}.sig", digest(&signed).hex());
    for repo in ["app", "images", "signatures"] {
        registry.push_image(repo, &tag, "signature").await;
    }
    let sbom = attach(&registry, &signed).await;
    attach(&registry, &sbom).await;
    let (mut path, mut listed) = ("/v2/_trow/ext/attachments?n=1".to_owned(), Vec::new());
    for _ in 0..10 {
        let reply = registry.get(&path).await;
        let next = header(&reply, "link").split(['<', '>']).nth(1).map(str::to_owned);
        let page: Value = serde_json::from_slice(&reply.bytes().await.unwrap()).unwrap();
        listed.extend(
            page["attachments"].as_array().unwrap().iter().map(|one| json!([one["repository"], one["tag"]])),
        );
        let Some(next) = next else { break };
        path = next;
    }
    listed.sort_by_key(Value::to_string);
    assert_eq!(listed, [json!(["app", tag]), json!(["app", null]), json!(["signatures", tag])]);
    assert_eq!(registry.get("/v2/_trow/ext/attachments?in=A&after=:").await.status(), 400);
}

#[tokio::test]
async fn the_list_has_only_repositories_that_the_caller_may_pull_from() {
    let registry = Registry::start().await;
    let tag = format!("sha256-{}.sig", digest("an image").hex());
    for repo in ["private", "public"] {
        registry.push_image(repo, &tag, "signature").await;
    }
    // Its signature would be listed only because the private repository has the image too.
    let shared = ["private", "public"].map(|repo| registry.push_image(repo, "v1", "shared"));
    let shared = digest(&futures::future::join_all(shared).await[0]).hex();
    registry.push_image("public", &format!("sha256-{shared}.sig"), "signature").await;
    assert!(registry.get("/v2/_trow/ext/attachments").await.text().await.unwrap().contains(&shared));
    let document = "{version: 1, rules: [{who: [anyone], can: [pull], repos: [public]}]}".into();
    apply(&registry, Command::SetAccess { base: None, document }).await;
    let list = registry.get("/v2/_trow/ext/attachments").await.text().await.unwrap();
    assert!(list.contains("public") && !list.contains("private") && !list.contains(&shared), "{list}");
}

#[tokio::test]
async fn superseded_signatures_and_referrer_indexes_take_no_place_among_the_newest() {
    let registry = Registry::start().await;
    let mut images = Vec::new();
    for layer in ["old", "kept", "also kept"] {
        images.push(registry.push_image("app", &digest(&image(layer).to_string()).to_string(), layer).await);
    }
    for layer_type in [
        "application/vnd.dev.cosign.simplesigning.v1+json",
        "application/vnd.dsse.envelope.v1+json",
        "text/spdx+json",
    ] {
        let mut signature = image("{}");
        signature["layers"][0]["mediaType"] = layer_type.into();
        put(&registry, None, &signature).await;
    }
    let referrer = attach(&registry, &images[2]).await;
    put(&registry, None, &index(&[&referrer])).await;

    let due = due(&registry, "delete: [{repos: [app], untagged: true, unless: {newest: 2}}]", 0);
    let is_due = images.iter().map(|image| due.contains(&digest(image).to_string()));
    assert_eq!(is_due.collect::<Vec<_>>(), [true, false, false]);
}

#[tokio::test]
async fn of_the_referrers_beside_another_copy_of_an_image_only_those_of_cosign_are_listed() {
    let registry = Registry::start().await;
    registry.push_image("other", "v1", "shared").await;
    let shared = registry.push_image("app", "v1", "shared").await;
    attach(&registry, &shared).await;
    let mut bundle = image("{}");
    bundle["subject"] = descriptor(&shared, IMAGE);
    bundle["artifactType"] = json!("application/vnd.dev.sigstore.bundle.v0.3+json");
    let bundle = put(&registry, None, &bundle).await;

    let reply = registry.get("/v2/_trow/ext/attachments").await;
    let page: Value = serde_json::from_slice(&reply.bytes().await.unwrap()).unwrap();
    let listed: Vec<&Value> =
        page["attachments"].as_array().unwrap().iter().map(|one| &one["digest"]).collect();
    assert_eq!(listed, [&json!(digest(&bundle).to_string())]);
}

#[tokio::test]
async fn a_nydus_image_is_among_the_newest_if_its_source_is() {
    let registry = Registry::start().await;
    for tag in ["v1", "v2", "v3", "v4"] {
        let converted = attach(&registry, &registry.push_image("app", tag, tag).await).await;
        put(&registry, Some(&format!("{tag}-nydus")), &serde_json::from_str(&converted).unwrap()).await;
    }
    assert_eq!(
        due(&registry, "delete: [{repos: [app], tags: ['*'], unless: {newest: 3}}]", 0),
        ["v1", "v1-nydus"]
    );
}

#[tokio::test]
async fn a_pull_of_a_nydus_image_protects_it_but_a_pull_of_an_sbom_protects_nothing() {
    let registry = Registry::start().await;
    let source =
        registry.push_image("app", &digest(&image("source").to_string()).to_string(), "source").await;
    let converted = attach(&registry, &source).await;
    let mut sbom: Value = serde_json::from_str(&converted).unwrap();
    sbom["artifactType"] = json!("application/spdx+json");
    for (pulled, expected) in [(put(&registry, None, &sbom).await, 3), (converted, 0)] {
        apply(&registry, Command::NotePulls { digests: vec![digest(&pulled)], all: false }).await;
        assert_eq!(
            due(&registry, "delete: [{repos: [app], untagged: true, unless: {pulled: 30d}}]", 0).len(),
            expected
        );
    }
}
