//! Orders images by recency and determines their arrival times.
//!
//! The order is partial. One image is newer than another only if this is known:
//!
//! - Pushes to this cluster are ordered by its log, and are newer than every copy that had already arrived.
//! - Copies from one source keep the order of that source, regardless of when they arrived.
//! - Copies of unknown order tie within their batch. Batches are ordered by arrival.
//!
//! All other pairs tie. An image is displaced from the newest only by images that are known to be newer.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use trow_api_spec::image::contents::PushInfo;
use trow_raft_types::{ClusterId, Digest};

/// A sequence in which positions can be compared.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Sequence {
    /// This cluster's log.
    Log,
    /// The log of the cluster that a copy came from.
    Source(ClusterId),
    /// The batches of copies whose order is unknown.
    Batches,
    /// Wall-clock time, as a second ordering for pushes below feature level 10. At those levels, an undelete got a
    /// new log index but kept its timestamp, which is indistinguishable from a push under a wrong clock.
    Clock,
}

/// A position in a sequence; higher is newer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct SequencePosition {
    pub(super) sequence: Sequence,
    pub(super) position: u64,
}

/// The pushes of one repository.
pub(super) struct Timeline {
    cluster: Option<ClusterId>,
    /// The log index of the first arrival of each batch. A resumed import belongs to the same batch.
    batches: BTreeMap<ClusterId, u64>,
    /// The arrival time for each log index, in milliseconds since the Unix epoch, corrected to be monotonic.
    arrivals: BTreeMap<u64, u64>,
    /// The log index of the last push below feature level 10.
    last_legacy: Option<u64>,
}

/// Images in the order of their pushes, each counted once.
pub(super) struct Ranking<'t> {
    timeline: &'t Timeline,
    /// The images of each sequence with their highest position, newest first.
    sequences: BTreeMap<Sequence, Vec<(u64, Digest)>>,
}

impl Timeline {
    /// Builds the timeline of `pushes`. `now` is in milliseconds since the Unix epoch.
    pub(super) fn new(
        pushes: impl Iterator<Item = PushInfo>,
        cluster: Option<ClusterId>,
        now: u64,
    ) -> Timeline {
        let mut pushes: Vec<PushInfo> = pushes.collect();
        pushes.sort_unstable_by_key(|pushed| pushed.order.index);
        let (mut batches, mut arrivals, mut latest) = (BTreeMap::new(), BTreeMap::new(), 0);
        // Times in the future come from a clock that was ahead. The next plausible time replaces them.
        let mut ahead = Vec::new();
        for PushInfo { at, order, .. } in &pushes {
            if let Some(batch) = order.source.filter(|source| !source.is_known()) {
                batches.entry(batch.id).or_insert(order.index);
            }
            ahead.push(order.index);
            if *at <= now {
                latest = latest.max(*at);
                arrivals.extend(ahead.drain(..).map(|index| (index, latest)));
            }
        }
        arrivals.extend(ahead.into_iter().map(|index| (index, now)));
        let last_legacy = pushes.iter().rfind(|pushed| pushed.is_legacy).map(|pushed| pushed.order.index);
        Timeline { cluster, batches, arrivals, last_legacy }
    }

    /// Returns the arrival time in this cluster. It is never earlier than that of a preceding push in the log.
    pub(super) fn arrival(&self, pushed: PushInfo) -> u64 {
        self.arrivals.get(&pushed.order.index).copied().unwrap_or(pushed.at)
    }

    pub(super) fn position(&self, PushInfo { order, .. }: PushInfo) -> SequencePosition {
        let (sequence, position) = match order.source {
            None => (Sequence::Log, order.index),
            Some(batch) if !batch.is_known() => {
                (Sequence::Batches, self.batches.get(&batch.id).copied().unwrap_or(order.index))
            }
            // An image that was exported from this cluster returns to its original position.
            Some(source) if Some(source.id) == self.cluster => {
                (Sequence::Log, source.position.min(order.index))
            }
            Some(source) => (Sequence::Source(source.id), source.position),
        };
        SequencePosition { sequence, position }
    }

