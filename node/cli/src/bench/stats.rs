//! Computes the throughput, latency and resource statistics of a benchmark case.

use serde::Serialize;

use super::contender::RoundResult;
use super::load::Round;

/// Bytes in a gigabyte.
pub(super) const GB: f64 = 1e9;

/// The statistics of one registry.
#[derive(Clone, Debug, Default, Serialize)]
pub struct Stats {
    /// Operations per second, as the median of the rounds.
    pub rate: f64,
    /// The median latency in milliseconds.
    pub p50_ms: f64,
    /// The 99th percentile of the latency in milliseconds.
    pub p99_ms: f64,
    /// The number of successful operations.
    pub operations: u64,
    /// The number of failed operations.
    pub errors: u64,
    /// The throughput in GB/s, for the big blob.
    pub gb_per_second: Option<f64>,
    /// The registry's CPU time per operation, including replication, in microseconds.
    pub cpu_us_per_operation: Option<f64>,
    /// The registry's CPU seconds per gigabyte, for the big blob.
    pub cpu_seconds_per_gb: Option<f64>,
    /// The total resident memory of the registry's processes, as the maximum at the end of a round.
    pub memory_bytes: Option<u64>,
    /// The median time from the last response of a round until replication finished.
    pub last_copy_seconds: Option<f64>,
    /// The throughput in GB/s, including that replication time.
    pub gb_per_second_until_last_copy: Option<f64>,
    /// The CPU time of `trow bench` itself per operation, in microseconds.
    pub client_cpu_us_per_operation: Option<f64>,
}

/// The throughput ratios of consecutive rounds on two registries.
#[derive(Clone, Copy, Debug, Serialize)]
pub struct Ratio {
    /// The median.
    pub median: f64,
    /// The minimum.
    pub min: f64,
    /// The maximum.
    pub max: f64,
}

impl Stats {
    /// Computes throughput and latency from rounds of the same workload.
    pub(super) fn of(rounds: &[&Round]) -> Stats {
        let mut latencies: Vec<u32> =
            rounds.iter().flat_map(|round| round.latencies.iter().copied()).collect();
        latencies.sort_unstable();
        Stats {
            rate: median(rounds.iter().map(|round| round.rate()).collect()),
            p50_ms: f64::from(quantile(&latencies, 50)) / 1000.0,
            p99_ms: f64::from(quantile(&latencies, 99)) / 1000.0,
            operations: latencies.len() as u64,
            errors: rounds.iter().map(|round| round.errors).sum(),
            ..Stats::default()
        }
    }

    /// Also computes resource usage. A value that is unknown for any round is unknown overall.
    pub(super) fn with_resources(turns: &[RoundResult], bytes: Option<u64>) -> Stats {
        let figures = Stats::of(&rounds(turns));
        let each = |figure: &dyn Fn(&RoundResult) -> Option<f64>| {
            turns.iter().map(figure).collect::<Option<Vec<f64>>>()
        };
        let us_per_operation = |seconds: Vec<f64>| {
            (figures.operations > 0).then(|| seconds.iter().sum::<f64>() * 1e6 / figures.operations as f64)
        };
        let in_gb = |rate: f64| bytes.map(|bytes| rate * bytes as f64 / GB);
        let cpu = each(&|turn| Some(turn.usage?.cpu_seconds)).and_then(us_per_operation);
        let rates_until_last_copy = each(&|turn| {
            Some(turn.round.operations() as f64 / (turn.round.elapsed + turn.replication_lag?).as_secs_f64())
        });
        Stats {
            gb_per_second: in_gb(figures.rate),
            cpu_us_per_operation: cpu,
            cpu_seconds_per_gb: cpu.zip(bytes).map(|(us, bytes)| seconds_per_gb(us, bytes)),
            memory_bytes: turns.iter().try_fold(0, |most, turn| Some(turn.usage?.memory_bytes.max(most))),
            last_copy_seconds: each(&|turn| Some(turn.replication_lag?.as_secs_f64())).map(median),
            gb_per_second_until_last_copy: rates_until_last_copy.map(median).and_then(in_gb),
            client_cpu_us_per_operation: each(&|turn| turn.client_cpu_seconds).and_then(us_per_operation),
            ..figures
        }
    }
}

