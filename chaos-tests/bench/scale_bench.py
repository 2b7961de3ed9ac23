#!/usr/bin/env python3
"""Measures how three nodes behave while a registry grows to a million manifests, and how fast it serves them.

    python3 chaos-tests/bench/scale_bench.py target/release/trow

First, `trow bench fill` pushes the manifests. Meanwhile, probes send one request at a time to each node. For every
100,000 manifests, the script prints the push rate and the slowest response of each probe:

  ping  GET /v2/, which needs no metadata. It shows whether a node stalls.
  pull  GET of a manifest by tag, which the leader confirms with a quorum.
  push  PUT of a manifest with a new tag.

Then `trow bench read` alternates between this cluster and a second one with 10,000 manifests. Before each round,
the metadata files are read into the page cache, because a virtual machine may evict idle pages despite free memory.
With --data-dir, the data is kept, and the next run continues where the fill stopped.
"""

import argparse
import http.client
import json
import statistics
import subprocess
import tempfile
import threading
import time
from collections import defaultdict
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from pathlib import Path
from typing import Any

from capped_cluster import get, wait_until
from registries import Registry, start_trow, urls

SMALL_REGISTRY = 10_000
MANIFESTS_PER_REPOSITORY = 1000
REPORT_INTERVAL = 100_000
FILL_CLIENTS = 256
MANIFESTS = "/v2/trow-bench/filled/r00000/manifests"
FIRST_MANIFEST = f"{MANIFESTS}/t00000000"
MANIFEST_TYPE = "application/vnd.oci.image.manifest.v1+json"
PROBES = ["ping", "pull", "push"]
TIMEOUT = 3600


class Probes:
    """Records the slowest response of each probe, across all nodes."""

    def __init__(self, manifest: str) -> None:
        self.manifest = manifest
        self.stopped = threading.Event()
        self.slowest: dict[str, float] = defaultdict(float)
        self.failures = 0

    def send(self, connection: http.client.HTTPConnection, probe: str) -> None:
        if probe == "push":
            # A new tag makes each push a real change.
            path = f"{MANIFESTS}/probe-{time.time_ns()}"
            connection.request("PUT", path, self.manifest, {"Content-Type": MANIFEST_TYPE})
        else:
            connection.request("GET", FIRST_MANIFEST if probe == "pull" else "/v2/")

    def run(self, probe: str, port: int) -> None:
        with closing(http.client.HTTPConnection("127.0.0.1", port, timeout=60)) as connection:
            while not self.stopped.wait(0.1):
                began = time.monotonic()
                self.send(connection, probe)
                response = connection.getresponse()
                response.read()
                self.slowest[probe] = max(self.slowest[probe], time.monotonic() - began)
                self.failures += response.status not in (200, 201)

    def take_slowest(self) -> str:
        slowest, self.slowest = self.slowest, defaultdict(float)
        return " ".join(f"{slowest[probe] * 1e3:5.0f} ms" for probe in PROBES)


