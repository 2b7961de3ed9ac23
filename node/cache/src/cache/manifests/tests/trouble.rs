//! Upstreams that fail, nodes that die and lie, and a cluster without a quorum.

use std::time::{Duration, Instant};

use serde_json::json;
use trow_api_oci::upstreams::{PullError, PulledManifest};
use trow_raft_types::{Digest, NodeId};

use super::fake::{Mood, blob, image};
use super::world::{BOUND, World, name, until};
use crate::upstream::UpstreamSettings;

/// Moods in which an upstream gives no answer, and what is told of each.
const TROUBLE: [(Mood, &str); 5] = [
    (Mood::Fails(500), "500"),
    (Mood::Fails(503), "503"),
    (Mood::Fails(429), "429"),
    (Mood::Fails(401), ""),
    (Mood::Waits, "2 s"),
];

#[tokio::test]
async fn whatever_ails_the_upstream_what_is_cached_is_given_and_marked() {
    futures::future::join_all(TROUBLE.map(|(mood, why)| ails(mood, why))).await;
}

async fn ails(mood: Mood, why: &str) {
    let mut world = World::new().await;
    let made = image(&["config"]);
    world.upstream.has("app", "1", &made);
    world.get(1, "app", "1").await.unwrap();
    world.recorded("app", "1", &made).await;
    for restarted in [false, true] {
        if restarted {
            world.restart(|_| ());
        }
        world.passes(300);
        world.upstream.mood(mood);
        for node in [1, 2, 3] {
            let begun = Instant::now();
            let pulled = world.get(node, "app", "1").await.unwrap();
            assert_eq!(pulled.bytes, Some(made.bytes.clone()), "{mood:?}");
            let stale = pulled.stale.expect("it is not marked");
            assert!(stale.starts_with("upstream registry.test: ") && stale.contains(why), "{stale}");
            assert!(begun.elapsed() < BOUND / 2, "{mood:?}: {:?}", begun.elapsed());
        }
        world.upstream.mood(Mood::Answers);
        world.passes(300);
        until_fresh(&world).await;
    }
}

/// Once the upstream is back, answers are no longer marked.
async fn until_fresh(world: &World) {
    let bound = Instant::now() + BOUND;
    while world.get(1, "app", "1").await.unwrap().stale.is_some() {
        assert!(Instant::now() < bound, "it stays marked");
        tokio::time::sleep(Duration::from_millis(100)).await;
        // After a 429 the client of upstreams waits by the real clock; the cache then waits by the test's.
        world.passes(10);
    }
}

#[tokio::test]
async fn what_is_not_cached_is_unavailable_and_a_failing_upstream_is_left_alone() {
    let world = World::new().await;
    world.upstream.mood(Mood::Fails(503));
    let digest = image(&["x"]).digest.to_string();
    for reference in ["1", &digest] {
        for node in [1, 2, 3, 1] {
            for answer in [world.get(node, "app", reference).await, world.head(node, "app", reference).await]
            {
                match answer {
                    Err(PullError::Unavailable { why, retry }) => {
                        assert!(why.starts_with("upstream registry.test: "), "{why}");
                        assert!(retry > Duration::ZERO && retry <= Duration::from_secs(60), "{retry:?}");
                    }
                    other => panic!("{other:?}"),
                }
            }
        }
    }
    assert_eq!(world.upstream.asked().len(), 2, "{:?}", world.upstream.asked());
    world.upstream.mood(Mood::Answers);
    let made = image(&["config"]);
    world.upstream.has("app", "1", &made);
    world.passes(61);
    assert_eq!(world.get(1, "app", "1").await.unwrap().bytes, Some(made.bytes));
}

#[tokio::test]
async fn an_upstream_that_is_not_there_at_all_is_unavailable() {
    let world = World::with(|settings| {
        let nobody = std::net::TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap();
        for host in settings.hosts.values_mut() {
            host.endpoint = format!("http://{nobody}").parse().ok();
        }
    })
    .await;
    let answer = world.get(1, "app", "1").await;
    assert!(matches!(answer, Err(PullError::Unavailable { .. })), "{answer:?}");
}

