//! Adding signatures to a tag that cannot otherwise be moved.

use serde_json::{Value, json};
use trow_raft_types::Command;

use crate::retention::{apply, digest, index};
use crate::support::{CONFIG, IMAGE, Registry, descriptor, image};

const SIGNATURE: &str = "application/vnd.dev.cosign.simplesigning.v1+json";
const POLICIES: [&str; 2] = [
    "rules: [{who: [anyone], can: [push], repos: [app]}]\nimmutable: [{repos: [app], tags: ['*']}]",
    "rules: [{who: [anyone], can: [create], repos: [app]}]",
];

/// Returns a registry with the image `app:v1`, that image's manifest, and its referrers tag.
async fn start(policy: &str) -> (Registry, String, String) {
    let registry = Registry::start().await;
    apply(&registry, Command::SetAccess { base: None, document: format!("version: 1\n{policy}").into() })
        .await;
    let image = registry.push_image("app", "v1", "payload").await;
    let tag = format!("sha256-{}", digest(&image).hex());
    (registry, image, tag)
}

/// Returns a manifest with a signature for each of `keys`. They share a payload, as those of cosign do.
fn signatures(keys: &[&str]) -> Value {
    let layer = |key: &&str| {
        let mut layer = descriptor("payload", SIGNATURE);
        layer["annotations"] = json!({ "dev.cosignproject.cosign/signature": format!("{key:A>4}") });
        layer
    };
    let layers: Vec<Value> = keys.iter().map(layer).collect();
    json!({ "schemaVersion": 2, "mediaType": IMAGE, "config": descriptor("{}", CONFIG), "layers": layers })
}

async fn put(registry: &Registry, reference: &str, manifest: &Value) -> u16 {
    let kind = manifest["mediaType"].as_str().unwrap_or(IMAGE);
    registry.put_manifest("app", reference, kind, &manifest.to_string()).await.status().as_u16()
}

#[tokio::test]
async fn signatures_can_be_added_but_not_removed_changed_or_buried() {
    // The client is anonymous, so it gets a challenge where a login could help.
    for (policy, denied) in POLICIES.into_iter().zip([403, 401]) {
        let (registry, _, subject) = start(policy).await;
        let tag = format!("{subject}.sig");
        for keys in [&["a"][..], &["a", "b"], &["a", "b", "c"]] {
            assert_eq!(put(&registry, &tag, &signatures(keys)).await, 201, "{keys:?}");
        }
        let extended = |change: fn(&mut Value)| {
            let mut manifest = signatures(&["a", "b", "c", "d"]);
            change(&mut manifest);
            manifest
        };
        let rejected = [
            signatures(&["a", "b"]),
            signatures(&["a", "x", "c", "d"]),
            signatures(&["d", "a", "b", "c"]),
            signatures(&[&["a", "b", "c"][..], &["x"; 64]].concat()),
            extended(|manifest| manifest["layers"][3]["mediaType"] = "application/x-tar".into()),
            extended(|manifest| manifest["layers"][3]["annotations"]["pad"] = "x".repeat(1 << 20).into()),
            extended(|manifest| manifest["layers"][3]["data"] = "!".into()),
            extended(|manifest| manifest["layers"][3]["platform"] = "x".into()),
            extended(|manifest| manifest["config"]["annotations"] = 5.into()),
            extended(|manifest| manifest["artifactType"] = "application/x-other".into()),
        ];
        for (case, manifest) in rejected.iter().enumerate() {
            assert_eq!(put(&registry, &tag, manifest).await, denied, "case {case}");
        }
        let valid = extended(|_| ());
        assert_eq!(put(&registry, &format!("{tag}?tag=v1"), &valid).await, denied);
        assert_eq!(put(&registry, &tag, &valid).await, 201);
    }
}

#[tokio::test]
async fn layers_cannot_be_added_to_an_image_whatever_its_tag() {
    let (registry, text, own_digest) = start(POLICIES[0]).await;
    let (old, mut new): (Value, Value) = (serde_json::from_str(&text).unwrap(), image("payload"));
    new["layers"] = json!([old["layers"][0], descriptor("payload", SIGNATURE)]);
    for tag in [own_digest, format!("sha256-{}.sig", digest("other").hex()), "v2".to_owned()] {
        assert_eq!([put(&registry, &tag, &old).await, put(&registry, &tag, &new).await], [201, 403], "{tag}");
    }
    assert_eq!(put(&registry, "v3", &signatures(&["a"])).await, 201);
    assert_eq!(put(&registry, "v3", &signatures(&["a", "b"])).await, 403);
}

#[tokio::test]
async fn an_index_of_referrers_can_gain_only_referrers() {
    let (registry, text, tag) = start(POLICIES[1]).await;
    let mut referrers = Vec::new();
    for key in ["a", "b"] {
        let mut referrer = signatures(&[key]);
        referrer["subject"] = descriptor(&text, IMAGE);
        referrers.push(crate::retention::put(&registry, None, &referrer).await);
    }
    let (a, b) = (referrers[0].as_str(), referrers[1].as_str());
    for (parts, status) in [(&[a][..], 201), (&[a, &text], 401), (&[b], 401), (&[a, b], 201)] {
        assert_eq!(put(&registry, &tag, &index(parts)).await, status);
    }
}