    /// Returns the position by wall-clock time, if the repository has pushes from below feature level 10. Later
    /// pushes rank as newer than all of those.
    fn clock_position(&self, pushed: PushInfo) -> Option<SequencePosition> {
        let place = Some(self.position(pushed)).filter(|place| place.sequence == Sequence::Log)?;
        let position = if place.position > self.last_legacy? { u64::MAX } else { pushed.at };
        Some(SequencePosition { sequence: Sequence::Clock, position })
    }

    pub(super) fn rank(&self, images: impl Iterator<Item = (Digest, PushInfo)>) -> Ranking<'_> {
        let mut highest: BTreeMap<(Sequence, Digest), u64> = BTreeMap::new();
        for (digest, pushed) in images {
            for SequencePosition { sequence, position } in
                self.clock_position(pushed).into_iter().chain([self.position(pushed)])
            {
                let known = highest.entry((sequence, digest)).or_default();
                *known = position.max(*known);
            }
        }
        let mut sequences: BTreeMap<Sequence, Vec<(u64, Digest)>> = BTreeMap::new();
        for ((sequence, digest), position) in highest {
            sequences.entry(sequence).or_default().push((position, digest));
        }
        sequences.values_mut().for_each(|images| images.sort_unstable_by_key(|image| Reverse(image.0)));
        Ranking { timeline: self, sequences }
    }
}

impl Ranking<'_> {
    /// Returns whether fewer than `count` other images are known to be newer than this push of `digest`.
    pub(super) fn is_among_newest(&self, digest: Digest, pushed: PushInfo, count: usize) -> bool {
        let place = self.timeline.position(pushed);
        let pushed_since = match place.sequence {
            Sequence::Log => &[],
            _ => self.after(SequencePosition { sequence: Sequence::Log, position: pushed.order.index }),
        };
        let by_clock = self.timeline.clock_position(pushed).filter(|_| pushed.is_legacy);
        has_fewer_than([self.after(place), pushed_since], digest, count)
            || by_clock.is_some_and(|place| has_fewer_than([self.after(place), &[]], digest, count))
    }

    fn after(&self, place: SequencePosition) -> &[(u64, Digest)] {
        let images = self.sequences.get(&place.sequence).map_or(&[][..], Vec::as_slice);
        &images[..images.partition_point(|(position, _)| *position > place.position)]
    }
}

/// Returns whether the lists contain fewer than `count` distinct images other than `own`.
fn has_fewer_than(lists: [&[(u64, Digest)]; 2], own: Digest, count: usize) -> bool {
    if lists[0].len() + lists[1].len() < count {
        return true;
    }
    let others = lists.into_iter().flatten().map(|(_, digest)| digest).filter(|digest| **digest != own);
    lists.iter().all(|list| list.len() <= count) && others.collect::<BTreeSet<_>>().len() < count
}

#[cfg(test)]
mod tests {
    use trow_raft_types::PushOrder;

    use super::*;

    #[test]
    fn a_wrong_clock_changes_neither_the_order_nor_the_age_of_other_pushes() {
        // The clock is ahead for the second push, and behind for the fourth.
        let pushes: Vec<PushInfo> = (1..)
            .zip([500, 9000, 700, 3])
            .map(|(index, at)| PushInfo { at, order: PushOrder::at(index), is_legacy: false })
            .collect();
        let timeline = Timeline::new(pushes.iter().copied(), None, 1000);
        let image = |pushed: &PushInfo| (Digest::sha256(&pushed.at.to_be_bytes()), *pushed);
        let ranking = timeline.rank(pushes.iter().map(image));
        let kept =
            pushes.iter().map(image).map(|(digest, pushed)| ranking.is_among_newest(digest, pushed, 2));
        assert_eq!(kept.collect::<Vec<_>>(), [false, false, true, true]);
        assert_eq!(
            pushes.iter().map(|pushed| timeline.arrival(*pushed)).collect::<Vec<_>>(),
            [500, 700, 700, 700]
        );
    }
}
