//! Decides which tags the leader looks up, so that a release is confirmed even if nobody requests it.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use trow_api_oci::cooldown::{Consumer, Releases, TagHistory, image_name, millis, parse_key};
use trow_api_oci::records::Record as _;
use trow_api_policy::image_policy::{Policy, RELEASE_AGE_MAX};
use trow_api_spec::{UpstreamName, image};
use trow_raft_state::{StateError, View};
use trow_raft_types::{Digest, Reference};

/// The shortest and the longest delay before a lookup is repeated.
const RETRY: (Duration, Duration) = (Duration::from_secs(2), Duration::from_secs(3600));
/// How many releases of an uncached tag the leader follows in a row if only its own lookups have seen them. An unused tag
/// that is always rebuilt during its cooldown would otherwise be looked up forever.
const FOLLOWED_MAX: u32 = 8;

/// A lookup that can confirm a digest, or start its cooldown.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Due {
    pub name: UpstreamName,
    pub reference: Reference,
    /// The digest that the reference is expected to have, if it has been seen.
    pub digest: Option<Digest>,
    /// Whether the tag is cached, and has therefore been used recently.
    pub is_cached: bool,
}

/// Returns the tags whose latest digest has reached a minimum, and has not been returned since. Blocks.
pub(super) fn due(view: &View, policy: &Policy, now: u64) -> Result<Vec<Due>, StateError> {
    let (mut heads, mut due) = (Vec::new(), Vec::new());
    TagHistory::scan(view, |key, stored| {
        let history = stored.value;
        // A 404 may be a mistake, but not for this long.
        let is_gone =
            |last: u64| history.is_missing && now.saturating_sub(last) > 2 * millis(RELEASE_AGE_MAX);
        let head = history.digests.first().filter(|head| !is_gone(head.last));
        heads.extend(parse_key(key).zip(head.map(|head| head.digest)));
    })?;
    for ((name, reference), digest) in heads {
        let age = Releases { view, name: &name, now }.age(digest, Consumer::New)?;
        if policy.release_ages(&image_name(&name, &reference)).any(|minimum| age.is_due(minimum)) {
            let is_cached = image::resolve(view, name.as_stored(), &reference)?.is_some();
            due.push(Due { name, reference, digest: Some(digest), is_cached });
        }
    }
    Ok(due)
}

/// The leader's memory of its lookups.
#[derive(Default)]
pub(super) struct Attempts {
    /// The time and the delay of the next attempt of each lookup that is still due.
    next: HashMap<Due, (Instant, Duration)>,
    /// For each tag, the last digest that a lookup discovered, and the number of such discoveries in a row.
    followed: HashMap<(UpstreamName, Reference), (Digest, u32)>,
}

impl Attempts {
    /// Returns up to `limit` of the lookups to make now, and delays their next attempts.
    pub(super) fn select(&mut self, due: Vec<Due>, limit: usize, now: Instant) -> Vec<Due> {
        let (mut before, mut selected) = (std::mem::take(&mut self.next), Vec::new());
        // New lookups go first, so that an upstream that fails cannot starve the others.
        let (retries, new): (Vec<Due>, Vec<Due>) = due.into_iter().partition(|it| before.contains_key(it));
        for lookup in new.into_iter().chain(retries) {
            let known = before.remove(&lookup);
            if selected.len() < limit
                && known.is_none_or(|(at, _)| at <= now)
                && (lookup.is_cached || self.streak(&lookup) < FOLLOWED_MAX)
            {
                let delay = known.map_or(RETRY.0, |(_, delay)| (delay * 2).min(RETRY.1));
                self.next.insert(lookup.clone(), (now + delay, delay));
                selected.push(lookup);
            } else if let Some(known) = known {
                self.next.insert(lookup, known);
            }
        }
        selected
    }

    /// Notes the digest that a lookup returned.
    pub(super) fn note(&mut self, lookup: Due, returned: Digest) {
        let (streak, key) = (self.streak(&lookup), (lookup.name, lookup.reference));
        if lookup.digest.is_none_or(|expected| expected == returned) {
            self.followed.remove(&key);
        } else if self.followed.len() < TagHistory::KIND.limit as usize {
            self.followed.insert(key, (returned, streak + 1));
        }
    }

    fn streak(&self, lookup: &Due) -> u32 {
        let followed = self.followed.get(&(lookup.name.clone(), lookup.reference.clone()));
        followed.filter(|(digest, _)| Some(*digest) == lookup.digest).map_or(0, |(_, streak)| *streak)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lookup(release: u32) -> Due {
        let image: trow_api_spec::UpstreamImage = "a.test/app:1".parse().unwrap();
        Due {
            name: image.name,
            reference: image.reference,
            digest: Some(Digest::sha256(&release.to_be_bytes())),
            is_cached: false,
        }
    }

    #[test]
    fn a_lookup_that_stays_due_is_repeated_with_growing_delays() {
        let (mut attempts, start) = (Attempts::default(), Instant::now());
        let is_made = |second: &u64| {
            !attempts.select(vec![lookup(0)], 9, start + Duration::from_secs(*second)).is_empty()
        };
        assert_eq!((0..40).filter(is_made).collect::<Vec<_>>(), [0, 2, 6, 14, 30]);
    }

    #[test]
    fn a_tag_that_always_changes_is_followed_only_until_a_client_sees_a_release() {
        let (mut attempts, now) = (Attempts::default(), Instant::now());
        for release in 0..FOLLOWED_MAX {
            assert_eq!(attempts.select(vec![lookup(release)], 9, now), [lookup(release)]);
            attempts.note(lookup(release), lookup(release + 1).digest.unwrap());
        }
        assert_eq!(attempts.select(vec![lookup(FOLLOWED_MAX)], 9, now), []);
        assert_eq!(attempts.select(vec![Due { is_cached: true, ..lookup(FOLLOWED_MAX) }], 9, now).len(), 1);
        assert_eq!(attempts.select(vec![lookup(99)], 9, now), [lookup(99)]);
    }
}