def bench(binary: str, action: str, registry: Registry, manifests: int) -> list[str]:
    command = [binary, "bench", action, "--server", urls(registry.ports), "--manifests", str(manifests)]
    return [*command, "--repositories", str(max(manifests // MANIFESTS_PER_REPOSITORY, 1))]


def peak_memory(registry: Registry) -> float:
    """Returns the highest peak resident memory of any node, in MiB."""
    statuses = [Path(f"/proc/{pid}/status").read_text() for pid in registry.pids]
    return max(int(status.split("VmHWM:")[1].split()[0]) for status in statuses) / 1024


def report_progress(registry: Registry, fill: subprocess.Popen[bytes], probes: Probes) -> None:
    print(f"{'log index':>10} {'pushes/s':>9}", *(f"{probe:>8}" for probe in PROBES), flush=True)
    since, index, deadline = time.monotonic(), registry.metric("trow_raft_applied_index")[0], time.monotonic() + TIMEOUT
    while fill.returncode is None and time.monotonic() < deadline:
        time.sleep(1)
        now, applied = time.monotonic(), registry.metric("trow_raft_applied_index")[0]
        if fill.poll() is not None or applied // REPORT_INTERVAL > index // REPORT_INTERVAL:
            print(f"{applied:10,.0f} {(applied - index) / (now - since):9,.0f} {probes.take_slowest()}", flush=True)
            since, index = now, applied


def fill_with_probes(binary: str, registry: Registry, manifests: int) -> None:
    command = [*bench(binary, "fill", registry, manifests), "--resume", "--clients", str(FILL_CLIENTS)]
    term = max(registry.metric("trow_raft_term"))
    with subprocess.Popen(command) as fill, ThreadPoolExecutor(len(PROBES) * len(registry.ports)) as pool:
        wait_until("the first manifest", lambda: get(registry.ports[0], FIRST_MANIFEST))
        probes = Probes(get(registry.ports[0], FIRST_MANIFEST))
        running = [pool.submit(probes.run, probe, port) for probe in PROBES for port in registry.ports]
        try:
            report_progress(registry, fill, probes)
        finally:
            probes.stopped.set()
            fill.kill()
    for probe in running:
        probe.result()
    if fill.returncode != 0:
        raise RuntimeError("the fill failed or timed out")
    elections = max(registry.metric("trow_raft_term")) - term
    print(f"{elections:.0f} elections, {probes.failures} failed probes, peak memory {peak_memory(registry):.0f} MiB")
    if probes.failures:
        raise RuntimeError("probes failed, so the latencies above are too low")


def read_once(binary: str, registry: Registry, manifests: int) -> dict[str, Any]:
    command = [*bench(binary, "read", registry, manifests), "--rounds", "1", "--round", "2s", "--output", "json"]
    report = json.loads(subprocess.run(command, check=True, stdout=subprocess.PIPE, timeout=300).stdout)
    return {row["case"]: row["server"] for row in report["rows"]}


def compare_reads(binary: str, small: Registry, large: Registry, directory: Path, manifests: int, rounds: int) -> None:
    results = []
    for _ in range(rounds + 1):
        metadata = directory.glob("*/*/raft/state/*.redb")
        subprocess.run(["cat", *metadata], check=True, stdout=subprocess.DEVNULL, timeout=600)
        results.append((read_once(binary, small, SMALL_REGISTRY), read_once(binary, large, manifests)))
    # The first round only warms the nodes' own caches.
    del results[0]
    print(f"{'':26} {SMALL_REGISTRY:10,} {manifests:10,}  ratio (range)")
    for case in results[0][0]:
        for quantile in ("p50", "p99"):
            pairs = [(few[case][f"{quantile}_ms"], many[case][f"{quantile}_ms"]) for few, many in results]
            ratios = [many / few for few, many in pairs]
            medians = " ".join(f"{statistics.median(side):7.2f} ms" for side in zip(*pairs))
            ratio = f"{statistics.median(ratios):.2f} ({min(ratios):.2f} to {max(ratios):.2f})"
            print(f"{case:22} {quantile} {medians}  {ratio}", flush=True)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("trow", help="path of the trow binary")
    parser.add_argument("--manifests", type=int, default=1_000_000)
    parser.add_argument("--rounds", type=int, default=7)
    parser.add_argument("--data-dir", help="directory in which to keep the data")
    flags = parser.parse_args()
    with tempfile.TemporaryDirectory() as temporary:
        directory = Path(flags.data_dir or temporary)
        directory.mkdir(parents=True, exist_ok=True)
        with start_trow("large", flags.trow, directory, 5000, 3, log="warn") as large:
            fill_with_probes(flags.trow, large, flags.manifests)
            with start_trow("small", flags.trow, directory, 5030, 3, log="warn") as small:
                fill = [*bench(flags.trow, "fill", small, SMALL_REGISTRY), "--resume"]
                subprocess.run(fill, check=True, stdout=subprocess.DEVNULL, timeout=TIMEOUT)
                compare_reads(flags.trow, small, large, directory, flags.manifests, flags.rounds)


if __name__ == "__main__":
    main()
