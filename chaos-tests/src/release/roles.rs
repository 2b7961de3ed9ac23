//! Selects the target node and the order of each fault in a round.
//!
//! A blob has two replicas when it is acknowledged, and three when the cluster is settled. One disk may therefore be
//! lost at any time, and a second one only before the clients start.

use rand::RngExt;
use rand::rngs::StdRng;
use rand::seq::{IndexedRandom, SliceRandom};

use super::Class;

/// The faults of a round with their nodes.
#[derive(Debug)]
pub(super) struct Roles {
    /// The faults to inject before the clients start, in order.
    pub early: Vec<(Class, usize)>,
    /// The faults to inject while the clients run, in order.
    pub later: Vec<(Class, usize)>,
    /// The nodes that might no longer be members afterwards.
    pub doomed: Vec<usize>,
}

/// The candidate nodes.
#[derive(Clone, Copy, Debug)]
pub(super) struct Nodes<'a> {
    pub members: &'a [usize],
    /// The member that runs the previous version.
    pub old: Option<usize>,
    /// A node that may join.
    pub spare: Option<usize>,
}

impl Roles {
    pub(super) fn of(classes: &[Class], nodes: Nodes, rng: &mut StdRng) -> Roles {
        let mut order = classes.to_vec();
        order.shuffle(rng);
        order.sort_by_key(|class| class.rank());
        let present: Vec<usize> =
            nodes.members.iter().copied().filter(|node| Some(*node) != nodes.old).collect();
        let mut free = present.clone();
        free.shuffle(rng);
        let mut roles: Vec<(Class, usize)> = Vec::new();
        for class in order.iter().copied().filter(|class| class.takes_node()) {
            let node = if class == Class::Upgrade { nodes.old } else { free.pop() };
            roles.push((class, node.expect("the plan has a node for each")));
        }
        let doomed: Vec<usize> =
            roles.iter().filter(|(class, _)| class.ends_member()).map(|(_, node)| *node).collect();
        let staying: Vec<usize> = present.into_iter().filter(|node| !doomed.contains(node)).collect();
        let mut sharing: Vec<Class> = order.iter().copied().filter(|class| !class.takes_node()).collect();
        // It conflicts with the most classes, so it chooses first.
        sharing.sort_by_key(|class| *class != Class::ReadErrors);
        for class in sharing {
            let is_free =
                |node: &usize| !roles.iter().any(|(other, taken)| taken == node && are_rivals(class, *other));
            let choice: Vec<usize> = staying.iter().copied().filter(is_free).collect();
            let node = if class == Class::Join { nodes.spare } else { choice.choose(rng).copied() };
            roles.push((class, node.expect("two members stay, and the plan has a spare one")));
        }
        roles.sort_by_key(|(class, _)| order.iter().position(|other| other == class));

        let losses: Vec<usize> = (0..roles.len()).filter(|at| roles[*at].0.loses_disk()).collect();
        // Corrupt metadata or a corrupt log may cost the disk long after the fault, when the clients have started.
        let delay = |at: usize| match roles[at].0 {
            Class::DamagedState => 2,
            Class::LogBitFlip => 1,
            _ => 0,
        };
        let early = match losses[..] {
            [one, other] if delay(one) == delay(other) => Some(if rng.random() { one } else { other }),
            [one, other] => Some(std::cmp::min_by_key(one, other, |at| delay(*at))),
            _ => None,
        };
        let lost_early = early.map(|at| roles.remove(at));
        // `trow gc run --now` would interrupt pushes, and the backup of the round would block it.
        let (mut early, later): (Vec<_>, Vec<_>) =
            roles.into_iter().partition(|(class, _)| *class == Class::ZeroFreeSpace);
        early.extend(lost_early);
        Roles { early, later, doomed }
    }
}

/// Whether the two need different nodes, so that the evidence of each has one cause.
fn are_rivals(one: Class, other: Class) -> bool {
    let both = |is: fn(Class) -> bool| is(one) && is(other);
    both(Class::traces)
        || both(|class| matches!(class, Class::DiskFull | Class::NoInodes | Class::ZeroFreeSpace))
        || both(|class| matches!(class, Class::ReadErrors | Class::DamagedBlob))
}

#[cfg(test)]
mod tests {
    use rand::SeedableRng;

    use super::*;

    #[test]
    fn only_one_disk_is_lost_while_clients_push() {
        let nodes = Nodes { members: &[0, 1, 2, 3, 4], old: None, spare: Some(5) };
        for seed in 0..50 {
            let classes = [Class::Remove, Class::DamagedState, Class::Kill, Class::DamagedBlob];
            let roles = Roles::of(&classes, nodes, &mut StdRng::seed_from_u64(seed));
            assert!(matches!(roles.early[..], [(Class::Remove, _)]), "{roles:?}");
            let on_doomed = roles.later.iter().filter(|(_, node)| roles.doomed.contains(node));
            assert_eq!(on_doomed.map(|(class, _)| *class).collect::<Vec<_>>(), [Class::DamagedState]);
        }
    }

    #[test]
    fn an_emptied_or_removed_member_is_lost_before_a_member_with_a_corrupt_log() {
        let nodes = Nodes { members: &[0, 1, 2, 3, 4], old: None, spare: Some(5) };
        for other in [Class::EmptiedDisk, Class::Remove] {
            for seed in 0..50 {
                let roles = Roles::of(&[Class::LogBitFlip, other], nodes, &mut StdRng::seed_from_u64(seed));
                assert!(matches!(roles.early[..], [(class, _)] if class == other), "{roles:?}");
            }
        }
    }
}
