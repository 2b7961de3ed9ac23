//! Tags and referrers, relayed and from what is cached.

use serde_json::{Value, json};
use trow_api_oci::upstreams::{PullError, UpstreamList};

use super::fake::{Fake, Made, Mood, image, index, referrer};
use super::world::{World, name, soon, until};

fn json_of(relayed: &UpstreamList) -> Value {
    serde_json::from_slice(&relayed.json).unwrap()
}

#[tokio::test]
async fn tags_are_the_upstreams_and_in_an_outage_those_that_are_cached() {
    let world = World::new().await;
    world.upstream.lists("app/tags/list", &json!({ "name": "app", "tags": ["1", "2", "3", "4"] }));
    let made = image(&["config"]);
    for tag in ["1", "2", "3"] {
        world.upstream.has("app", tag, &made);
        world.get(1, "app", tag).await.unwrap();
        world.recorded("app", tag, &made).await;
    }
    let tags = async |n, last| soon(world.lists(2).tags(&name("app"), n, last)).await;
    let relayed = tags(None, None).await.unwrap();
    assert_eq!((json_of(&relayed)["tags"].clone(), relayed.stale), (json!(["1", "2", "3", "4"]), None));

    world.upstream.mood(Mood::Fails(503));
    let cached = tags(None, None).await.unwrap();
    assert_eq!((json_of(&cached)["tags"].clone(), cached.next), (json!(["1", "2", "3"]), None));
    assert!(cached.stale.unwrap().starts_with("upstream registry.test: "));
    let page = tags(Some(2), None).await.unwrap();
    assert_eq!((json_of(&page)["tags"].clone(), page.next.as_deref()), (json!(["1", "2"]), Some("2")));
    let page = tags(Some(2), Some("2")).await.unwrap();
    assert_eq!((json_of(&page)["tags"].clone(), page.next), (json!(["3"]), None));
    let nothing = soon(world.lists(2).tags(&name("other"), None, None)).await;
    assert!(matches!(nothing, Err(PullError::Unavailable { .. })), "{nothing:?}");
    world.upstream.mood(Mood::Answers);
    let unknown = soon(world.lists(2).tags(&name("other"), None, None)).await;
    assert!(matches!(unknown, Err(PullError::NotFound)), "{unknown:?}");
}

#[tokio::test]
async fn many_who_ask_at_once_on_all_nodes_cost_one_request_for_each_list() {
    let world = World::new().await;
    let (subject, wanted) = (image(&["config"]), json!({ "name": "app", "tags": ["1", "2"] }));
    let referrers = format!("app/referrers/{}", subject.digest);
    world.upstream.lists("app/tags/list", &wanted);
    world.upstream.lists(&referrers, &serde_json::from_slice(&index(&[&subject]).bytes).unwrap());
    world.upstream.mood(Mood::Waits);
    let mut requests = tokio::task::JoinSet::new();
    for n in 0..90u64 {
        let (lists, subject) = (world.lists(n % 3 + 1).clone(), subject.digest);
        requests.spawn(async move {
            match n / 3 % 2 {
                0 => lists.tags(&name("app"), None, None).await.unwrap(),
                _ => lists.referrers(&name("app"), &subject, None).await.unwrap(),
            }
        });
    }
    let (tags, referrers) = ("GET app/tags/list".to_owned(), format!("GET {referrers}"));
    until(|| world.upstream.asked().len() >= 2).await;
    // One thread runs all of them: whoever has not asked yet does so before this goes on.
    for _ in 0..1000 {
        tokio::task::yield_now().await;
    }
    world.upstream.mood(Mood::Answers);
    let mut both = std::collections::BTreeMap::<Vec<u8>, usize>::new();
    while let Some(relayed) = soon(requests.join_next()).await {
        *both.entry(relayed.unwrap().json.to_vec()).or_default() += 1;
    }
    assert_eq!(both.into_values().collect::<Vec<_>>(), [45, 45]);
    let mut asked = world.upstream.asked();
    asked.sort();
    assert_eq!(asked, [referrers, tags]);
    // Nothing of it is kept.
    let again = soon(world.lists(1).tags(&name("app"), None, None)).await.unwrap();
    assert_eq!((json_of(&again), world.upstream.asked().len()), (wanted, 3));
}

fn shown(relayed: &UpstreamList) -> Vec<String> {
    let list = json_of(relayed)["manifests"].as_array().unwrap().clone();
    list.iter().map(|one| one["digest"].as_str().unwrap().to_owned()).collect()
}

fn texts(made: &[&Made]) -> Vec<String> {
    let mut all: Vec<_> = made.iter().map(|made| made.digest.to_string()).collect();
    all.sort();
    all
}

