//! The rules up to feature level 19: an age starts when the manifest is cached, and a withdrawal is marked on its tag.
//! They show that the model detects each kind of fault.

use std::collections::{HashMap, HashSet};

use trow_api_policy::image_policy::Policy;

use super::model::{Rules, Upstream, Workload, minimum, parse_policy};

pub struct PreviousRules {
    policy: Policy,
    cached_at: HashMap<u32, u64>,
    tags: HashMap<String, u32>,
    /// The marked release of each tag, and its age when it was marked.
    marks: HashMap<String, (u32, u64)>,
    approved: HashSet<u32>,
}

impl PreviousRules {
    pub fn new() -> PreviousRules {
        let (cached_at, tags, marks, approved) = Default::default();
        PreviousRules { policy: Policy::allow_all(), cached_at, tags, marks, approved }
    }

    fn satisfies(&mut self, now: u64, tag: Option<&str>, release: u32, minimum: u64) -> bool {
        let age = now - *self.cached_at.entry(release).or_insert(now);
        let mark = tag.and_then(|tag| self.marks.get(tag)).filter(|(marked, _)| *marked == release);
        self.approved.contains(&release) || mark.map_or(age, |(_, age)| *age) >= minimum
    }
}

impl Rules for PreviousRules {
    fn set_policy(&mut self, _: &Upstream, policy: &str) {
        self.policy = parse_policy(policy);
    }

    fn pull(&mut self, upstream: &mut Upstream, tag: &str) -> Option<u32> {
        let (now, minimum) = (upstream.now, minimum(&self.policy, "pulls"));
        match (upstream.by_tag(tag), self.tags.get(tag).copied()) {
            (Ok(Some(release)), _) if self.satisfies(now, None, release, minimum) => {
                self.tags.insert(tag.to_owned(), release);
                self.marks.remove(tag);
            }
            (Ok(returned), Some(cached))
                if returned != Some(cached) && !self.satisfies(now, None, cached, minimum) =>
            {
                self.marks.entry(tag.to_owned()).or_insert((cached, now - self.cached_at[&cached]));
            }
            _ => {}
        }
        self.tags.get(tag).copied().filter(|release| self.satisfies(now, Some(tag), *release, minimum))
    }

    fn admit(
        &mut self,
        upstream: &mut Upstream,
        namespace: &str,
        tag: Option<&str>,
        pinned: Option<u32>,
        _: bool,
    ) -> Option<u32> {
        let release = pinned.or(tag.and_then(|tag| self.pull(upstream, tag)))?;
        self.satisfies(upstream.now, tag, release, minimum(&self.policy, namespace)).then_some(release)
    }

    fn run_jobs(&mut self, _: &mut Upstream, _: &[Workload]) {}

    fn approve(&mut self, _: &Upstream, release: u32) {
        self.approved.insert(release);
    }

    fn revoke(&mut self, _: &Upstream, release: u32) {
        self.approved.remove(&release);
    }

    fn purge(&mut self, _: &Upstream, release: u32) {
        self.cached_at.remove(&release);
        self.tags.retain(|_, cached| *cached != release);
    }
}
