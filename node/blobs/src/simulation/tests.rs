//! The simulation as tests. `SIMULATION_SEEDS` chooses other seeds: `0..2000`, or `17` for one seed with its trace.

use std::ops::Range;

use trow_raft_types::{Planted, Variant};

use super::trace::{Counts, Trace};

/// The seeds that every `cargo test` runs.
const SEEDS: Range<u64> = 0..20;

/// Runs a seed on a thread of its own, so that a panic is a failure of this seed like any other.
fn run(seed: u64, planted: Planted) -> Trace {
    let thread = std::thread::Builder::new().name(format!("seed {seed}"));
    let ended = thread.spawn(move || super::run(seed, planted)).unwrap().join();
    ended.unwrap_or_else(|_| Trace { violation: Some("it panicked".to_owned()), ..Trace::default() })
}

fn chosen_seeds() -> Range<u64> {
    let Ok(text) = std::env::var("SIMULATION_SEEDS") else { return SEEDS };
    let number = |text: &str| text.parse::<u64>().expect("SIMULATION_SEEDS is written as 17 or 0..2000");
    match text.split_once("..") {
        Some((first, end)) => number(first)..number(end),
        None => number(&text)..number(&text) + 1,
    }
}

#[test]
fn every_seed_keeps_the_promises_and_comes_to_rest() {
    let (seeds, planted) = (chosen_seeds(), Planted::from_env().unwrap());
    let count = seeds.clone().count();
    assert!(count > 0, "there is no seed in {seeds:?}");
    let (mut counts, mut failed) = (Counts::default(), Vec::new());
    for seed in seeds {
        let trace = run(seed, planted);
        if count == 1 {
            println!("{}", trace.lines.join("\n"));
        }
        if let Some(why) = trace.violation {
            println!("SIMULATION_SEEDS={seed}: {why}");
            failed.push(seed);
        }
        counts.add(&trace.counts);
    }
    println!("{count} seeds: {counts:?}");
    assert!(failed.is_empty(), "{} of {count} seeds failed: {failed:?}", failed.len());
    // Fewer seeds are a replay.
    if count >= SEEDS.count() {
        assert_eq!(counts.missing(), [], "these never happened");
    }
}

#[test]
fn a_seed_gives_the_same_trace_again_and_another_seed_does_not() {
    let [first, again, other] = [1, 1, 2].map(|seed| run(seed, Planted::NONE));
    assert_same(&first, &again);
    assert_ne!(first.lines, other.lines);
}

fn assert_same(first: &Trace, again: &Trace) {
    first.lines.iter().zip(&again.lines).for_each(|(first, again)| assert_eq!(first, again));
    assert!(first == again, "one trace is longer, or ends otherwise");
}

/// Some seed of those that pass with the right rules breaks a promise with this one, and does so again in the same way.
fn assert_caught(variant: Variant, by: &[&str]) {
    let planted = Planted::new(variant);
    let caught = SEEDS.map(|seed| (seed, run(seed, planted))).find(|(_, trace)| trace.violation.is_some());
    let (seed, trace) = caught.unwrap_or_else(|| panic!("no seed catches {variant}"));
    let why = trace.violation.as_ref().unwrap();
    assert!(by.iter().any(|promise| why.starts_with(promise)), "seed {seed}: {why}");
    assert_same(&trace, &run(seed, planted));
    assert_eq!(run(seed, Planted::NONE).violation, None);
}

#[test]
fn a_reclaim_that_ignores_a_link_made_meanwhile_is_caught() {
    assert_caught(Variant::H6BlindReclaim, &["a link went within its grace", "an image lacks a part"]);
}

#[test]
fn a_removal_without_its_fence_is_caught() {
    assert_caught(Variant::C2NoFence, &["a blob has too few copies"]);
}
