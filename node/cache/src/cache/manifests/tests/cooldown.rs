//! Tags under a minimum release age.

use std::time::Duration;

use trow_api_oci::cooldown::{
    Approval, Cooldown, ReleaseDate, Withdrawal, key, release_age, tagged_release_age,
};
use trow_api_oci::records::Record;
use trow_api_oci::upstreams::PullError;
use trow_api_policy::image_policy::RELEASE_AGE_MAX;
use trow_raft_types::{Command, Digest, Outcome, Reference, clock};

use super::fake::{Made, Mood, image, index};
use super::world::{World, name, until};
use crate::cooldown::cleanup::expired;

const DAY: u64 = 24 * 3_600_000;
const POLICY: &str = "version: 1\ndefault: allow\nminimumReleaseAge: 3d\n";

/// Returns a cluster with this policy, which cached `old` as `app:1` ten days ago.
async fn cluster(policy: &str, old: &Made) -> World {
    let world = World::new().await;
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

fn put(world: &World, made: &Made, record: &impl Record) {
    let changes = vec![record.put(&key(name("app").as_stored(), &Reference::Digest(made.digest)), 0)];
    assert_eq!(world.propose(Command::ChangeRecords { changes, audit: None }), Outcome::Done);
}

/// Ends the cooldown of a digest as the passage of time would.
fn age(world: &World, made: &Made) {
    put(world, made, &ReleaseDate { published: clock::now() - 4 * DAY, at: clock::now() });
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
    assert_eq!(world.view().record_summary(Cooldown::KIND).unwrap().count, 0);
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
        assert_eq!(served(&world).await, (old.digest, false));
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
        // The tag does not move back, so both of its digests are now in cooldown.
        set_policy(&world, POLICY);
        denied(&world, "1", &new).await;
    }
}

#[tokio::test]
async fn a_withdrawn_release_that_a_tag_advanced_to_early_is_not_served_after_its_cooldown() {
    let (old, bad, fixed) = (image(&["old"]), image(&["bad"]), image(&["fixed"]));
    for (is_replaced, is_seen_in_time) in [(true, true), (true, false), (false, true), (false, false)] {
        let mut world = cluster(&format!("{POLICY}mode: warn"), &old).await;
        world.upstream.has("app", "1", &bad);
        assert_eq!(served(&world).await, (bad.digest, false));
        world.recorded("app", "1", &bad).await;
        set_policy(&world, POLICY);
        match is_replaced {
            true => world.upstream.has("app", "1", &fixed),
            false => world.upstream.deletes("app", "1"),
        }
        if is_seen_in_time {
            world.get(1, "app", "1").await.unwrap_err();
        }
        age(&world, &bad);
        denied(&world, "1", if is_replaced { &fixed } else { &bad }).await;
        world.upstream.mood(Mood::Fails(503));
        world.restart(|_| ());
        denied(&world, "1", &bad).await;
        put(&world, &bad, &Approval::default());
        assert_eq!(served(&world).await, (bad.digest, false));
    }
}

/// Returns a cluster in `warn` mode whose tag advanced to `new`, and for which the upstream then returned 404.
async fn cluster_after_404(new: &Made) -> World {
    let world = cluster(&format!("{POLICY}mode: warn"), &image(&["old"])).await;
    world.upstream.has("app", "1", new);
    assert_eq!(served(&world).await, (new.digest, false));
    world.recorded("app", "1", new).await;
    world.upstream.deletes("app", "1");
    world.passes(1000);
    assert_eq!(served(&world).await, (new.digest, false));
    assert_eq!(world.view().record_summary(Withdrawal::KIND).unwrap().count, 1);
    world
}

/// Restores the upstream's tag after a 404, and starts its refresh, which runs in the background.
async fn republish(world: &World, made: &Made) {
    world.upstream.has("app", "1", made);
    world.passes(1000);
    drop(world.head(1, "app", "1").await);
}

#[tokio::test]
async fn a_mistaken_404_deletes_no_tag_and_is_undone_by_the_next_response() {
    let new = image(&["new"]);
    let world = cluster_after_404(&new).await;
    assert_eq!(world.tag("app", "1"), Some(new.digest));
    age(&world, &new);
    set_policy(&world, POLICY);
    denied(&world, "1", &new).await;
    republish(&world, &new).await;
    until(|| world.view().record_summary(Withdrawal::KIND).unwrap().count == 0).await;
    assert_eq!(served(&world).await, (new.digest, false));
}

