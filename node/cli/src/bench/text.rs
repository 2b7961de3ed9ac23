//! Text output of the benchmark reports.

use trow_api_admin::text::{human_bytes, pluralize};

use super::machine::{Machine, WRITERS};
use super::metrics::NodeCost;
use super::report::{FillReport, PeerRow, Report, Row};
use super::stats::{Stats, seconds_per_gb};
use crate::table::Table;

/// Formats a table with a line per case and registry, followed by a legend.
pub(super) fn of_report(report: &Report) -> String {
    let mut table = Table::new([
        "CASE",
        "CLIENTS",
        "REGISTRY",
        "RATE",
        "P50",
        "P99",
        "CPU",
        "MEMORY",
        "LAST REPLICA",
        "CLIENT CPU",
        "FSYNCS",
        "RATIO",
        "RANGE",
        "P50 RATIO",
        "CPU RATIO",
    ]);
    let name = report.registries.first().map_or("", |registry| registry.name.as_str());
    for row in &report.rows {
        let mut first = line(row, name, &row.server, &row.nodes, row.best.as_ref());
        first[0] =
            row.bytes.map_or(row.case.clone(), |bytes| format!("{} ({})", row.case, human_bytes(bytes)));
        first[1] = row.clients.to_string();
        table.row(first);
        for peer in &row.peers {
            table.row(line(row, &peer.name, &peer.figures, &peer.nodes, Some(peer)));
        }
    }
    let rounds = pluralize(report.rounds.into(), "round");
    let mut lines = vec![format!("{table}\n\n{rounds} of {} s each", report.round_seconds)];
    if report.registries.len() > 1 {
        lines.push(format!(
            "ratios compare {name} with the registry in that row, or with the fastest other registry in its own row"
        ));
    }
    lines.push("CPU is per operation or GB, including replication; fsyncs are per node and operation".into());
    lines.extend(report.machine.iter().flat_map(limits));
    lines.extend(report.unknown.iter().cloned());
    lines.extend(report.left.iter().map(|left| format!("not deleted: {left}")));
    lines.join("\n")
}

fn line(
    row: &Row,
    name: &str,
    figures: &Stats,
    nodes: &[NodeCost],
    against: Option<&PeerRow>,
) -> [String; 15] {
    let cell = |text: Option<String>| text.unwrap_or_else(|| "-".to_owned());
    let ms = |ms: f64| if ms < 1000.0 { format!("{ms:.2} ms") } else { format!("{:.2} s", ms / 1000.0) };
    let cpu = |us: f64| {
        row.bytes.map_or(format!("{us:.0} µs"), |bytes| format!("{:.2} s/GB", seconds_per_gb(us, bytes)))
    };
    let times = |ratio: f64| format!("{ratio:.2}");
    let fsyncs: Vec<String> = nodes.iter().map(|node| format!("{:.3}", node.fsyncs_per_operation)).collect();
    let ratio = against.and_then(|peer| peer.ratio);
    [
        String::new(),
        String::new(),
        name.to_owned(),
        figures.gb_per_second.map_or(format!("{:.0}/s", figures.rate), |rate| format!("{rate:.3} GB/s")),
        ms(figures.p50_ms),
        ms(figures.p99_ms),
        cell(figures.cpu_us_per_operation.map(cpu)),
        cell(figures.memory_bytes.map(human_bytes)),
        cell(figures.last_copy_seconds.map(|seconds| format!("+{seconds:.2} s"))),
        cell(figures.client_cpu_us_per_operation.map(cpu)),
        cell((!fsyncs.is_empty()).then(|| fsyncs.join(" "))),
        cell(ratio.map(|ratio| times(ratio.median))),
        cell(ratio.map(|ratio| format!("{:.2} to {:.2}", ratio.min, ratio.max))),
        cell(against.and_then(|peer| peer.p50_ratio).map(times)),
        cell(against.and_then(|peer| peer.cpu_ratio).map(times)),
    ]
}

fn limits(machine: &Machine) -> Vec<String> {
    let speed = machine.sha256_gb_per_second;
    let cores = machine.cores.map_or(String::new(), |cores| format!(" of {cores}"));
    let write = match (&machine.disk, machine.durable_write_ms) {
        (Some(disk), Some(ms)) => format!("one durable write of 4 KiB in {disk}: {ms:.2} ms"),
        _ => "one durable write of 4 KiB: not measured without --disk".to_owned(),
    };
    let file = machine.durable_file_ms.zip(machine.durable_files_per_second).map(|(ms, rate)| {
        format!("one durable new file of 4 KiB: {ms:.2} ms; {rate:.0} per second with {WRITERS} threads")
    });
    let hash = format!("SHA-256 on one core{cores}: {speed:.3} GB/s, or {:.2} s/GB", 1.0 / speed);
    [hash, write].into_iter().chain(file).collect()
}

/// Formats a summary line, and one line per node.
pub(super) fn of_fill(report: &FillReport) -> String {
    let node = |node: &NodeCost| {
        let apply =
            node.apply_us_per_entry.map_or(String::new(), |us| format!(", {us:.0} µs to apply an entry"));
        format!("\n{}: {:.3} fsyncs per manifest{apply}", node.ops, node.fsyncs_per_operation)
    };
    format!(
        "{} manifests in {} repositories {}/r…; {} pushed in {:.1} s, {:.0} per second, p50 {:.2} ms, p99 {:.2} ms{}",
        report.manifests,
        report.repositories,
        report.prefix,
        report.figures.operations,
        report.seconds,
        report.figures.rate,
        report.figures.p50_ms,
        report.figures.p99_ms,
        report.nodes.iter().map(node).collect::<String>(),
    )
}