impl Ratio {
    /// Compares each round of the registry with the peer's round that followed it.
    pub(super) fn of(server: &[&Round], peer: &[&Round]) -> Option<Ratio> {
        let quotients: Vec<f64> = server
            .iter()
            .zip(peer)
            .map(|(server, peer)| server.rate() / peer.rate().max(f64::EPSILON))
            .collect();
        let min = quotients.iter().copied().min_by(f64::total_cmp)?;
        let max = quotients.iter().copied().max_by(f64::total_cmp)?;
        Some(Ratio { median: median(quotients), min, max })
    }
}

/// Returns the round of each result.
pub(super) fn rounds(turns: &[RoundResult]) -> Vec<&Round> {
    turns.iter().map(|turn| &turn.round).collect()
}

/// Converts `us` microseconds per `bytes` into seconds per gigabyte.
pub(super) fn seconds_per_gb(us: f64, bytes: u64) -> f64 {
    us / 1e6 * GB / bytes as f64
}

/// Returns the median, or 0 if there are no values.
pub(super) fn median(mut values: Vec<f64>) -> f64 {
    values.sort_by(f64::total_cmp);
    let middle = values.len() / 2;
    match values.get(middle) {
        None => 0.0,
        Some(upper) if values.len() % 2 == 1 => *upper,
        Some(upper) => (values[middle - 1] + upper) / 2.0,
    }
}

/// Returns the nearest-rank percentile of the sorted values.
fn quantile(sorted: &[u32], percent: usize) -> u32 {
    let rank = (sorted.len() * percent).div_ceil(100).saturating_sub(1);
    sorted.get(rank).copied().unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::super::process::Usage;
    use super::*;
    use std::time::Duration;

    fn round(operations: usize, latency: u32) -> Round {
        Round { elapsed: Duration::from_secs(1), latencies: vec![latency; operations], ..Round::default() }
    }

    #[test]
    fn a_quantile_is_a_value_that_was_seen() {
        let hundred: Vec<u32> = (1..=100).collect();
        assert_eq!((quantile(&hundred, 50), quantile(&hundred, 99)), (50, 99));
        assert_eq!((quantile(&[7], 50), quantile(&[7], 99)), (7, 7));
        assert_eq!(quantile(&[], 99), 0);
    }

    #[test]
    fn the_rate_is_the_median_of_the_rounds() {
        let figures = Stats::of(&[&round(10, 1000), &round(1000, 2000), &round(30, 3000)]);
        assert_eq!((figures.rate, figures.p50_ms, figures.operations), (30.0, 2.0, 1040));
        assert_eq!(median(vec![1.0, 2.0, 3.0, 10.0]), 2.5);
    }

    #[test]
    fn cost_is_by_gigabyte_and_unknown_if_one_round_lacks_it() {
        let turn = |memory_bytes| RoundResult {
            round: round(1, 1),
            usage: Some(Usage { cpu_seconds: 3.0, memory_bytes }),
            replication_lag: Some(Duration::from_secs(1)),
            ..RoundResult::default()
        };
        let known = Stats::with_resources(&[turn(9), turn(7)], Some(500_000_000));
        assert_eq!((known.gb_per_second, known.gb_per_second_until_last_copy), (Some(0.5), Some(0.25)));
        assert_eq!((known.cpu_seconds_per_gb, known.memory_bytes), (Some(6.0), Some(9)));
        let unknown = Stats::with_resources(&[turn(9), RoundResult { usage: None, ..turn(7) }], None);
        assert_eq!((unknown.cpu_us_per_operation, unknown.memory_bytes), (None, None));
    }

    #[test]
    fn a_ratio_compares_rounds_that_followed_each_other() {
        let ratio = Ratio::of(&[&round(20, 1), &round(30, 1)], &[&round(10, 1), &round(10, 1)]).unwrap();
        assert_eq!((ratio.min, ratio.median, ratio.max), (2.0, 2.5, 3.0));
    }
}