/// What both are answered: the status that it becomes, the digest, and whether it is marked.
async fn alike(world: &World, node: u64, reference: &str) -> Result<(Digest, bool), String> {
    let told = |answer: Result<PulledManifest, PullError>| match answer {
        Ok(pulled) => Ok((pulled.digest, pulled.stale.is_some())),
        Err(error @ (PullError::NotFound | PullError::Offline)) => Err(error.to_string()),
        Err(PullError::Unavailable { .. }) => Err("unavailable".to_owned()),
        Err(error) => panic!("{error:?}"),
    };
    // A HEAD comes first, as runtimes ask; what a GET hears must not be what makes them alike.
    let head = told(world.head(node, "app", reference).await);
    let get = told(world.get(node, "app", reference).await);
    assert_eq!(head, get, "{reference} on {node}");
    head
}

#[tokio::test]
async fn a_head_is_answered_as_a_get_when_the_registry_is_gone() {
    for restarted in [false, true] {
        let mut world = World::new().await;
        let (made, moved, seen) = (image(&["config", "layer"]), image(&["other"]), image(&["seen"]));
        for (tag, made) in [("pulled", &made), ("again", &made), ("seen", &seen)] {
            world.upstream.has("app", tag, made);
        }
        world.get(1, "app", "pulled").await.unwrap();
        world.recorded("app", "pulled", &made).await;
        // Of these a HEAD was answered, and nothing fetched.
        for tag in ["again", "seen"] {
            world.head(2, "app", tag).await.unwrap();
        }
        world.recorded("app", "again", &made).await;
        if restarted {
            world.restart(|_| ());
        }
        world.upstream.mood(Mood::Fails(503));
        // The response for an uncached manifest is reused for 5 seconds.
        for passes in [5, 1, 300] {
            world.passes(passes);
            for node in [1, 2, 3] {
                // None of its layers is here, and nobody asks whether they are.
                for tag in ["pulled", "again"] {
                    let (digest, stale) = alike(&world, node, tag).await.unwrap();
                    assert_eq!((digest, stale || passes < 300), (made.digest, true), "{tag}");
                }
                for missing in ["seen", "never", &seen.digest.to_string(), &moved.digest.to_string()] {
                    assert_eq!(alike(&world, node, missing).await, Err("unavailable".to_owned()));
                }
            }
        }
    }
}

#[tokio::test]
async fn without_a_quorum_a_pull_goes_on_unrecorded() {
    let world = World::new().await;
    world.quorum(false);
    let made = image(&["config", "layer"]);
    world.upstream.has("app", "1", &made);
    for node in [1, 2, 3] {
        for reference in ["1", &made.digest.to_string()] {
            let pulled = world.get(node, "app", reference).await.unwrap();
            assert_eq!((pulled.bytes, pulled.stale), (Some(made.bytes.clone()), None));
        }
        let (digest, size) = blob("layer");
        assert_eq!(world.listed(node, "app", &digest).await.unwrap(), Some(size));
    }
    assert_eq!(world.tag("app", "1"), None);
    assert_eq!(world.upstream.asked().len(), 2, "{:?}", world.upstream.asked());
    // It is recorded once there is a quorum again, without anybody asking.
    world.quorum(true);
    world.recorded("app", "1", &made).await;
}

#[tokio::test]
async fn when_the_state_takes_no_more_a_pull_goes_on_unrecorded() {
    let world = World::new().await;
    world.full(true);
    let made = image(&["config", "layer"]);
    world.upstream.has("app", "1", &made);
    for node in [1, 2, 3] {
        for reference in ["1", &made.digest.to_string()] {
            let pulled = world.get(node, "app", reference).await.unwrap();
            assert_eq!((pulled.bytes, pulled.stale), (Some(made.bytes.clone()), None));
        }
        let (digest, size) = blob("layer");
        assert_eq!(world.listed(node, "app", &digest).await.unwrap(), Some(size));
    }
    assert_eq!(world.upstream.asked().len(), 2, "{:?}", world.upstream.asked());
    assert_eq!(world.view().manifest(name("app").as_stored(), &made.digest).unwrap(), None);
    // Once there is room it is recorded when somebody asks for it, after a while.
    world.full(false);
    world.passes(61);
    for node in [1, 2, 3] {
        world.get(node, "app", &made.digest.to_string()).await.unwrap();
    }
    until(|| world.view().manifest(name("app").as_stored(), &made.digest).unwrap().is_some()).await;
    assert_eq!(world.upstream.asked().len(), 2, "{:?}", world.upstream.asked());
}

