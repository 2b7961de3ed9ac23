//! Merges the records of a primary into those of its secondary.
//!
//! **Invariant:** a merge makes no digest younger or less confirmed. Only a revocation can make a digest unusable.

use std::cmp::Reverse;

use super::ages::TAGS_MAX;
use super::observe::DIGESTS_MAX;
use super::{Kept, Release, TagHistory};

impl Release {
    /// Adds what another site knows about the digest.
    pub fn merge(&mut self, other: Release) {
        self.first = self.first.into_iter().chain(other.first).min();
        self.last = self.last.max(other.last);
        self.revoked_at = self.revoked_at.max(other.revoked_at);
        self.requested = self.requested.max(other.requested);
        if other.has_final_date {
            (self.has_final_date, self.date_error) = (true, other.date_error);
        }
        // A first tag would stop the responses for the digest from confirming it.
        for tag in other.tags {
            if (1..TAGS_MAX).contains(&self.tags.len()) {
                self.tags.insert(tag);
            }
        }
    }
}

impl Kept {
    /// Returns the record for another site, if the namespace keeps the digest under any minimum. Other records last only
    /// as long as a workload of their own site does.
    pub fn into_copy(self) -> Option<Kept> {
        (self.ran_under_ms.is_none() && !self.is_guess).then_some(Kept { is_copy: true, ..self })
    }

    /// Adds the [copy](Self::into_copy) of another site's record, so that a workload can move here with its digest.
    pub fn merge(&mut self, other: Kept) {
        (self.ran_under_ms, self.is_guess) = (None, false);
        self.after_revocation = self.after_revocation.max(other.after_revocation);
        self.has_untagged_name |= other.has_untagged_name;
        self.used = self.used.max(other.used);
        for (tag, last) in other.tags {
            if self.tags.len() < TAGS_MAX || self.tags.contains_key(&tag) {
                let own = self.tags.entry(tag).or_default();
                *own = last.max(*own);
            }
        }
    }
}

impl TagHistory {
    /// Adds the digests that another site has seen under the tag. What this site's pulls keep does not change.
    pub fn merge(&mut self, other: TagHistory) {
        let newest = |history: &TagHistory| history.digests.first().map(|head| head.last);
        if newest(&other) > newest(self) {
            self.is_missing = other.is_missing;
        }
        for theirs in &other.digests {
            match self.digests.iter_mut().find(|own| own.digest == theirs.digest) {
                Some(own) if own.last < theirs.last => *own = *theirs,
                Some(_) => {}
                None => self.digests.push(*theirs),
            }
        }
        self.digests.sort_by_key(|it| Reverse(it.last));
        let (served, mut successor, mut count) = (self.served.map(|it| it.digest), None, 0);
        self.digests.retain_mut(|it| {
            it.replaced_at = successor.map(|at| it.replaced_at.unwrap_or(at));
            (successor, count) = (Some(it.last), count + 1);
            // Each site trims its own list to about `DIGESTS_MAX`.
            count <= 3 * DIGESTS_MAX || other.find(it.digest).is_some() || served == Some(it.digest)
        });
    }
}

#[cfg(test)]
mod tests {
    use trow_raft_types::Digest;

    use super::*;

    fn history(sightings: &[(u8, u64)]) -> TagHistory {
        let mut history = TagHistory::default();
        sightings.iter().for_each(|(digest, at)| history.push(Digest::sha256(&[*digest]), *at));
        history
    }

    #[test]
    fn a_merged_release_has_the_longest_age_and_the_last_revocation() {
        let mut own = Release { first: Some(50), last: 90, ..Release::default() };
        let tags = ["v1".parse().unwrap()].into();
        own.merge(Release { first: Some(10), last: 60, revoked_at: 70, tags, ..Release::default() });
        assert_eq!(own, Release { first: Some(10), last: 90, revoked_at: 70, ..Release::default() });
    }

    #[test]
    fn a_namespace_keeps_a_digest_that_it_keeps_at_the_other_site() {
        let mut own = Kept { ran_under_ms: Some(5), is_guess: true, used: 9, ..Kept::default() };
        let theirs = Kept { after_revocation: 3, used: 7, ..Kept::default() };
        assert_eq!(own.clone().into_copy(), None);
        own.merge(theirs.clone().into_copy().unwrap());
        assert_eq!(own, Kept { used: 9, ..theirs });
    }

    #[test]
    fn a_merged_history_has_the_digests_of_both_sites_and_merging_again_changes_nothing() {
        let (mut own, theirs) = (history(&[(1, 10), (3, 30)]), history(&[(2, 20), (3, 25), (4, 40)]));
        own.merge(theirs.clone());
        let times: Vec<_> = own.digests.iter().map(|it| (it.last, it.replaced_at)).collect();
        assert_eq!(times, [(40, None), (30, Some(40)), (20, Some(25)), (10, Some(30))]);
        let merged = own.clone();
        own.merge(theirs);
        assert_eq!(own, merged);
    }
}
