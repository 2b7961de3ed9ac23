//! Tags under a minimum release age.

use trow_api_oci::cooldown::legacy::Converted;
use trow_api_oci::cooldown::{Approval, Consumer, DAY, Releases, key};
use trow_api_oci::records::Record;
use trow_api_oci::upstreams::PullError;
use trow_raft_types::{Command, Digest, Outcome, RecordChange, Reference, clock};

use super::fake::{IMAGE, Made, Mood, image, index};
use super::world::{World, name, until};

const POLICY: &str = "version: 1\ndefault: allow\nminimumReleaseAge: 3d\n";

/// Returns a cluster with this policy, which cached `old` as `app:1` ten days ago.
async fn cluster(policy: &str, old: &Made) -> World {
    let world = World::new().await;
    commit(&world, vec![Converted {}.put("", 0)]);
    world.propose_at(clock::now() - 10 * DAY);
    world.upstream.has("app", "1", old);
    world.get(1, "app", "1").await.unwrap();
    world.recorded("app", "1", old).await;
    world.propose_at(clock::now());
    set_policy(&world, policy);
    world
}

fn set_policy(world: &World, policy: &str) {
    assert_eq!(
        world.propose(Command::SetPolicy { base: None, document: policy.to_owned().into() }),
        Outcome::Done
    );
}

fn commit(world: &World, changes: Vec<RecordChange>) {
    assert_eq!(world.propose(Command::ChangeRecords { changes, audit: None }), Outcome::Done);
}

fn put(world: &World, made: &Made, record: &impl Record) {
    commit(world, vec![record.put(&key(name("app").as_stored(), &Reference::Digest(made.digest)), 0)]);
}

/// Ends the cooldown of a digest as the passage of time would.
fn age(world: &World, made: &Made) {
    let releases = Releases { view: &world.view(), name: &name("app"), now: clock::now() };
    let mut stored = releases.release(made.digest).unwrap();
    (stored.value.first, stored.value.last) = (Some(releases.now - 4 * DAY), releases.now - 4 * DAY);
    commit(world, vec![stored.value.put(&releases.digest_key(made.digest), stored.revision)]);
}

/// Returns the digest that all nodes serve for `app:1`, and whether they say that it is held back.
async fn served(world: &World) -> (Digest, bool) {
    let first = world.head(1, "app", "1").await.unwrap();
    for node in [1, 2, 3] {
        let pulled = world.get(node, "app", "1").await.unwrap();
        assert_eq!((pulled.digest, pulled.cooldown.is_some()), (first.digest, first.cooldown.is_some()));
    }
    (first.digest, first.cooldown.is_some())
}

async fn denied(world: &World, tag: &str, made: &Made) {
    for node in [1, 2, 3] {
        let error = world.head(node, "app", tag).await.unwrap_err();
        assert!(
            matches!(&error, PullError::InCooldown { digest, .. } if *digest == made.digest),
            "{error:?}"
        );
    }
}

async fn until_cached(world: &World, made: &Made) {
    until(|| world.view().manifest(name("app").as_stored(), &made.digest).unwrap().is_some()).await;
}

#[tokio::test]
async fn a_tag_is_held_back_until_the_upstream_confirms_it_after_the_cooldown() {
    let (old, new) = (image(&["old"]), image(&["new"]));
    let world = cluster(POLICY, &old).await;
    world.upstream.has("app", "1", &new);
    assert_eq!(served(&world).await, (old.digest, true));
    until_cached(&world, &new).await;
    let notice = world.get(2, "app", "1").await.unwrap().cooldown.unwrap();
    assert_eq!(notice, format!("{} is available in 2d 23h", new.digest));
    assert_eq!(world.get(2, "app", &new.digest.to_string()).await.unwrap().digest, new.digest);
    assert_eq!(world.tag("app", "1"), Some(old.digest));

    let requests = world.upstream.count("HEAD app/manifests/1");
    age(&world, &new);
    assert_eq!(served(&world).await, (new.digest, false));
    assert_eq!(world.upstream.count("HEAD app/manifests/1"), requests + 1);
    world.recorded("app", "1", &new).await;
}

