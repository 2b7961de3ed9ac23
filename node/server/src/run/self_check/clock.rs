//! Compares this node's wall clock with those of its peers.

use trow_api_admin::text::human_duration;
use trow_api_admin::types::node::NodeProblem;
use trow_cluster::peers::PeerStatus;

/// The kind of warning about a wrong clock.
pub(super) const CLOCK_SKEW: &str = "clock_skew";
/// Clocks agree if they differ by at most this many milliseconds, which is the leeway for an OIDC token's expiry.
const TOLERANCE: u64 = 30_000;
/// The leeway for Trow's own tokens. Beyond it, nodes reject each other's tokens.
const TOKEN_LEEWAY: u64 = 300_000;

/// The clocks of this node and of the peers that report one, in milliseconds since the Unix epoch.
pub(super) struct ClockOffsets {
    own: u64,
    /// Each peer's clock, and whether that peer is ready.
    peers: Vec<(u64, bool)>,
}

impl ClockOffsets {
    pub(super) fn of<'a>(statuses: impl Iterator<Item = &'a PeerStatus>, own: u64) -> ClockOffsets {
        let peers = statuses.filter_map(|status| Some((status.health.as_ref()?.now_ms?, status.is_ready())));
        ClockOffsets { own, peers: peers.collect() }
    }

    /// Warns unless most of the nodes agree with this one.
    pub(super) fn warning(&self) -> Option<NodeProblem> {
        let agreeing = self.agreeing_with(self.own);
        let others =
            self.peers.iter().map(|(time, _)| *time).filter(|time| time.abs_diff(self.own) > TOLERANCE);
        let other = others.max_by_key(|time| self.agreeing_with(*time))?;
        let (offset, direction) =
            (other.abs_diff(self.own), if other < self.own { "ahead of" } else { "behind" });
        // The peer's time is a moment old.
        let offset = human_duration(offset.saturating_add(5000) / 10_000 * 10_000);
        let whom = if self.agreeing_with(other) > 1 { "other nodes" } else { "another node" };
        (self.peers.len() - agreeing > agreeing).then(|| NodeProblem {
            kind: CLOCK_SKEW.to_owned(),
            text: format!("has a clock that is about {offset} {direction} {whom}"),
            remedy: "synchronize the clocks, for example with NTP".to_owned(),
        })
    }

    /// Returns whether a majority of `voters` agrees on a time at which this node's tokens are invalid, or vice versa.
    /// The peers must all be voters, so that there is only one such majority.
    pub(super) fn breaks_tokens(&self, voters: usize) -> bool {
        self.peers.iter().any(|(time, is_ready)| {
            *is_ready && time.abs_diff(self.own) > TOKEN_LEEWAY && self.agreeing_with(*time) > voters / 2
        })
    }

    fn agreeing_with(&self, time: u64) -> usize {
        self.peers.iter().filter(|(other, _)| other.abs_diff(time) <= TOLERANCE).count()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_clock_that_differs_from_an_agreeing_majority_makes_a_node_not_ready() {
        for (own, peers, warns, breaks_tokens) in [
            (1000, &[][..], false, false),
            (1000, &[1020, 980], false, false),
            (1000, &[1000, 4600], false, false),
            (1000, &[1060, 1060], true, false),
            (1000, &[4600], true, false),
            (1000, &[4600, 8200], true, false),
            (1000, &[4600, 4601], true, true),
            (4600, &[1000, 1001], true, true),
        ] {
            let mut offsets =
                ClockOffsets { own: own * 1000, peers: peers.iter().map(|it| (it * 1000, true)).collect() };
            assert_eq!(
                (offsets.warning().is_some(), offsets.breaks_tokens(3)),
                (warns, breaks_tokens),
                "{peers:?}"
            );
            offsets.peers.iter_mut().for_each(|(_, is_ready)| *is_ready = false);
            assert!(!offsets.breaks_tokens(3), "no other node is ready");
        }
    }
}
