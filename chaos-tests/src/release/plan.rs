//! Selects the next round's fault classes: those furthest from their target counts, as many as five nodes tolerate.
//!
//! **Invariant:** a round permanently removes at most two members, so a majority and a replica of each blob remain.

use rand::RngExt;
use rand::rngs::StdRng;

use super::testbed::FOUNDERS;
use super::{Class, Progress};

/// The maximum number of faults in a round.
const FAULTS: usize = 10;
/// The maximum number of unresponsive members. Three break the quorum, and leave two nodes that could respond
/// incorrectly.
const SILENT: usize = 3;

/// Chooses the classes of the next round. If there is no spare node, a member is drained.
pub(super) fn choose(progress: &Progress, has_spare: bool, rng: &mut StdRng) -> Vec<Class> {
    if !has_spare {
        return fill(vec![Class::Drain], progress, false, rng);
    }
    let ordinary = fill(Vec::new(), progress, true, rng);
    let is_due =
        |class: &Class| progress.needs(*class) && (ordinary.is_empty() || is_turn_of(*class, progress));
    match [Class::MistakenRecovery, Class::Recovery].into_iter().find(is_due) {
        Some(class) => fill(vec![class], progress, true, rng),
        None => ordinary,
    }
}

/// A recovery gets at most every other round, so that one which keeps failing does not starve the other classes.
fn is_turn_of(recovery: Class, progress: &Progress) -> bool {
    let is_even = progress.rounds.is_multiple_of(2);
    match recovery {
        // It needs a new cluster, as an upgrade does, so it runs early.
        Class::MistakenRecovery => is_even,
        // These are spread over the run.
        _ => {
            let each = progress.goal.each;
            !is_even && progress.lacks(recovery) * each > progress.most_lacking() * recovery.required(each)
        }
    }
}

/// Adds classes to `chosen` while any is needed and fits.
fn fill(mut chosen: Vec<Class>, progress: &Progress, has_spare: bool, rng: &mut StdRng) -> Vec<Class> {
    let mut all: Vec<Class> = progress.goal.classes();
    all.retain(|class| !class.replaces_cluster());
    loop {
        let mut best: Option<(u64, Class)> = None;
        for class in all.iter().copied().filter(|class| fits(&chosen, *class)) {
            let with = |others: &[Class]| -> u64 {
                others.iter().map(|other| progress.lacks_pair(class, *other)).sum()
            };
            let need = progress.lacks(class) + if chosen.is_empty() { with(&all) } else { with(&chosen) };
            // Each upgrade needs a new cluster, so upgrades run first and one cluster serves the remaining rounds.
            let urge = match class {
                Class::Upgrade => 4,
                _ if class.ends_member() => 2,
                _ => 1,
            };
            let score = need * urge * rng.random_range(100..150);
            if score > best.map_or(0, |(most, _)| most) && (has_spare || class != Class::Join) {
                best = Some((score, class));
            }
        }
        match best {
            Some((_, class)) => chosen.push(class),
            None => return chosen,
        }
    }
}

fn fits(chosen: &[Class], class: Class) -> bool {
    let count = |is: fn(Class) -> bool| chosen.iter().chain([&class]).filter(|class| is(**class)).count();
    let is_absent = |class: Class| class.silences() || matches!(class, Class::Drain | Class::Remove);
    chosen.iter().all(|other| class.pairs_with(*other))
        && chosen.len() < FAULTS
        && count(Class::ends_member) <= 2
        && count(Class::silences) <= SILENT
        && count(Class::takes_node) <= FOUNDERS
        // As few as two members may be left to attach a tracer to.
        && count(Class::traces) <= 2
        // A link carries nothing unless two members are left.
        && (count(Class::cuts) == 0 || count(is_absent) <= FOUNDERS - 2)
}

#[cfg(test)]
mod tests {
    use rand::SeedableRng;

    use super::super::Goal;
    use super::super::roles::{Nodes, Roles};
    use super::*;

    #[test]
    fn rounds_that_a_cluster_can_bear_reach_the_counts_of_a_release() {
        for seed in 0..10 {
            let (mut progress, mut rng) = (Progress::new(seed), StdRng::seed_from_u64(seed));
            progress.goal = Goal { each: 30, pairs: 3, ..Goal::default() };
            while progress.rounds < 100 {
                let round = choose(&progress, true, &mut rng);
                if round.is_empty() {
                    break;
                }
                progress.rounds += 1;
                if !round[0].replaces_cluster() {
                    // It panics if a fault has no node.
                    let old = round.contains(&Class::Upgrade).then_some(0);
                    Roles::of(&round, Nodes { members: &[0, 1, 2, 3, 4], old, spare: Some(5) }, &mut rng);
                }
                assert!(round.iter().filter(|class| class.ends_member()).count() <= 2, "{round:?}");
                for (at, class) in round.iter().enumerate() {
                    progress.faults.entry(*class).or_default().effective += 1;
                    round[..at]
                        .iter()
                        .for_each(|other| *progress.pairs.entry(class.with(*other)).or_default() += 1);
                }
            }
            eprintln!("seed {seed}: {} rounds", progress.rounds);
            let [classes, pairs, _] = progress.missing();
            assert_eq!((classes, pairs), (vec![], vec![]));
        }
    }
}
