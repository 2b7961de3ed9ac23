//! A seeded model of releases, withdrawals, approvals, outages, purges and policy edits over months.
//!
//! The model knows every response that the upstream has sent, and checks each decision against three properties.

use std::collections::{BTreeMap, BTreeSet};

use rand::rngs::StdRng;
use rand::seq::{IndexedRandom as _, IteratorRandom as _};
use rand::{RngExt as _, SeedableRng as _};
use trow_api_oci::cooldown::{DAY, millis};
use trow_api_policy::image_policy::{Labels, Policy};

use super::bench::Bench;
use super::previous_rules::PreviousRules;

const SEEDS: u64 = 24;
const STEPS: usize = 250;
const TAGS: [&str; 2] = ["a", "b"];
const NAMESPACES: [&str; 2] = ["dev", "prod"];
const POLICIES: [&str; 6] = [
    "minimumReleaseAge: 3d",
    "minimumReleaseAge: 7d",
    "minimumReleaseAge: 1d\nnamespaces: [{match: [prod], minimumReleaseAge: 7d}]",
    "minimumReleaseAge: 3d\nnamespaces: [{match: [dev], minimumReleaseAge: 1d}]",
    "mode: warn\nminimumReleaseAge: 3d",
    "mode: warn\nminimumReleaseAge: 3d\nnamespaces: [{match: [prod], mode: enforce}]",
];

/// A namespace, and the tag and release that its Pod names.
pub type Workload = (&'static str, Option<&'static str>, u32);

/// An implementation of the minimum release age. Releases are numbered.
pub trait Rules {
    fn set_policy(&mut self, upstream: &Upstream, policy: &str);
    /// Returns the release that a pull of the tag gets.
    fn pull(&mut self, upstream: &mut Upstream, tag: &str) -> Option<u32>;
    /// Pins and validates a Pod, and returns its release if it is admitted.
    fn admit(
        &mut self,
        upstream: &mut Upstream,
        namespace: &str,
        tag: Option<&str>,
        pinned: Option<u32>,
        is_dry_run: bool,
    ) -> Option<u32>;
    /// Runs the leader's jobs.
    fn run_jobs(&mut self, upstream: &mut Upstream, running: &[Workload]);
    fn approve(&mut self, upstream: &Upstream, release: u32);
    fn revoke(&mut self, upstream: &Upstream, release: u32);
    fn purge(&mut self, upstream: &Upstream, release: u32);
}

pub fn parse_policy(text: &str) -> Policy {
    Policy::parse(&format!("version: 1\ndefault: allow\nmutate: {{tagToDigest: true}}\n{text}")).unwrap()
}

/// Returns the enforced minimum in milliseconds. Pulls are like a namespace without an entry.
pub fn minimum(policy: &Policy, namespace: &str) -> u64 {
    millis(
        policy.in_namespace(namespace, &Labels::new()).enforced_release_age(&"up.test/app".parse().unwrap()),
    )
}

/// A registry that never deletes a manifest, and logs what it returns.
pub struct Upstream {
    pub now: u64,
    pub is_down: bool,
    tags: BTreeMap<String, u32>,
    /// When each release was first and last returned. Once it had a tag, only responses for tags count.
    returned: BTreeMap<u32, (u64, u64)>,
    tagged: BTreeSet<u32>,
    /// The release that each tag last returned.
    last_of_tag: BTreeMap<String, u32>,
}

impl Default for Upstream {
    fn default() -> Upstream {
        let (tags, returned, tagged, last_of_tag) = Default::default();
        Upstream { now: 20_000 * DAY, is_down: false, tags, returned, tagged, last_of_tag }
    }
}

impl Upstream {
    pub fn publish(&mut self, tag: &str, release: u32) {
        self.tags.insert(tag.to_owned(), release);
    }

    pub fn withdraw(&mut self, tag: &str) {
        self.tags.remove(tag);
    }

    pub fn by_tag(&mut self, tag: &str) -> Result<Option<u32>, ()> {
        let release = if self.is_down { return Err(()) } else { self.tags.get(tag).copied() };
        if let Some(release) = release {
            self.returned.entry(release).or_insert((self.now, 0)).1 = self.now;
            self.tagged.insert(release);
            self.last_of_tag.insert(tag.to_owned(), release);
        }
        Ok(release)
    }

