//! The tag under which clients list referrers if a registry lacks the API. Some images have such a tag themselves.

use serde_json::{Value, json};
use trow_raft_types::{Algorithm, Digest};

use crate::support::{IMAGE, INDEX, Registry, descriptor, header, image};

const SBOM: &str = "application/vnd.example.sbom";

async fn with_blobs() -> Registry {
    let registry = Registry::start().await;
    registry.push_blob("a", b"{}").await;
    registry.push_blob("a", b"layer").await;
    registry
}

/// Pushes a manifest that refers to `subject`, or to nothing; gives its text.
async fn push(registry: &Registry, name: &str, subject: Option<&Digest>) -> String {
    let mut document = image("layer");
    document["annotations"] = json!({ "name": name });
    document["artifactType"] = json!(SBOM);
    if let Some(subject) = subject {
        document["subject"] = json!({ "mediaType": IMAGE, "digest": subject, "size": 7 });
    }
    let text = document.to_string();
    let digest = Digest::sha256(text.as_bytes()).to_string();
    assert_eq!(registry.put_manifest("a", &digest, IMAGE, &text).await.status(), 201);
    text
}

/// The tag that stands for a digest.
fn tag(subject: &Digest) -> String {
    let hex: String = subject.hex().chars().take(64).collect();
    format!("{}-{hex}", subject.algorithm().as_str())
}

/// Puts an index of these manifests under the tag; gives its text.
async fn index(registry: &Registry, tag: &str, manifests: &[&str]) -> String {
    let manifests: Vec<Value> = manifests.iter().map(|text| descriptor(text, IMAGE)).collect();
    let index = json!({ "schemaVersion": 2, "mediaType": INDEX, "manifests": manifests }).to_string();
    assert_eq!(registry.put_manifest("a", tag, INDEX, &index).await.status(), 201, "{tag}");
    index
}

async fn referrers(registry: &Registry, subject: &Digest) -> Vec<Value> {
    let response = registry.get(&format!("/v2/a/referrers/{subject}")).await;
    assert_eq!((response.status().as_u16(), header(&response, "content-type")), (200, INDEX));
    let body: Value = response.json().await.unwrap();
    body["manifests"].as_array().unwrap().clone()
}

#[tokio::test]
async fn of_a_list_under_a_tag_those_are_referrers_that_name_the_subject() {
    let registry = with_blobs().await;
    for algorithm in [Algorithm::Sha256, Algorithm::Sha512] {
        let (subject, another) = (Digest::of(algorithm, b"subject"), Digest::of(algorithm, b"another"));
        let right = push(&registry, "right", Some(&subject)).await;
        let (other, none) =
            (push(&registry, "other", Some(&another)).await, push(&registry, "none", None).await);
        index(&registry, &tag(&subject), &[&right, &other, &none]).await;
        let listed = referrers(&registry, &subject).await;
        assert_eq!((listed.len(), &listed[0]["artifactType"]), (1, &json!(SBOM)), "{listed:?}");
        assert_eq!(listed[0]["digest"], json!(Digest::sha256(right.as_bytes())));
        // It is listed once, and not after it was deleted.
        let digest = Digest::sha256(right.as_bytes());
        assert_eq!(registry.delete(&format!("/v2/a/manifests/{digest}")).await.status(), 202);
        assert_eq!(referrers(&registry, &subject).await, [] as [Value; 0]);
    }
}

#[tokio::test]
async fn an_image_under_the_tag_of_its_own_digest_has_no_referrers() {
    let registry = with_blobs().await;
    let (amd, arm) = (push(&registry, "amd", None).await, push(&registry, "arm", None).await);
    let both = index(&registry, "both", &[&amd, &arm]).await;
    let subject = Digest::sha256(both.as_bytes());
    index(&registry, &tag(&subject), &[&amd, &arm]).await;
    assert_eq!(referrers(&registry, &subject).await, [] as [Value; 0]);
    // A copy of some of its platforms under the name of the whole.
    index(&registry, &tag(&subject), &[&amd]).await;
    assert_eq!(referrers(&registry, &subject).await, [] as [Value; 0]);
    // An image of one platform.
    let alone = Digest::sha256(amd.as_bytes());
    assert_eq!(registry.put_manifest("a", &tag(&alone), IMAGE, &amd).await.status(), 201);
    assert_eq!(referrers(&registry, &alone).await, [] as [Value; 0]);
}