#[tokio::test]
async fn a_release_that_is_withdrawn_or_replaced_during_its_cooldown_is_skipped() {
    let (old, bad, fixed) = (image(&["old"]), image(&["bad"]), image(&["fixed"]));
    for replacement in [Some(&old), Some(&fixed), None] {
        let world = cluster(POLICY, &old).await;
        world.upstream.has("app", "1", &bad);
        assert_eq!(served(&world).await, (old.digest, true));
        match replacement {
            Some(replacement) => world.upstream.has("app", "1", replacement),
            None => world.upstream.deletes("app", "1"),
        }
        age(&world, &bad);
        assert_eq!(
            served(&world).await,
            (old.digest, replacement.is_some_and(|it| it.digest == fixed.digest))
        );
        assert_eq!(world.tag("app", "1"), Some(old.digest));
    }
}

#[tokio::test]
async fn without_a_response_after_the_cooldown_the_tag_does_not_advance() {
    let (old, new) = (image(&["old"]), image(&["new"]));
    let mut world = cluster(POLICY, &old).await;
    world.upstream.has("app", "1", &new);
    world.upstream.has("app", "2", &new);
    assert_eq!(served(&world).await, (old.digest, true));
    denied(&world, "2", &new).await;
    age(&world, &new);
    world.upstream.mood(Mood::Fails(503));
    for _ in 0..2 {
        assert_eq!(served(&world).await, (old.digest, true));
        assert!(matches!(world.get(1, "app", "2").await, Err(PullError::Unavailable { .. })));
        world.restart(|_| ());
    }
}

#[tokio::test]
async fn a_head_request_starts_the_cooldown_of_a_new_tag() {
    let (old, new) = (image(&["old"]), image(&["new"]));
    let world = cluster(POLICY, &old).await;
    world.upstream.has("app", "2", &new);
    denied(&world, "2", &new).await;
    until_cached(&world, &new).await;
    assert_eq!(world.upstream.count("HEAD app/manifests/2"), 1);
    // A pull by digest must not record the tag either.
    world.get(1, "app", &new.digest.to_string()).await.unwrap();
    denied(&world, "2", &new).await;
    assert_eq!(world.tag("app", "2"), None);
    put(&world, &new, &Approval::default());
    assert_eq!(world.get(3, "app", "2").await.unwrap().digest, new.digest);
}

#[tokio::test]
async fn only_an_enforced_top_level_minimum_holds_tags_back() {
    let (old, new) = (image(&["old"]), image(&["new"]));
    let in_namespace = "version: 1\ndefault: allow\nnamespaces: [{match: [prod], minimumReleaseAge: 3d}]";
    for policy in [&format!("{POLICY}mode: warn"), in_namespace] {
        let world = cluster(policy, &old).await;
        world.upstream.has("app", "1", &new);
        assert_eq!(served(&world).await, (new.digest, false));
        world.recorded("app", "1", &new).await;
        set_policy(&world, POLICY);
        world.upstream.has("app", "1", &image(&["newest"]));
        assert_eq!(served(&world).await, (new.digest, true), "pulls keep what the tag had");
    }
}

#[tokio::test]
async fn a_tag_returns_to_its_previous_release_when_an_approval_is_revoked() {
    let (old, bad) = (image(&["old"]), image(&["bad"]));
    let world = cluster(POLICY, &old).await;
    put(&world, &bad, &Approval::default());
    world.upstream.has("app", "1", &bad);
    assert_eq!(served(&world).await, (bad.digest, false));
    world.recorded("app", "1", &bad).await;
    let releases = Releases { view: &world.view(), name: &name("app"), now: clock::now() };
    let removal = Approval::remove(releases.view, &releases.digest_key(bad.digest)).unwrap();
    commit(&world, [vec![removal], releases.revoke(bad.digest).unwrap()].concat());
    assert_eq!(served(&world).await, (old.digest, true));
    world.recorded("app", "1", &old).await;
}

#[tokio::test]
async fn a_tag_advances_to_a_replaced_release_that_another_tag_confirms() {
    let (old, patch, next) = (image(&["old"]), image(&["patch"]), image(&["next"]));
    let world = cluster(POLICY, &old).await;
    for release in [&patch, &next] {
        world.upstream.has("app", "1", release);
        world.passes(1000);
        assert_eq!(served(&world).await, (old.digest, true));
    }
    age(&world, &patch);
    assert_eq!(served(&world).await, (old.digest, true));
    world.upstream.has("app", "1.1", &patch);
    assert_eq!(world.get(1, "app", "1.1").await.unwrap().digest, patch.digest);
    assert_eq!(served(&world).await, (patch.digest, true));
    world.recorded("app", "1", &patch).await;
}

