//! Lists the digests that are in cooldown, counts them for Prometheus, and warns about tags that do not advance.

use std::collections::HashSet;
use std::time::{Duration, Instant};

use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;
use trow_api_admin::types::cooldown::{CooldownImage, ServedDigest};
use trow_api_admin::types::finding::Finding;
use trow_api_admin::types::status::ClusterStatus;
use trow_api_admin::warnings::WarningSource;
use trow_api_oci::cooldown::{Consumer, DAY, Release, Releases, TagHistory, image_name, millis, parse_key};
use trow_api_oci::records::Record as _;
use trow_api_policy::image_policy::{Policy, ReleaseAge};
use trow_raft_consensus::blocking;
use trow_raft_state::{StateError, View};
use trow_raft_types::{Reference, Tag, clock};

use super::Cooldowns;
use super::jobs::PAUSE_FACTOR;

/// The shortest interval at which the metric and the warning are updated.
const METRIC_INTERVAL: Duration = Duration::from_secs(2);
/// A tag is reported once it has been held back for this many times its minimum.
const STUCK_FACTOR: u32 = 3;
/// A tag is not reported if it has expired from the cache, and the upstream has not returned it for this long.
const UNUSED_AFTER: u64 = 30 * DAY;
/// The maximum number of tags that the warning names.
const NAMES_MAX: usize = 5;

/// The digests in cooldown.
#[derive(Default)]
struct Listing {
    images: Vec<CooldownImage>,
    /// The tags that have been held back for too long.
    stuck: Vec<String>,
}

impl Cooldowns {
    /// Returns the requested tags and digests that are in cooldown in any namespace, ordered by name. Blocks.
    ///
    /// # Errors
    /// Fails if the metadata store cannot be read.
    pub fn list(&self, view: &View) -> Result<Vec<CooldownImage>, StateError> {
        Ok(self.listing(view)?.images)
    }

    fn listing(&self, view: &View) -> Result<Listing, StateError> {
        let Some((_, policy)) = self.policy()? else { return Ok(Listing::default()) };
        let (mut listing, mut tags, mut untagged, now) =
            (Listing::default(), Vec::new(), Vec::new(), clock::now());
        TagHistory::scan(view, |key, stored| tags.extend(parse_key(key).zip(Some(stored.value))))?;
        let young = now.saturating_sub(millis(policy.longest_release_age()));
        Release::scan(view, |key, stored| {
            let is_listed = stored.value.tags.is_empty() && stored.value.first > Some(young);
            untagged.extend(is_listed.then(|| parse_key(key)).flatten());
        })?;
        for ((name, reference), history) in tags {
            let (releases, image) = (Releases { view, name: &name, now }, image_name(&name, &reference));
            let (Reference::Tag(tag), Some(current)) = (&reference, history.current()) else { continue };
            let (age, longest) = (releases.age(current, Consumer::New)?, policy.release_age_anywhere(&image));
            if age.satisfies(longest) {
                continue;
            }
            let mut row = row(releases, Some(tag), &age, longest);
            if let Some(minimum) = self.minimum(&name, &reference)? {
                let resolved = releases.resolve(tag, Consumer::Pulls(tag), minimum, &[])?;
                if resolved.held.is_some() {
                    let serves = resolved
                        .chosen
                        .map(|it| ServedDigest { digest: it.digest, age_ms: it.age.map(millis) });
                    row = CooldownImage {
                        is_held_back: true,
                        serves,
                        ..self::row(releases, Some(tag), &age, minimum)
                    };
                }
            }
            listing.images.push(row);
            listing.stuck.extend(is_stuck(releases, &policy, tag, &history)?.then(|| image.to_string()));
        }
        for (name, reference) in untagged {
            let (releases, Reference::Digest(digest)) = (Releases { view, name: &name, now }, &reference)
            else {
                continue;
            };
            let age = releases.age(*digest, Consumer::New)?;
            let longest = policy.release_age_anywhere(&image_name(&name, &reference));
            if !age.satisfies(longest) && !age.is_due(longest) {
                listing.images.push(row(releases, None, &age, longest));
            }
        }
        listing.images.sort_by(|a, b| (&a.repository, &a.tag).cmp(&(&b.repository, &b.tag)));
        Ok(listing)
    }