#[tokio::test]
async fn the_next_node_does_it_when_the_fetcher_is_gone() {
    let world = World::new().await;
    let (fetcher, other) = world.fetcher("app");
    let third = 6 - fetcher - other;
    let made = image(&["config"]);
    world.upstream.has("app", "1", &made);
    // It is gone without anybody having noticed: the call itself fails.
    world.get(other, "app", "1").await.unwrap();
    world.net.down(NodeId(fetcher));
    for node in [other, third] {
        assert_eq!(world.get(node, "app", "1").await.unwrap().bytes, Some(made.bytes.clone()));
    }
    let heads = world.upstream.count("HEAD app/manifests/1");
    assert_eq!(heads, 2, "one by each fetcher");
}

#[tokio::test]
async fn a_peer_that_gives_other_bytes_is_not_believed() {
    let world = World::new().await;
    let (fetcher, other) = world.fetcher("app");
    let made = image(&["config"]);
    world.upstream.has("app", "1", &made);
    world.net.lies(NodeId(fetcher));
    for reference in ["1", &made.digest.to_string()] {
        let pulled = world.get(other, "app", reference).await.unwrap();
        assert_eq!(pulled.bytes, Some(made.bytes.clone()), "by {reference}");
    }
    assert!(world.net.calls.lock().iter().any(|call| *call == format!("{fetcher} /cache/manifest")));
}

#[tokio::test]
async fn a_revalidation_moves_the_cached_tag_within_its_ttl_and_an_outage_does_not_move_it_back() {
    let world = World::new().await;
    let (_, other) = world.fetcher("app");
    let (old, new) = (image(&["old"]), image(&["new"]));
    let (app, tag) = (name("app"), super::world::named("1"));
    let revalidated = async || world.node(other).revalidating().manifest(&app, &tag, false).await.unwrap();
    world.upstream.has("app", "1", &old);
    assert_eq!(revalidated().await.digest, old.digest);
    world.recorded("app", "1", &old).await;

    world.upstream.has("app", "1", &new);
    world.passes(3);
    assert_eq!(world.get(other, "app", "1").await.unwrap().digest, old.digest);
    assert_eq!(revalidated().await.digest, new.digest);
    world.recorded("app", "1", &new).await;

    world.upstream.mood(Mood::Fails(503));
    world.passes(3);
    let pulled = revalidated().await;
    assert!(pulled.stale.is_some());
    assert_eq!(pulled.digest, world.get(other, "app", "1").await.unwrap().digest);
    assert_eq!(world.tag("app", "1"), Some(new.digest));
}

#[tokio::test]
async fn bytes_that_are_there_already_do_not_travel() {
    let world = World::new().await;
    let (_, other) = world.fetcher("app");
    let made = image(&["config"]);
    world.upstream.has("app", "1", &made);
    world.get(other, "app", "1").await.unwrap();
    world.recorded("app", "1", &made).await;
    // Liars change bytes: what the asker has itself arrives whole.
    let question = trow_blobs::peers::wire::ManifestRequest {
        repo: name("app").as_stored().clone(),
        reference: super::world::named("1").into(),
        head: false,
        have: Some(made.digest),
        for_user: false,
        revalidate: false,
    };
    let told = world.node(other).serve_peer(question).await.unwrap();
    assert!(told.len() < made.bytes.len() + 300 && told.ends_with(b"\n"));
    assert_eq!(world.get(other, "app", "1").await.unwrap().bytes, Some(made.bytes));
}