    pub fn by_digest(&mut self, release: u32) -> Result<Option<u32>, ()> {
        if !self.is_down && !self.tagged.contains(&release) {
            self.returned.entry(release).or_insert((self.now, 0)).1 = self.now;
        }
        if self.is_down { Err(()) } else { Ok(Some(release)) }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Property {
    /// Nothing is used that is not confirmed, approved or kept.
    Protection,
    /// What a namespace or the pulls of a tag keep stays usable.
    NoOutage,
    /// A release that was seen and has stayed for the minimum is used, even if nobody requested it since.
    Progress,
}

struct Model<R> {
    rules: R,
    random: StdRng,
    upstream: Upstream,
    policy: Policy,
    releases: u32,
    approved: BTreeSet<u32>,
    revoked: BTreeSet<u32>,
    running: Vec<Workload>,
    /// The releases that each namespace keeps, and those that it may still keep after their workloads were deleted.
    kept: BTreeSet<(&'static str, u32)>,
    once_kept: BTreeSet<(&'static str, u32)>,
    /// The release that each tag last served, the tags that must keep serving, and what they may serve.
    served: BTreeMap<&'static str, u32>,
    must_serve: BTreeMap<&'static str, u32>,
    once_served: BTreeSet<(&'static str, u32)>,
    /// The first violation of each property.
    violations: BTreeMap<Property, String>,
}

impl<R: Rules> Model<R> {
    fn run(rules: R, seed: u64) -> BTreeMap<Property, String> {
        let mut model = Model {
            rules,
            random: StdRng::seed_from_u64(seed),
            upstream: Upstream::default(),
            policy: Policy::allow_all(),
            releases: 0,
            approved: BTreeSet::new(),
            revoked: BTreeSet::new(),
            running: Vec::new(),
            kept: BTreeSet::new(),
            once_kept: BTreeSet::new(),
            served: BTreeMap::new(),
            must_serve: BTreeMap::new(),
            once_served: BTreeSet::new(),
            violations: BTreeMap::new(),
        };
        model.edit_policy();
        (0..STEPS).for_each(|_| model.step());
        model.violations
    }

    fn check(&mut self, property: Property, holds: bool, what: String) {
        if !holds {
            self.violations.entry(property).or_insert(what);
        }
    }

    fn step(&mut self) {
        self.upstream.now += 61_000;
        let tag = *TAGS.choose(&mut self.random).unwrap();
        let namespace = *NAMESPACES.choose(&mut self.random).unwrap();
        let recent = self.releases.saturating_sub(self.random.random_range(0..3));
        match self.random.random_range(0..100) {
            0..14 => {
                self.releases += 1;
                self.upstream.publish(tag, self.releases);
            }
            14..17 => self.upstream.publish(tag, recent),
            17..21 => self.upstream.withdraw(tag),
            21..26 => self.upstream.is_down = self.random.random_bool(0.4),
            26..28 => {
                self.approved.insert(recent);
                self.rules.approve(&self.upstream, recent);
            }
            28..30 => self.revoke(),
            30..35 => self.purge(recent),
            35..41 => self.edit_policy(),
            41..44 => self.delete_workload(),
            44..56 => self.pull(tag),
            56..68 => self.admit(namespace, Some(tag), None),
            68..74 => self.admit(namespace, recent.is_multiple_of(2).then_some(tag), Some(recent)),
            74..82 => self.replace_pods(),
            _ => self.pass_time(),
        }
    }

    fn is_confirmed(&self, release: u32, minimum: u64) -> bool {
        let (first, last) = self.upstream.returned.get(&release).copied().unwrap_or_default();
        last - first >= minimum
    }

    fn pull(&mut self, tag: &'static str) {
        let (pulled, minimum) = (self.rules.pull(&mut self.upstream, tag), minimum(&self.policy, "pulls"));
        let is_kept = self.must_serve.contains_key(tag);
        self.check(Property::NoOutage, pulled.is_some() || !is_kept, format!("the pull of {tag} is denied"));
        let Some(release) = pulled else { return };
        let is_kept = self.once_served.contains(&(tag, release));
        let is_allowed = self.is_confirmed(release, minimum) || self.approved.contains(&release) || is_kept;
        self.check(Property::Protection, is_allowed, format!("{tag} serves {release}"));
        self.note_served(tag, release);
    }

    fn note_served(&mut self, tag: &'static str, release: u32) {
        self.served.insert(tag, release);
        self.once_served.insert((tag, release));
    }

    fn admit(&mut self, namespace: &'static str, tag: Option<&'static str>, pinned: Option<u32>) {
        // Pinning a tag pulls it.
        if let (Some(tag), None) = (tag, pinned) {
            self.pull(tag);
        }
        let (minimum, is_dry_run) = (minimum(&self.policy, namespace), self.random.random_bool(0.2));
        let admitted = self.rules.admit(&mut self.upstream, namespace, tag, pinned, is_dry_run);
        let is_kept = self.running.iter().any(|(there, named, release)| {
            *there == namespace
                && self.kept.contains(&(namespace, *release))
                && pinned.map_or(*named == tag, |it| it == *release)
        });
        let holds = admitted.is_some() || !is_kept || minimum == 0;
        self.check(Property::NoOutage, holds, format!("{namespace} cannot replace {tag:?}@{pinned:?}"));
        let Some(release) = admitted else { return };
        let is_kept = self.once_kept.contains(&(namespace, release));
        let is_allowed = self.is_confirmed(release, minimum) || self.approved.contains(&release) || is_kept;
        self.check(Property::Protection, is_allowed, format!("{namespace} admits {release}"));
        if !is_dry_run {
            if !self.running.contains(&(namespace, tag, release)) {
                self.running.push((namespace, tag, release));
            }
            if minimum > 0 {
                self.keep(namespace, release);
            }
        }
    }

    fn keep(&mut self, namespace: &'static str, release: u32) {
        self.kept.insert((namespace, release));
        self.once_kept.insert((namespace, release));
    }

    fn replace_pods(&mut self) {
        if let Some((namespace, tag, release)) = self.running.choose(&mut self.random).copied() {
            self.admit(namespace, tag, Some(release));
        }
    }

    fn delete_workload(&mut self) {
        if let Some(index) = (0..self.running.len()).choose(&mut self.random) {
            let (namespace, _, release) = self.running.swap_remove(index);
            if !self.running.iter().any(|it| (it.0, it.2) == (namespace, release)) {
                self.kept.remove(&(namespace, release));
            }
        }
    }

    fn revoke(&mut self) {
        let Some(release) = self.approved.pop_last() else { return };
        self.rules.revoke(&self.upstream, release);
        self.revoked.insert(release);
        for kept in [&mut self.kept, &mut self.once_kept, &mut self.once_served] {
            kept.retain(|(_, it)| *it != release);
        }
        self.must_serve.retain(|_, it| *it != release);
        self.served.retain(|_, it| *it != release);
    }

    fn purge(&mut self, release: u32) {
        self.rules.purge(&self.upstream, release);
        self.served.retain(|_, it| *it != release);
    }

    fn edit_policy(&mut self) {
        self.rules.run_jobs(&mut self.upstream, &self.running);
        let text = POLICIES.choose(&mut self.random).unwrap();
        let before = std::mem::replace(&mut self.policy, parse_policy(text));
        self.rules.set_policy(&self.upstream, text);
        for (namespace, _, release) in self.running.clone() {
            if minimum(&self.policy, namespace) > minimum(&before, namespace)
                && !self.revoked.contains(&release)
            {
                self.keep(namespace, release);
            }
        }
        // What a tag serves because of an approval is not kept, and the approval is.
        self.must_serve = self.served.clone();
        self.must_serve.retain(|_, release| !self.revoked.contains(release));
    }

    /// Lets hours, days or months pass, in which only the leader's jobs run.
    fn pass_time(&mut self) {
        self.rules.run_jobs(&mut self.upstream, &self.running);
        let seen = self.upstream.last_of_tag.clone();
        let hours = *[1, 5, 13, 25, 25, 49, 73, 73, 170, 1000].choose(&mut self.random).unwrap();
        self.upstream.now += hours * DAY / 24;
        self.rules.run_jobs(&mut self.upstream, &self.running);
        if hours > 30 * 24 {
            (0..=self.releases).for_each(|release| self.purge(release));
            // The records of a tag that nobody uses expire.
            self.must_serve.retain(|tag, _| self.running.iter().any(|it| it.1 == Some(tag)));
        }
        if self.upstream.is_down || hours > 30 * 24 {
            return;
        }
        for tag in TAGS {
            let Some(&release) = seen.get(tag).filter(|it| self.upstream.tags.get(tag) == Some(it)) else {
                continue;
            };
            let minimum = minimum(&self.policy, "prod");
            if minimum > 0 && hours * DAY / 24 >= minimum {
                // Nobody can ask the upstream now.
                self.upstream.is_down = true;
                self.pull(tag);
                let admitted = self.rules.admit(&mut self.upstream, "prod", Some(tag), None, true);
                self.upstream.is_down = false;
                self.check(
                    Property::Progress,
                    admitted == Some(release),
                    format!("{tag} is {admitted:?}, not {release}"),
                );
            }
        }
    }
}

#[test]
fn the_rules_protect_cause_no_outage_and_make_progress() {
    for seed in 0..SEEDS {
        assert_eq!(Model::run(Bench::new(true), seed), BTreeMap::new(), "seed {seed}");
    }
}

#[test]
fn ages_from_the_cache_with_withdrawal_marks_violate_each_property() {
    let violated: BTreeSet<Property> =
        (0..SEEDS).flat_map(|seed| Model::run(PreviousRules::new(), seed).into_keys()).collect();
    assert_eq!(violated, [Property::Protection, Property::NoOutage, Property::Progress].into());
}