#[tokio::test]
async fn a_held_back_tag_keeps_its_digest_after_a_purge() {
    let (old, new) = (image(&["old"]), image(&["new"]));
    let world = cluster(POLICY, &old).await;
    world.upstream.has("app", "1", &new);
    assert_eq!(served(&world).await, (old.digest, true));
    until_cached(&world, &new).await;
    let (repo, digests) = (name("app").as_stored().clone(), vec![old.digest, new.digest]);
    assert_eq!(world.propose(Command::DropCached { repo, digests }), Outcome::Done);
    assert_eq!(served(&world).await, (old.digest, true));
}

#[tokio::test]
async fn without_a_quorum_a_tag_stays_held_back_and_is_not_refreshed_for_every_pull() {
    let (old, new) = (image(&["old"]), image(&["new"]));
    let world = cluster(POLICY, &old).await;
    world.upstream.has("app", "1", &new);
    assert_eq!(served(&world).await, (old.digest, true));
    age(&world, &new);
    world.quorum(false);
    let requests = world.upstream.count("HEAD app/manifests/1");
    assert_eq!(served(&world).await, (old.digest, true));
    assert_eq!(world.upstream.count("HEAD app/manifests/1"), requests + 1);
}

#[tokio::test]
async fn attachments_and_the_scanners_databases_are_never_held_back() {
    let (old, new) = (image(&["old"]), image(&["new"]));
    let world = cluster(POLICY, &old).await;
    for (repo, tag) in [("app", &*format!("sha256-{}.sig", old.digest.hex())), ("db", "2")] {
        world.upstream.has(repo, tag, &new);
        assert_eq!(world.get(1, repo, tag).await.unwrap().digest, new.digest);
    }
}

#[tokio::test]
async fn a_platform_inherits_the_age_and_approval_of_its_index_in_the_same_repository() {
    let platform = image(&["amd64"]);
    let old = index(&[&platform]);
    let world = cluster(POLICY, &old).await;
    put(&world, &old, &Approval::default());
    let age_in = |repo| {
        let releases = Releases { view: &world.view(), name: &name(repo), now: clock::now() };
        releases.age(platform.digest, Consumer::New).unwrap()
    };
    assert!(age_in("app").is_approved && age_in("app").age.unwrap().as_millis() >= u128::from(10 * DAY));
    assert_eq!((age_in("other").age, age_in("other").is_approved), (None, false));
}

#[tokio::test]
async fn a_release_that_was_rolled_back_while_there_was_no_minimum_does_not_return() {
    let (old, bad) = (image(&["old"]), image(&["bad"]));
    let world = cluster(POLICY, &old).await;
    put(&world, &bad, &Approval::default());
    for (release, policy) in [(&bad, "version: 1\ndefault: allow\n"), (&old, POLICY)] {
        world.upstream.has("app", "1", release);
        world.passes(1000);
        assert_eq!(served(&world).await, (release.digest, false));
        world.recorded("app", "1", release).await;
        set_policy(&world, policy);
    }
    world.upstream.has("app", "1", &image(&["new"]));
    world.passes(1000);
    assert_eq!(served(&world).await, (old.digest, true));
}

#[tokio::test]
async fn a_manifest_that_fails_validation_completes_its_cooldown_without_being_cached() {
    let world = cluster(POLICY, &image(&["old"])).await;
    let bytes = r#"{"schemaVersion":2,"annotations":{"a":null}}"#;
    let digest = world.upstream.says("app", "odd", IMAGE, bytes);
    let odd = Made { digest, media_type: IMAGE, bytes: bytes.into() };
    denied(&world, "odd", &odd).await;
    let first =
        Releases { view: &world.view(), name: &name("app"), now: 0 }.release(digest).unwrap().value.first;
    assert!(first.is_some());
    age(&world, &odd);
    assert_eq!(world.get(1, "app", "odd").await.unwrap().digest, digest);
    assert!(world.view().manifest(name("app").as_stored(), &digest).unwrap().is_none());
}