#[tokio::test]
async fn a_withdrawal_counts_again_when_an_approval_is_revoked() {
    let (old, bad) = (image(&["old"]), image(&["bad"]));
    let world = cluster(POLICY, &old).await;
    put(&world, &bad, &Approval::default());
    world.upstream.has("app", "1", &bad);
    assert_eq!(served(&world).await, (bad.digest, false));
    world.recorded("app", "1", &bad).await;
    age(&world, &bad);
    world.upstream.deletes("app", "1");
    world.passes(1000);
    assert_eq!(served(&world).await, (bad.digest, false));
    let key = key(name("app").as_stored(), &Reference::Digest(bad.digest));
    let revision = Approval::get(&world.view(), &key).unwrap().unwrap().revision;
    let changes = vec![Approval::KIND.change(&key, revision, None)];
    assert_eq!(world.propose(Command::ChangeRecords { changes, audit: None }), Outcome::Done);
    denied(&world, "1", &bad).await;
}

#[tokio::test]
async fn a_withdrawn_release_keeps_the_namespace_minimums_that_it_completed() {
    let policy = "version: 1\ndefault: allow\nnamespaces: [{match: [dev], minimumReleaseAge: 3d}, \
                  {match: [prod], minimumReleaseAge: 21d}]";
    let (new, tag) = (image(&["new"]), "1".parse().unwrap());
    let world = cluster(policy, &image(&["old"])).await;
    world.upstream.has("app", "1", &new);
    assert_eq!(served(&world).await, (new.digest, false));
    world.recorded("app", "1", &new).await;
    age(&world, &new);
    world.passes(1000);
    served(&world).await;
    world.upstream.deletes("app", "1");
    world.passes(1000);
    served(&world).await;
    let later = clock::now() + 30 * DAY;
    let age =
        tagged_release_age(&world.view(), name("app").as_stored(), Some(&tag), new.digest, later).unwrap();
    assert!(age.satisfies(Duration::from_millis(3 * DAY)) && !age.satisfies(RELEASE_AGE_MAX), "{age:?}");
}

#[tokio::test]
async fn a_withdrawal_is_kept_until_its_tag_moves_or_its_approval_expires() {
    let (new, fixed) = (image(&["new"]), image(&["fixed"]));
    let expires = |world: &World, days| {
        let changes = expired(&world.view(), clock::now() + days * DAY).unwrap();
        changes.iter().any(|change| change.kind == Withdrawal::KIND.name)
    };
    let world = cluster_after_404(&new).await;
    assert!(!expires(&world, 100));
    put(&world, &new, &Approval::default());
    assert_eq!((expires(&world, 20), expires(&world, 22)), (false, true));
    republish(&world, &fixed).await;
    world.recorded("app", "1", &fixed).await;
    assert!(expires(&world, 0));
}

#[tokio::test]
async fn a_longer_minimum_in_a_namespace_does_not_deny_a_release_that_pulls_may_use() {
    let (old, current, new) = (image(&["old"]), image(&["current"]), image(&["new"]));
    let world =
        cluster(&format!("{POLICY}namespaces: [{{match: [prod], minimumReleaseAge: 21d}}]"), &old).await;
    world.upstream.has("app", "1", &current);
    assert_eq!(served(&world).await, (old.digest, true));
    age(&world, &current);
    assert_eq!(served(&world).await, (current.digest, false));
    world.recorded("app", "1", &current).await;
    world.upstream.has("app", "1", &new);
    world.passes(1000);
    assert_eq!(served(&world).await, (current.digest, true));
    // A deleted tag is another matter, because the namespace would admit the release later.
    world.upstream.deletes("app", "1");
    world.passes(1000);
    assert_eq!(served(&world).await, (current.digest, false));
    let (tag, later) = ("1".parse().unwrap(), clock::now() + 30 * DAY);
    let age = tagged_release_age(&world.view(), name("app").as_stored(), Some(&tag), current.digest, later);
    assert!(!age.unwrap().satisfies(RELEASE_AGE_MAX));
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
    let age_in =
        |repo| release_age(&world.view(), name(repo).as_stored(), platform.digest, clock::now()).unwrap();
    assert!(age_in("app").is_approved && age_in("app").age.unwrap().as_millis() >= u128::from(10 * DAY));
    assert_eq!((age_in("other").age, age_in("other").is_approved), (None, false));
}

#[tokio::test]
async fn records_expire_once_no_minimum_depends_on_them() {
    let (old, new, unrecorded) = (image(&["old"]), image(&["new"]), image(&["unrecorded"]));
    let world = cluster(POLICY, &old).await;
    world.upstream.has("app", "2", &new);
    denied(&world, "2", &new).await;
    age(&world, &new);
    put(&world, &old, &Approval::default());
    put(&world, &unrecorded, &Approval::default());
    let kinds = |days| -> Vec<String> {
        expired(&world.view(), clock::now() + days * DAY)
            .unwrap()
            .into_iter()
            .map(|change| change.kind)
            .collect()
    };
    assert_eq!(kinds(10), [""; 0]);
    assert_eq!(kinds(12), ["cooldown-approval"]);
    assert_eq!(kinds(22), ["cooldown", "release-date", "cooldown-approval"]);
}
