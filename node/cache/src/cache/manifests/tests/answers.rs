//! Manifests that are not as pushed ones must be.

use trow_api_oci::upstreams::PullError;

use super::fake::{IMAGE, Mood, image, index};
use super::world::{World, name};

#[tokio::test]
async fn what_cannot_be_read_is_served_as_it_came_and_not_recorded() {
    let world = World::new().await;
    for (tag, media_type, bytes) in [
        ("twice", super::fake::IMAGE, "{\"schemaVersion\":2,\"schemaVersion\":2}"),
        ("future", "application/vnd.example.manifest.v9+json", "{\"schemaVersion\":9}"),
        ("text", super::fake::IMAGE, "hello"),
    ] {
        let digest = world.upstream.says("app", tag, media_type, bytes);
        for node in [1, 2, 3] {
            for reference in [tag, &digest.to_string()] {
                let pulled = world.get(node, "app", reference).await.unwrap();
                assert_eq!((pulled.digest, pulled.media_type.as_str()), (digest, media_type));
                assert_eq!(pulled.bytes.as_deref(), Some(bytes.as_bytes()));
            }
        }
        assert_eq!(world.tag("app", tag), None);
        assert!(world.view().manifest(name("app").as_stored(), &digest).unwrap().is_none());
        assert_eq!(world.upstream.count(&format!("GET app/manifests/{digest}")), 1, "{tag}");
    }
}

#[tokio::test]
async fn a_manifest_that_comes_as_text_is_told_of_and_kept_as_what_it_is() {
    let world = World::new().await;
    for (turn, sent_as) in
        ["text/plain", "application/json", "application/octet-stream"].into_iter().enumerate()
    {
        let made = image(&[sent_as, "layer"]);
        let tag = format!("v{turn}");
        world.upstream.has("app", &tag, &super::fake::Made { media_type: sent_as, ..made.clone() });
        // Runtimes go by what a HEAD says.
        for node in [1, 2, 3] {
            let head = world.head(node, "app", &tag).await.unwrap();
            assert_eq!((head.digest, head.media_type.as_str(), head.bytes), (made.digest, IMAGE, None));
            let pulled = world.get(node, "app", &made.digest.to_string()).await.unwrap();
            assert_eq!((pulled.media_type.as_str(), pulled.bytes), (IMAGE, Some(made.bytes.clone())));
        }
        world.recorded("app", &tag, &made).await;
        assert_eq!(world.upstream.count(&format!("GET app/manifests/{}", made.digest)), 1, "{sent_as}");
        // That it did not move costs a HEAD.
        world.passes(300);
        assert_eq!(world.head(1, "app", &tag).await.unwrap().media_type, IMAGE);
        assert_eq!(world.upstream.count(&format!("GET app/manifests/{}", made.digest)), 1, "{sent_as}");
    }
    let both = index(&[&image(&["x"])]);
    world.upstream.has("app", "index", &super::fake::Made { media_type: "text/plain", ..both.clone() });
    assert_eq!(world.get(2, "app", "index").await.unwrap().media_type, both.media_type);
    world.recorded("app", "index", &both).await;
    world.upstream.mood(Mood::Fails(503));
    world.passes(300);
    assert_eq!(world.get(3, "app", "v0").await.unwrap().media_type, IMAGE);
}

#[tokio::test]
async fn dockers_first_schema_is_refused_and_it_is_said_why() {
    let world = World::new().await;
    let first = "application/vnd.docker.distribution.manifest.v1+prettyjws";
    let digest = world.upstream.says("app", "old", first, "{\"schemaVersion\":1}");
    for node in [1, 2] {
        for reference in ["old", &digest.to_string()] {
            for answer in [world.head(node, "app", reference).await, world.get(node, "app", reference).await]
            {
                match answer {
                    Err(PullError::Bad(why)) => assert!(why.contains("schema version 1"), "{why}"),
                    // It is not asked for again at once.
                    Err(PullError::Unavailable { why, .. }) => {
                        assert!(why.contains("schema version 1"), "{why}")
                    }
                    other => panic!("{reference}: {other:?}"),
                }
            }
        }
    }
}
