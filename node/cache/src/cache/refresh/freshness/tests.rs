//! The rule row by row, and against an upstream whose tag moves, goes and comes back.

use proptest::prelude::*;

use super::*;

fn digest(of: &str) -> Digest {
    Digest::sha256(of.as_bytes())
}

const FRESHNESS: Duration = Duration::from_secs(100);

fn rules() -> RepoRules {
    RepoRules { offline: false, freshness: FRESHNESS, follow_deletes: false }
}

fn is(of: &str) -> Resolution {
    Resolution::Found { digest: digest(of), media_type: "m".into(), size: 1 }
}

fn row(of: &str, revision: u64) -> Option<RecordedTag> {
    Some(RecordedTag { digest: digest(of), revision })
}

/// An answer of `age` seconds before `now`, believed for 90 percent of the freshness.
fn answered(answer: Resolution, age: u64, revision: u64, now: Instant) -> ReferenceStatus {
    let asked_at = now - Duration::from_secs(age);
    ReferenceStatus {
        last_response: Some(LastResponse {
            resolution: answer,
            requested_at: asked_at,
            revision,
            percent: 90,
        }),
        failure: None,
    }
}

fn failing_for(seconds: u64, memory: ReferenceStatus, now: Instant) -> ReferenceStatus {
    let until = now + Duration::from_secs(seconds);
    ReferenceStatus {
        failure: Some(Failure { kind: FailureKind::Unavailable, why: "upstream x: 500".into(), until }),
        ..memory
    }
}

#[test]
fn who_comes_while_an_upstream_is_left_alone_is_told_in_what_way_it_failed() {
    let now = Instant::now() + Duration::from_secs(1000);
    for kind in [FailureKind::Unavailable, FailureKind::Denied, FailureKind::Bad] {
        let failure = Failure { kind, why: "upstream x: no".into(), until: now + Duration::from_secs(3) };
        let memory = ReferenceStatus { last_response: None, failure: Some(failure) };
        let down = TagAction::Backoff { kind, why: "upstream x: no".into(), retry: Duration::from_secs(3) };
        assert_eq!(decide(None, &memory, &rules(), now), down);
    }
}

/// What a row of the table expects, in short.
fn short(verdict: &TagAction) -> String {
    let name = |found: &Digest| {
        let all = ["old", "new"];
        all.into_iter().find(|name| digest(name) == *found).expect("one of them").to_owned()
    };
    match verdict {
        TagAction::Serve { digest, stale, refresh } => {
            let stale = match stale {
                None => "",
                Some(Stale::Offline) => " offline",
                Some(Stale::Deleted) => " deleted",
                Some(Stale::Failed(_)) => " failed",
            };
            format!("answer {}{stale}{}", name(digest), if *refresh { " and refresh" } else { "" })
        }
        TagAction::Refresh { fallback: Some(digest) } => format!("ask, else {}", name(digest)),
        TagAction::Refresh { fallback: None } => "ask".into(),
        TagAction::InCooldown(digest) => format!("cooldown {}", name(digest)),
        TagAction::Missing => "missing".into(),
        TagAction::Offline => "not cached".into(),
        TagAction::Backoff { retry, .. } => format!("down {}", retry.as_secs()),
    }
}

