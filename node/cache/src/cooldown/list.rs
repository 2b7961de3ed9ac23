//! Lists the digests that are in cooldown, and counts them for Prometheus.

use std::collections::HashSet;
use std::time::Duration;

use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;
use trow_api_admin::types::cooldown::{CooldownImage, ServedDigest};
use trow_api_oci::cooldown::{Cooldown, image_name, parse_key, release_age, tagged_release_age};
use trow_api_oci::records::Record as _;
use trow_raft_consensus::blocking;
use trow_raft_state::{StateError, View};
use trow_raft_types::{Reference, clock};

use super::Cooldowns;

/// The interval at which the metric is updated.
const METRIC_INTERVAL: Duration = Duration::from_secs(5);

impl Cooldowns {
    /// Returns the requested tags and digests that are in cooldown in any namespace, ordered by name. Blocks.
    ///
    /// # Errors
    /// Fails if the metadata store cannot be read.
    pub fn list(&self, view: &View) -> Result<Vec<CooldownImage>, StateError> {
        let Some((_, policy)) = self.policy()? else { return Ok(Vec::new()) };
        let (mut requested, mut images, now) = (Vec::new(), Vec::new(), clock::now());
        Cooldown::scan(view, |key, stored| requested.extend(parse_key(key).zip(Some(stored.value.digest))))?;
        let millis = |duration: Duration| duration.as_millis() as u64;
        for ((name, reference), digest) in requested {
            let age = release_age(view, name.as_stored(), digest, now)?;
            let held_for =
                self.minimum(&name, &reference)?.filter(|minimum| age.remaining(*minimum).is_some());
            let minimum =
                held_for.unwrap_or_else(|| policy.release_age_anywhere(&image_name(&name, &reference)));
            let Some(remaining) = age.remaining(minimum) else { continue };
            let tag = if let Reference::Tag(tag) = reference { Some(tag) } else { None };
            let mut serves = None;
            if let Some((tag, minimum)) = tag.as_ref().zip(held_for)
                && let Some(cached) = view.tag(name.as_stored(), tag)?
            {
                let cached = tagged_release_age(view, name.as_stored(), Some(tag), cached.digest, now)?;
                let served = ServedDigest { digest: cached.digest, age_ms: cached.age.map(millis) };
                serves = cached.satisfies(minimum).then_some(served);
            }
            images.push(CooldownImage {
                repository: name.to_string(),
                tag: tag.map(|tag| tag.to_string()),
                digest,
                age_ms: age.age.map(millis),
                minimum_ms: millis(minimum),
                remaining_ms: millis(remaining),
                is_held_back: held_for.is_some(),
                serves,
            });
        }
        Ok(images)
    }

    /// Registers `trow_cooldown_digests`, and returns the task that updates it.
    pub fn register(&self, registry: &mut Registry) -> impl Future<Output = ()> + use<> {
        let (this, gauge) = (self.clone(), Gauge::<i64>::default());
        registry.register(
            "trow_cooldown_digests",
            "Requested upstream digests that are in cooldown",
            gauge.clone(),
        );
        async move {
            loop {
                let cooldowns = this.clone();
                // An unreadable metadata store terminates the process elsewhere.
                if let Ok(images) = blocking(move || cooldowns.list(&cooldowns.state.view()?)).await {
                    let digests: HashSet<_> =
                        images.iter().map(|image| (&image.repository, image.digest)).collect();
                    gauge.set(digests.len() as i64);
                }
                tokio::time::sleep(METRIC_INTERVAL).await;
            }
        }
    }
}
