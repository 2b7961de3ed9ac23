//! Deleting a whole repository.

use trow_api_spec::manifest::parse::parse;
use trow_raft_types::limits::STEP;

use super::*;

#[tokio::test]
async fn a_repository_is_deleted_from_its_last_digest_so_that_no_step_scans_deleted_rows() {
    let (node, mut digests) = (Node::start().await, Vec::new());
    for number in 0..STEP + 2 {
        let text = format!(r#"{{"schemaVersion":2,"manifests":[],"annotations":{{"n":"{number}"}}}}"#);
        let digest = Digest::sha256(text.as_bytes());
        let manifest =
            parse(digest, Some("application/vnd.oci.image.index.v1+json"), text.into()).unwrap().manifest;
        node.done(Command::PutManifest {
            repo: "app".parse().unwrap(),
            manifest,
            tags: Vec::new(),
            condition: None,
            sparse: false,
        })
        .await;
        digests.push(digest.to_string());
    }
    digests.sort();
    let deleted = node.ask("DELETE", "images?image=app").await.body;
    assert_eq!(deleted["manifests"].as_array().unwrap()[..STEP], digests[2..]);
}

/// Stores an empty index under `tags`, as a referrer of `subject` if there is one.
async fn push(node: &Node, repo: &str, name: &str, subject: Option<Digest>, tags: &[&str]) -> Digest {
    let media_type = "application/vnd.oci.image.index.v1+json";
    let mut json = serde_json::json!({ "schemaVersion": 2, "manifests": [], "annotations": { "n": name } });
    if let Some(subject) = subject {
        json["subject"] = serde_json::json!({ "mediaType": media_type, "digest": subject, "size": 1 });
    }
    let (digest, repo) = (Digest::sha256(json.to_string().as_bytes()), repo.parse().unwrap());
    let manifest = parse(digest, Some(media_type), json.to_string().into()).unwrap().manifest;
    let tags = tags.iter().map(|tag| tag.parse().unwrap()).collect();
    node.done(Command::PutManifest { repo, manifest, tags, condition: None, sparse: false }).await;
    digest
}

#[tokio::test]
async fn a_revoked_attachment_is_restored_only_if_it_is_named() {
    let node = Node::start().await;
    for (repo, deleted, undo) in [
        ("image", "image", "images/undelete?image=image:v1"),
        ("tag", "tag", "images/restore?image=tag:v1"),
        ("whole", "whole", "images/undelete?image=whole"),
        ("other", "other:v1", "images/undelete?image=other"),
    ] {
        let image = push(&node, repo, "image", None, &["v1"]).await;
        let tag = format!("sha256-{}.sig", image.hex());
        let signature = push(&node, repo, "signature", None, &[&tag]).await;
        let revoked = push(&node, repo, "revoked", Some(image), &[]).await;
        let kept = push(&node, repo, "kept", Some(image), &[]).await;
        let name: trow_raft_types::RepoName = repo.parse().unwrap();
        for digest in [signature, revoked] {
            assert_eq!(node.ask("DELETE", &format!("images?image={repo}@{digest}")).await.status, 200);
        }
        assert_eq!(node.ask("DELETE", &format!("images?image={deleted}")).await.status, 200);
        let restored = node.ask("POST", undo).await;
        assert_eq!(restored.status, 200, "{}", restored.body);

        let has = |digest| node.metadata.local().manifest(&name, &digest).unwrap().is_some();
        let is_signed = node.metadata.local().tag(&name, &tag.parse().unwrap()).unwrap().is_some();
        assert_eq!((has(image), has(kept), has(revoked), is_signed), (true, true, false, false), "{undo}");
        node.ask("POST", &format!("images/undelete?image={repo}@{revoked}")).await;
        assert!(has(revoked), "{undo}");
    }
}

#[tokio::test]
async fn a_signature_that_is_deleted_by_name_after_its_image_is_revoked_too() {
    let node = Node::start().await;
    for (repo, signatures, undo) in [("a", "a", "a:v1"), ("b", "b", "b"), ("c", "elsewhere", "c:v1")] {
        let image = push(&node, repo, repo, None, &["v1"]).await;
        let signature = push(&node, signatures, "signature", Some(image), &[]).await;
        for name in [format!("{repo}@{image}"), format!("{signatures}@{signature}")] {
            assert_eq!(node.ask("DELETE", &format!("images?image={name}")).await.status, 200);
        }
        let restored = node.ask("POST", &format!("images/undelete?image={undo}")).await.body;
        assert_eq!(restored["manifests"], serde_json::json!([image]), "{undo}");
        assert!(node.metadata.local().manifest(&signatures.parse().unwrap(), &signature).unwrap().is_none());
    }
}

#[tokio::test]
async fn a_repository_that_took_several_batches_to_delete_is_restored_with_all_its_signatures() {
    let node = Node::start().await;
    for at in 0..STEP {
        let image = push(&node, "app", &format!("image {at}"), None, &[]).await;
        push(&node, "app", &format!("signature {at}"), Some(image), &[]).await;
    }
    // This leaves one manifest more than fits into two steps.
    let image = push(&node, "app", "image 0", None, &[]).await;
    push(&node, "app", "another signature", Some(image), &[]).await;
    assert_eq!(node.ask("DELETE", "images?image=app").await.body["done"], true);
    let restored = node.ask("POST", "images/undelete?image=app").await.body;
    assert_eq!(restored["manifests"].as_array().map(Vec::len), Some(2 * STEP + 1));
}

#[tokio::test]
async fn a_repository_of_signatures_is_restored_without_a_single_one_that_was_deleted() {
    let node = Node::start().await;
    let image = push(&node, "app", "image", None, &["v1"]).await;
    let revoked = push(&node, "signatures", "revoked", Some(image), &[]).await;
    push(&node, "signatures", "kept", Some(image), &[]).await;
    node.done(Command::DeleteManifest { repo: "signatures".parse().unwrap(), digest: revoked }).await;
    assert_eq!(node.ask("POST", "images/undelete?image=signatures").await.status, 404);
    node.ask("DELETE", "images?image=signatures").await;
    let restored = node.ask("POST", "images/undelete?image=signatures").await.body;
    assert_eq!(restored["manifests"].as_array().map(Vec::len), Some(1));
    assert_eq!(restored["revoked"], serde_json::json!([format!("signatures@{revoked}")]));
}

#[tokio::test]
async fn an_undelete_by_tag_restores_the_tags_that_the_same_deletion_removed() {
    let node = Node::start().await;
    let image = push(&node, "app", "image", None, &["earlier", "pr-17", "stable"]).await;
    assert_eq!(node.ask("DELETE", "images?image=app:earlier").await.status, 200);
    assert_eq!(node.ask("DELETE", &format!("images?image=app@{image}")).await.status, 200);
    let restored = node.ask("POST", "images/undelete?image=app:pr-17").await.body;
    assert_eq!(restored["tags"], serde_json::json!(["pr-17", "stable"]));
}