#[test]
fn the_rule_row_by_row() {
    let now = Instant::now() + Duration::from_secs(10_000);
    let none = ReferenceStatus::default();
    let fails = |memory: ReferenceStatus| failing_for(7, memory, now);
    let failed_before = |memory: ReferenceStatus| failing_for(0, memory, now);
    let offline = RepoRules { offline: true, ..rules() };
    let follow = RepoRules { follow_deletes: true, ..rules() };
    let answered = |answer: Resolution, age, revision| answered(answer, age, revision, now);
    let table: Vec<(&str, Option<RecordedTag>, ReferenceStatus, RepoRules, &str)> = vec![
        ("nothing known", None, none.clone(), rules(), "ask"),
        ("after a restart", row("old", 5), none.clone(), rules(), "ask, else old"),
        ("fresh, not recorded yet", None, answered(is("old"), 10, 0), rules(), "answer old"),
        ("fresh and recorded", row("old", 5), answered(is("old"), 10, 5), rules(), "answer old"),
        ("just fresh", row("old", 5), answered(is("old"), 89, 5), rules(), "answer old"),
        ("past its percentage", row("old", 5), answered(is("old"), 90, 5), rules(), "answer old and refresh"),
        ("nearly twice", row("old", 5), answered(is("old"), 199, 5), rules(), "answer old and refresh"),
        ("twice the freshness", row("old", 5), answered(is("old"), 200, 5), rules(), "ask, else old"),
        ("old and unrecorded", None, answered(is("old"), 200, 0), rules(), "ask, else old"),
        ("newer than the state", row("old", 5), answered(is("new"), 10, 5), rules(), "answer new"),
        ("recorded under a later revision", row("new", 9), answered(is("new"), 10, 5), rules(), "answer new"),
        ("somebody moved it since", row("new", 9), answered(is("old"), 10, 5), rules(), "ask, else new"),
        ("somebody put it since", row("new", 9), answered(is("old"), 10, 0), rules(), "ask, else new"),
        ("purged since", None, answered(is("old"), 10, 5), rules(), "ask"),
        ("failed while fresh", row("old", 5), fails(answered(is("old"), 10, 5)), rules(), "answer old"),
        ("failed later", row("old", 5), fails(answered(is("old"), 95, 5)), rules(), "answer old failed"),
        (
            "failed, very old",
            row("old", 5),
            fails(answered(is("old"), 5000, 5)),
            rules(),
            "answer old failed",
        ),
        ("failed, no answer", row("old", 5), fails(none.clone()), rules(), "answer old failed"),
        ("failed, nothing cached", None, fails(none.clone()), rules(), "down 7"),
        ("failed long ago", row("old", 5), failed_before(none.clone()), rules(), "ask, else old"),
        ("failed long ago, nothing", None, failed_before(none.clone()), rules(), "ask"),
        ("not there", None, answered(Resolution::NotFound, 4, 0), rules(), "missing"),
        ("not there some time ago", None, answered(Resolution::NotFound, 5, 0), rules(), "ask"),
        ("not there, then failing", None, fails(answered(Resolution::NotFound, 5, 0)), rules(), "down 7"),
        ("deleted", row("old", 5), answered(Resolution::NotFound, 10, 5), rules(), "answer old deleted"),
        (
            "deleted before",
            row("old", 5),
            answered(Resolution::NotFound, 95, 5),
            rules(),
            "answer old deleted and refresh",
        ),
        (
            "deleted, failing",
            row("old", 5),
            fails(answered(Resolution::NotFound, 95, 5)),
            rules(),
            "answer old deleted",
        ),
        (
            "deleted and here again",
            row("new", 9),
            answered(Resolution::NotFound, 1, 5),
            rules(),
            "ask, else new",
        ),
        ("deletes followed", row("old", 5), answered(Resolution::NotFound, 4, 5), follow, "missing"),
        ("deletes followed, later", row("old", 5), answered(Resolution::NotFound, 10, 5), follow, "ask"),
        (
            "deletes followed, back",
            row("new", 9),
            answered(Resolution::NotFound, 4, 5),
            follow,
            "ask, else new",
        ),
        ("offline, nothing", None, none.clone(), offline, "not cached"),
        ("offline, cached", row("old", 5), none.clone(), offline, "answer old offline"),
        ("offline, unrecorded", None, answered(is("old"), 5000, 0), offline, "answer old offline"),
        (
            "offline, was deleted",
            row("old", 5),
            answered(Resolution::NotFound, 1, 5),
            offline,
            "answer old offline",
        ),
        ("offline, failing", None, fails(none.clone()), offline, "not cached"),
    ];
    for (what, row, memory, rules, expected) in table {
        assert_eq!(short(&decide(row, &memory, &rules, now)), expected, "{what}");
    }
}

#[test]
fn a_freshness_of_nothing_asks_every_time() {
    let now = Instant::now();
    let rules = RepoRules { freshness: Duration::ZERO, ..rules() };
    let verdict = decide(row("old", 5), &answered(is("old"), 0, 5, now), &rules, now);
    assert_eq!(short(&verdict), "ask, else old");
}

/// What happens to an upstream's tag and to the cache in front of it.
#[derive(Clone, Debug)]
enum Step {
    Passes(u64),
    Moves,
    Deletes,
    Fails,
    Recovers,
    /// Another node asked, and recorded what it heard.
    Elsewhere,
    Purged,
    Restarts,
    Asked,
}

fn steps() -> impl Strategy<Value = Vec<Step>> {
    let one = prop_oneof![
        4 => (1u64..130).prop_map(Step::Passes),
        2 => Just(Step::Moves),
        1 => Just(Step::Deletes),
        1 => Just(Step::Fails),
        2 => Just(Step::Recovers),
        1 => Just(Step::Elsewhere),
        1 => Just(Step::Purged),
        1 => Just(Step::Restarts),
        8 => Just(Step::Asked),
    ];
    proptest::collection::vec(one, 1..60)
}

/// The upstream, and a cache that does what the verdicts say.
struct World {
    now: Instant,
    /// Where the tag pointed, and from when on.
    history: Vec<(Instant, Option<Digest>)>,
    up: bool,
    index: u64,
    row: Option<RecordedTag>,
    memory: ReferenceStatus,
    rules: RepoRules,
    asked: Vec<Instant>,
}