#[tokio::test]
async fn a_tag_that_moved_stays_until_the_new_manifest_is_here() {
    let world = World::new().await;
    let (old, new) = (image(&["old"]), image(&["new"]));
    world.upstream.has("app", "1", &old);
    world.get(1, "app", "1").await.unwrap();
    world.recorded("app", "1", &old).await;
    world.passes(300);
    // The tag names a manifest that the registry does not give.
    world.upstream.has("app", "1", &new);
    world.upstream.deletes("app", &new.digest.to_string());
    let pulled = world.get(1, "app", "1").await.unwrap();
    assert_eq!(pulled.bytes, Some(old.bytes));
    assert!(pulled.stale.unwrap().contains("does not serve"));
    world.upstream.has("app", "1", &new);
    world.passes(300);
    assert_eq!(world.get(1, "app", "1").await.unwrap().bytes, Some(new.bytes));
}

#[tokio::test]
async fn settings_that_deny_a_repository_deny_what_is_cached_of_it() {
    let mut world = World::new().await;
    let made = image(&["config"]);
    world.upstream.has("app", "1", &made);
    world.get(1, "app", "1").await.unwrap();
    world.recorded("app", "1", &made).await;
    world.restart(|settings| settings.repositories.deny = vec!["registry.test/app".parse().unwrap()]);
    for reference in ["1", &made.digest.to_string()] {
        let answer = world.get(2, "app", reference).await;
        assert!(matches!(answer, Err(PullError::Denied(_))), "{answer:?}");
    }
}

#[tokio::test]
async fn who_asks_again_within_seconds_is_told_what_the_first_was_told() {
    let world = World::new().await;
    world.upstream.mood(Mood::Fails(403));
    for _ in 0..2 {
        let answer = world.get(1, "app", "1").await;
        assert!(matches!(answer, Err(PullError::Denied(_))), "{answer:?}");
    }
}

#[tokio::test]
async fn a_fetcher_with_credentials_tells_nothing_to_a_node_that_does_not_know_of_them_yet() {
    let mut world = World::new().await;
    let (fetcher, other) = world.fetcher("app");
    let made = image(&["config"]);
    world.upstream.has("app", "1", &made);
    world.upstream.lists("app/tags/list", &json!({ "name": "app", "tags": ["1"] }));
    world.upstream.mood(Mood::RequiresLogin);
    let file = tempfile::NamedTempFile::new().unwrap();
    let login = r#"{"auths": {"registry.test": {"username": "u", "password": "p"}}}"#;
    std::fs::write(file.path(), login).unwrap();
    let login = |settings: &mut UpstreamSettings| {
        settings.hosts.values_mut().for_each(|host| host.auth_file = Some(file.path().to_owned()));
    };
    world.roll_out(&[fetcher], login);
    // It stays in the memory of the fetcher.
    world.quorum(false);
    let by_digest = made.digest.to_string();
    for reference in ["1", &by_digest] {
        for answer in [world.get(other, "app", reference).await, world.head(other, "app", reference).await] {
            assert!(matches!(answer, Err(PullError::LoginNeeded)), "{reference}: {answer:?}");
        }
    }
    let list = world.lists(other).tags(&name("app"), None, None).await;
    assert!(matches!(list, Err(PullError::LoginNeeded)), "{list:?}");
    // Whoever comes to the fetcher itself has shown who it is.
    assert_eq!(world.get(fetcher, "app", "1").await.unwrap().bytes, Some(made.bytes.clone()));
    let (config, _) = blob("config");
    let repo = name("app").as_stored().clone();
    world.cache(fetcher, "config", &repo).await;
    let of_other = &world.node(other).peers;
    for for_user in [false, true] {
        let size = of_other.size_if_listed(NodeId(fetcher), &repo, &config, for_user).await.unwrap();
        assert_eq!(size.is_some(), for_user);
        let has = of_other.has(NodeId(fetcher), &[config], Some(&repo), for_user).await.unwrap();
        assert_eq!(has, [for_user]);
    }
    // Once both know, both tell.
    world.roll_out(&[fetcher, other], login);
    assert_eq!(world.get(other, "app", "1").await.unwrap().bytes, Some(made.bytes));
    assert!(world.lists(other).tags(&name("app"), None, None).await.is_ok());
}

#[test]
fn what_an_older_build_asks_is_for_everybody() {
    let question =
        r#"{"repo": "f/registry.test/app", "reference": {"tag": "1"}, "head": true, "have": null}"#;
    let question: trow_blobs::peers::wire::ManifestRequest = serde_json::from_str(question).unwrap();
    assert!(!question.for_user);
}