async fn pulled(world: &World, upstream: &Fake, tag: &str, made: &Made) {
    upstream.has("app", tag, made);
    world.get(1, "app", tag).await.unwrap();
    world.recorded("app", tag, made).await;
}

#[tokio::test]
async fn referrers_are_relayed_or_found_under_their_tag_or_in_the_cache() {
    let world = World::new().await;
    let subject = image(&["config"]);
    let (signature, bill) = (referrer(&subject, "sig"), referrer(&subject, "sbom"));
    let tag = format!("sha256-{}", subject.digest.hex());
    let referrers = async |kind| soon(world.lists(3).referrers(&name("app"), &subject.digest, kind)).await;

    // Of an upstream that knows neither the API nor the tag.
    let none = referrers(None).await.unwrap();
    assert_eq!((shown(&none), none.stale), (vec![], None));
    // By the tag.
    let list = index(&[&signature]);
    world.passes(10);
    pulled(&world, &world.upstream, &tag, &list).await;
    let tagged = referrers(None).await.unwrap();
    assert_eq!((shown(&tagged), tagged.filtered, tagged.stale), (texts(&[&signature]), false, None));
    // By the API.
    let path = format!("app/referrers/{}", subject.digest);
    let both = serde_json::from_slice(&index(&[&signature, &bill]).bytes).unwrap();
    world.upstream.lists(&path, &both);
    let relayed = referrers(None).await.unwrap();
    assert_eq!((shown(&relayed).len(), relayed.stale), (2, None));

    // In an outage: what is cached itself, and what the cached list names.
    pulled(&world, &world.upstream, "sbom", &bill).await;
    world.upstream.mood(Mood::Fails(500));
    let cached = referrers(None).await.unwrap();
    assert_eq!(shown(&cached), texts(&[&signature, &bill]));
    assert!(cached.stale.unwrap().contains("500"));
    let filtered = referrers(Some("sbom")).await.unwrap();
    assert_eq!((shown(&filtered), filtered.filtered), (texts(&[&bill]), true));
    let other = soon(world.lists(3).referrers(&name("other"), &subject.digest, None)).await;
    assert!(matches!(other, Err(PullError::Unavailable { .. })), "{other:?}");
}

#[tokio::test]
async fn an_image_under_the_tag_of_its_own_digest_has_no_referrers() {
    let world = World::new().await;
    let (amd, arm) = (image(&["amd"]), image(&["arm"]));
    let both = index(&[&amd, &arm]);
    for made in [&amd, &arm, &both] {
        world.upstream.has("app", "", made);
    }
    let tag = |made: &Made| format!("sha256-{}", made.digest.hex());
    // As tools name what they copy by its digest, a part of it included, and as some registries read such a
    // name.
    world.upstream.has("app", &tag(&both), &both);
    world.upstream.has("app", &tag(&amd), &amd);
    world.upstream.has("app", &tag(&arm), &index(&[&amd]));
    let signed = image(&["signed"]);
    let (right, other) = (referrer(&signed, "sig"), referrer(&image(&["another"]), "sig"));
    for made in [&right, &other] {
        world.upstream.has("app", "", made);
    }
    let list = index(&[&right, &other, &amd]);
    world.upstream.has("app", &tag(&signed), &list);
    let referrers = async |of: &Made| soon(world.lists(1).referrers(&name("app"), &of.digest, None)).await;
    for down in [false, true] {
        for of in [&both, &amd, &arm] {
            match referrers(of).await {
                Ok(none) => assert_eq!((shown(&none), down), (vec![], false)),
                Err(error) => assert!(down && matches!(error, PullError::Unavailable { .. }), "{error:?}"),
            }
        }
        assert_eq!(shown(&referrers(&signed).await.unwrap()), texts(&[&right]));
        world.recorded("app", &tag(&signed), &list).await;
        world.recorded("app", &tag(&both), &both).await;
        for made in [&right, &other, &amd] {
            until(|| world.view().manifest(name("app").as_stored(), &made.digest).unwrap().is_some()).await;
        }
        world.upstream.mood(Mood::Fails(500));
        world.passes(300);
    }
}

#[tokio::test]
async fn a_registry_that_denies_what_is_not_there_has_no_referrers() {
    let world = World::new().await;
    let made = image(&["config"]);
    world.upstream.has("app", "1", &made);
    world.get(1, "app", "1").await.unwrap();
    world.upstream.mood(Mood::Fails(403));
    for node in [1, 2, 3] {
        let none = soon(world.lists(node).referrers(&name("app"), &made.digest, None)).await.unwrap();
        assert_eq!((shown(&none), none.stale), (vec![], None));
        // Of a repository of which it gives nothing that is not known.
        let denied = soon(world.lists(node).referrers(&name("other"), &made.digest, None)).await;
        assert!(matches!(denied, Err(PullError::Denied(_))), "{denied:?}");
    }
}