impl World {
    fn tag(&self) -> Option<Digest> {
        self.history.last().expect("it began somewhere").1
    }

    /// What the tag was at some moment of the last `window`.
    fn was(&self, digest: Digest, window: Duration) -> bool {
        let ends = self.history.iter().skip(1).map(|(at, _)| *at).chain([self.now]);
        let mut spans = self.history.iter().zip(ends);
        spans.any(|((_, was), end)| *was == Some(digest) && end + window >= self.now)
    }

    fn record(&mut self, digest: Digest) -> u64 {
        self.index += 1;
        self.row = Some(RecordedTag { digest, revision: self.index });
        self.index
    }

    fn ask(&mut self, percent: u8) {
        self.asked.push(self.now);
        if !self.up {
            let until = self.now + Duration::from_secs(3);
            self.memory.failure = Some(Failure { kind: FailureKind::Unavailable, why: "down".into(), until });
            return;
        }
        let mut revision = self.row.map_or(0, |row| row.revision);
        let answer = match self.tag() {
            Some(digest) => {
                if self.row.is_none_or(|row| row.digest != digest) {
                    revision = self.record(digest);
                }
                Resolution::Found { digest, media_type: String::new(), size: 0 }
            }
            None => {
                if self.rules.follow_deletes {
                    self.row = None;
                }
                Resolution::NotFound
            }
        };
        self.memory = ReferenceStatus {
            last_response: Some(LastResponse {
                resolution: answer,
                requested_at: self.now,
                revision,
                percent,
            }),
            failure: None,
        };
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(512))]

    #[test]
    fn what_is_not_marked_was_true_within_twice_the_freshness(
        steps in steps(),
        follow_deletes: bool,
        offline: bool,
        percent in 80u8..=100,
    ) {
        let now = Instant::now();
        let rules = RepoRules { offline, follow_deletes, ..rules() };
        let first = Some(digest("0"));
        let row = offline.then(|| RecordedTag { digest: digest("0"), revision: 1 });
        let mut world = World {
            now, history: vec![(now, first)], up: true, index: 1, row,
            memory: ReferenceStatus::default(), rules, asked: vec![],
        };
        for (count, step) in steps.into_iter().enumerate() {
            match step {
                Step::Passes(seconds) => world.now += Duration::from_secs(seconds),
                Step::Moves => world.history.push((world.now, Some(digest(&format!("{}", count + 1))))),
                Step::Deletes => world.history.push((world.now, None)),
                Step::Fails => world.up = false,
                Step::Recovers => world.up = true,
                Step::Elsewhere => {
                    if let (false, Some(now)) = (offline, world.tag()) {
                        world.record(now);
                    }
                }
                Step::Purged => world.row = None,
                Step::Restarts => world.memory = ReferenceStatus::default(),
                Step::Asked => {
                    let verdict = decide(world.row, &world.memory, &world.rules, world.now);
                    let failing = world.memory.failure.as_ref().is_some_and(|failure| world.now < failure.until);
                    let asks = matches!(verdict, TagAction::Refresh { .. } | TagAction::Serve { refresh: true, .. });
                    prop_assert!(!(failing && asks), "who failed just now is asked again");
                    match verdict {
                        TagAction::Serve { digest, stale: None, refresh } => {
                            prop_assert!(!offline, "an answer that nobody confirmed is not marked");
                            prop_assert!(world.was(digest, FRESHNESS * 2), "an old answer is not marked");
                            if refresh { world.ask(percent); }
                        }
                        TagAction::Serve { stale: Some(stale), refresh, .. } => {
                            prop_assert!(!(refresh && offline));
                            prop_assert_eq!(stale == Stale::Offline, offline);
                            prop_assert!(stale != Stale::Deleted || !follow_deletes);
                            if refresh { world.ask(percent); }
                        }
                        TagAction::InCooldown(_) => prop_assert!(false, "no response is held back"),
                        TagAction::Refresh { fallback } => {
                            prop_assert!(!offline, "somebody is asked");
                            prop_assert!(world.row.is_none() || fallback.is_some() || follow_deletes);
                            world.ask(percent);
                        }
                        TagAction::Missing => {
                            prop_assert!(!offline && (world.row.is_none() || follow_deletes));
                        }
                        TagAction::Offline => prop_assert!(offline && world.row.is_none()),
                        TagAction::Backoff { .. } => prop_assert!(!offline && world.memory.failure.is_some()),
                    }
                }
            }
        }
        prop_assert!(!offline || world.asked.is_empty());
    }
}