    /// Registers `trow_cooldown_digests`, and returns the task that updates it and the status warning.
    pub fn register(&self, registry: &mut Registry) -> impl Future<Output = ()> + use<> {
        let (this, gauge) = (self.clone(), Gauge::<i64>::default());
        registry.register(
            "trow_cooldown_digests",
            "Requested upstream digests that are in cooldown",
            gauge.clone(),
        );
        async move {
            loop {
                let (cooldowns, began) = (this.clone(), Instant::now());
                // An unreadable metadata store terminates the process elsewhere.
                if let Ok(listing) = blocking(move || cooldowns.listing(&cooldowns.state.view()?)).await {
                    let digests: HashSet<_> =
                        listing.images.iter().map(|image| (&image.repository, image.digest)).collect();
                    gauge.set(digests.len() as i64);
                    *this.warnings.lock() = Vec::from_iter(warning(&listing.stuck));
                }
                tokio::time::sleep(METRIC_INTERVAL.max(began.elapsed() * PAUSE_FACTOR * 5)).await;
            }
        }
    }
}

impl WarningSource for Cooldowns {
    fn warnings(&self, _: &View, _: &ClusterStatus) -> Result<Vec<Finding>, StateError> {
        Ok(self.warnings.lock().clone())
    }
}

fn row(releases: Releases<'_>, tag: Option<&Tag>, age: &ReleaseAge, minimum: Duration) -> CooldownImage {
    CooldownImage {
        repository: releases.name.to_string(),
        tag: tag.map(Tag::to_string),
        digest: age.digest,
        age_ms: age.age.map(millis),
        minimum_ms: millis(minimum),
        remaining_ms: millis(age.remaining(minimum)),
        is_held_back: false,
        serves: None,
        date_error: age.date_error.clone(),
    }
}

/// Returns whether an enforced minimum has held the tag back for too long.
fn is_stuck(
    releases: Releases<'_>,
    policy: &Policy,
    tag: &Tag,
    history: &TagHistory,
) -> Result<bool, StateError> {
    let is_recent =
        history.digests.first().is_some_and(|head| releases.now.saturating_sub(head.last) <= UNUSED_AFTER);
    if !is_recent && releases.view.tag(releases.name.as_stored(), tag)?.is_none() {
        return Ok(false);
    }
    let image = image_name(releases.name, &Reference::Tag(tag.clone()));
    let mut checked = HashSet::new();
    for (index, section) in policy.sections().enumerate() {
        let minimum = section.enforced_release_age(&image);
        if minimum.is_zero() || !checked.insert(minimum) {
            continue;
        }
        let consumer = if index == 0 { Consumer::Pulls(tag) } else { Consumer::New };
        let resolved = releases.resolve(tag, consumer, minimum, &[])?;
        let replaced_at = resolved.chosen.and_then(|chosen| history.find(chosen.digest)?.replaced_at);
        let held_for = releases.now.saturating_sub(replaced_at.unwrap_or(history.since));
        if resolved.held.is_some() && held_for >= millis(minimum * STUCK_FACTOR) {
            return Ok(true);
        }
    }
    Ok(false)
}

fn warning(stuck: &[String]) -> Option<Finding> {
    let names = stuck.get(..NAMES_MAX).unwrap_or(stuck).join(", ");
    let more = if stuck.len() > NAMES_MAX {
        format!(" and {} more tags", stuck.len() - NAMES_MAX)
    } else {
        String::new()
    };
    let text = format!(
        "minimumReleaseAge has held back {names}{more} for more than {STUCK_FACTOR} times the minimum, so no fixes arrive"
    );
    let remedy = "give a tag that is rebuilt this often a shorter minimum, or restore access to its upstream; see `trow \
                  cooldown list`";
    (!stuck.is_empty()).then(|| Finding::warning("tag_held_back", text, remedy))
}
