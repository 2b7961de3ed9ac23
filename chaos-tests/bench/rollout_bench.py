#!/usr/bin/env python3
"""Benchmarks a rollout: many clients pull the same image at once, and each node's network link is the limit.

    python3 chaos-tests/bench/rollout_bench.py target/release/trow --nodes 3,9 --cap 25 --only pushed,cached

Requires root, tc, nft and docker-registry. Runs in a private network namespace, where each node's outgoing traffic is
capped (see capped_cluster.py). Incoming traffic, the clients and the upstream registry are not capped.

Each workload prepares random content with the caps off. Clients are spread evenly over the nodes, start together, and
verify length and CRC-32. The same pull runs in two waves. If any pull fails, the exit code is 1.

Workloads:
  pushed  One layer that was pushed to Trow.
  cached  One layer from an upstream registry, pulled once through one node beforehand.
  image   A pushed image of 12 layers. Each client gets the manifest, then three layers at a time.
  push    The time to push one layer, divided by the time that its bytes need on one link. Then the same for the
          12 layers, four at a time.
  memory  Peak memory of the node with the fewest replicas, during 1,000 concurrent pulls of the 12 layers.
  kill    Like `pushed`, but the node that has sent the most to peers is killed once clients have a third of the bytes.
          Only the clients of that node may retry. The second wave uses the remaining nodes.

Columns:
  links   Client throughput as a share of the sum of the links (nodes x cap).
  cpu     CPU use of the whole machine. Near 100%, the CPU is the limit instead of the links.
  copies  The most blob bytes that any node received from peers, divided by the content size.
  zones   For each zone, the bytes that it received from other zones, divided by the content size.
"""

import argparse
import hashlib
import http.client
import json
import math
import os
import re
import resource
import socket
import sys
import threading
import time
import zlib
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

from capped_cluster import UPSTREAM_PORT, Cluster, Metrics, Node, get, peer_blob_bytes, start_cluster

# `kill` is last because it loses a node.
WORKLOADS = ["pushed", "cached", "image", "push", "memory", "kill"]
LAYER_WEIGHTS = [20, 12, 0.25, 8, 1, 6, 0.125, 4, 8, 2, 0.625, 2]
MANIFEST_TYPE = "application/vnd.oci.image.manifest.v1+json"
MIB = 1 << 20
MEMORY_PULLS = 1000
PARALLEL_UPLOADS = 4
# Time limit for one request, in seconds.
TIMEOUT = 600
PULL_ERRORS = (OSError, http.client.HTTPException)

Result = dict[str, Any]


@dataclass(frozen=True)
class Blob:
    digest: str
    size: int
    crc: int


@dataclass(frozen=True)
class Image:
    repo: str
    layers: list[Blob]
    query: str


def send(port: int, method: str, path: str, body: bytes = b"", content_type: str = "application/octet-stream") -> str:
    """Sends a request and returns the Location header."""
    with closing(http.client.HTTPConnection("127.0.0.1", port, timeout=TIMEOUT)) as connection:
        connection.request(method, path, body, {"Content-Type": content_type})
        response = connection.getresponse()
        if response.status not in (201, 202):
            raise ConnectionError(f"{method} {path} returned {response.status}: {response.read(300)!r}")
        return response.getheader("Location", "")


def describe(data: bytes) -> Blob:
    return Blob("sha256:" + hashlib.sha256(data).hexdigest(), len(data), zlib.crc32(data))


def push_blob(port: int, repo: str, blob: Blob, data: bytes) -> None:
    location = urlsplit(send(port, "POST", f"/v2/{repo}/blobs/uploads/"))
    send(port, "PUT", f"{location.path}?{location.query}{'&' if location.query else ''}digest={blob.digest}", data)


def push_image(port: int, repo: str, sizes: list[int]) -> Image:
    contents = [b'{"os":"linux","architecture":"amd64"}', *map(os.urandom, sizes)]
    config, *layers = blobs = [describe(data) for data in contents]
    for blob, data in zip(blobs, contents):
        push_blob(port, repo, blob, data)

    def descriptor(kind: str, blob: Blob) -> dict[str, object]:
        return {"mediaType": f"application/vnd.oci.image.{kind}", "digest": blob.digest, "size": blob.size}

    manifest = {
        "schemaVersion": 2,
        "mediaType": MANIFEST_TYPE,
        "config": descriptor("config.v1+json", config),
        "layers": [descriptor("layer.v1.tar", layer) for layer in layers],
    }
    send(port, "PUT", f"/v2/{repo}/manifests/1", json.dumps(manifest).encode(), MANIFEST_TYPE)
    return Image(repo, layers, "?ns=docker.io" if port == UPSTREAM_PORT else "")


@dataclass
class Client:
    node: Node
    image: Image
    # Progress in bytes. Approximate if layers are pulled in parallel.
    received: int = 0
    responded: bool = False
    retried: bool = False
    error: str | None = None
    sockets: list[socket.socket] = field(default_factory=list)

    def pull_layer(self, layer: Blob) -> None:
        with closing(http.client.HTTPConnection("127.0.0.1", self.node.port, timeout=TIMEOUT)) as connection:
            connection.request("GET", f"/v2/{self.image.repo}/blobs/{layer.digest}{self.image.query}")
            self.sockets.append(connection.sock)
            response = connection.getresponse()
            if response.status != 200:
                raise ConnectionError(f"status {response.status}: {response.read(300)!r}")
            self.responded = True
            buffer, size, crc, deadline = memoryview(bytearray(65536)), 0, 0, time.monotonic() + TIMEOUT
            while time.monotonic() < deadline and (count := response.readinto(buffer)):
                size, crc = size + count, zlib.crc32(buffer[:count], crc)
                self.received += count
            if size != layer.size:
                raise ConnectionError(f"received {size} of {layer.size} bytes")
            if crc != layer.crc:
                raise ValueError(f"{self.node.name} served corrupt content for {layer.digest}")

    def pull(self) -> None:
        """Pulls like containerd. For a single layer, the manifest is skipped."""
        if len(self.image.layers) > 1:
            get(self.node.port, f"/v2/{self.image.repo}/manifests/1{self.image.query}")
        with ThreadPoolExecutor(3) as pool:
            list(pool.map(self.pull_layer, self.image.layers))

    def fail(self, error: Exception) -> None:
        self.error = f"pull through {self.node.name}: {error!r}"

    def disconnect(self) -> None:
        for connection in self.sockets:
            with suppress(OSError):
                connection.shutdown(socket.SHUT_RDWR)


def cpu_meter() -> Callable[[], float]:
    """Returns a function that gives the machine's CPU use since this call, from 0 to 1."""

    def ticks() -> tuple[int, int]:
        values = [int(value) for value in Path("/proc/stat").read_text().split()[1:9]]
        return values[3] + values[4], sum(values)

    def use() -> float:
        idle, total = ticks()
        return 1 - (idle - idle_before) / max(total - total_before, 1)

    idle_before, total_before = ticks()
    return use


def growth(node: Node, before: Metrics) -> Metrics:
    return {name: value - before.get(name, 0) for name, value in node.metrics().items()}


def zone_entries(traffic: dict[Node, Metrics], size: int) -> dict[str, float] | None:
    """Returns how many times the content entered each zone, or None without zones or without the metric."""
    entries: dict[str, float] = {}
    for node, metrics in traffic.items():
        for name, value in metrics.items():
            if node.zone and name.startswith("trow_peer_zone_bytes_total{") and 'direction="in"' in name:
                local = f'zone="{node.zone}"' in name
                entries[node.zone] = entries.get(node.zone, 0) + (0 if local else value / size)
    return dict(sorted(entries.items())) or None


def wave(cluster: Cluster, image: Image, client_count: int, kill: bool) -> Result:
    nodes, size = cluster.alive(), sum(layer.size for layer in image.layers)
    clients = [Client(nodes[index % len(nodes)], image) for index in range(client_count)]
    before = {node: node.metrics() for node in nodes}
    traffic: dict[Node, Metrics] = {}
    victim: Node | None = None
    barrier = threading.Barrier(client_count + 1, timeout=60)

    def run(index: int) -> float:
        client = clients[index]
        barrier.wait()
        start = time.monotonic()
        for _ in range(2):
            try:
                client.pull()
                break
            except PULL_ERRORS as error:
                if client.node is not victim:
                    client.fail(error)
                    break
                survivors = [node for node in nodes if node is not victim]
                client.node, client.retried = survivors[index % len(survivors)], True
        return time.monotonic() - start

    with ThreadPoolExecutor(client_count) as pool:
        pulls = [pool.submit(run, index) for index in range(client_count)]
        start, cpu = time.monotonic(), cpu_meter()
        barrier.wait()
        while kill and not victim and not all(pull.done() for pull in pulls):
            if sum(client.received for client in clients) >= size * client_count / 3:
                traffic = {node: growth(node, before[node]) for node in nodes}
                victim = max(nodes, key=lambda node: peer_blob_bytes(traffic[node], "out"))
                victim.process.kill()
                victim.process.wait(30)
            time.sleep(0.01)
        times = sorted(pull.result() for pull in pulls)
        seconds, cpu_use = time.monotonic() - start, cpu()
    traffic |= {node: growth(node, before[node]) for node in nodes if node is not victim}
    failures = [client.error for client in clients if client.error]
    rate = size * (client_count - len(failures)) / seconds
    result: Result = {
        "seconds": seconds,
        "mb_per_second": rate / 1e6,
        "link_share": rate / (len(nodes) * cluster.cap),
        "p99_seconds": times[math.ceil(0.99 * len(times)) - 1],
        "cpu": cpu_use,
        "max_copies": max(peer_blob_bytes(metrics, "in") for metrics in traffic.values()) / size,
        "zone_entries": zone_entries(traffic, size),
        "failures": failures,
    }
    if victim:
        result |= {"killed": victim.name, "retries": sum(client.retried for client in clients)}
    elif kill:
        failures.append("the wave ended before a node was killed")
    return result


def memory(cluster: Cluster, image: Image, seconds: float) -> Result:
    replicas = {node: sum(node.stores(layer.digest) for layer in image.layers) for node in cluster.nodes}
    node = min(replicas, key=replicas.__getitem__)
    clients = [Client(node, image) for _ in range(MEMORY_PULLS)]
    rss_before, anon_peak = node.memory("VmRSS"), 0.0
    # Resets VmHWM.
    Path(f"/proc/{node.process.pid}/clear_refs").write_text("5")
    deadline, cpu = time.monotonic() + seconds, cpu_meter()

    def run(index: int) -> None:
        while time.monotonic() < deadline:
            try:
                clients[index].pull_layer(image.layers[index % len(image.layers)])
            except PULL_ERRORS as error:
                if time.monotonic() < deadline:
                    clients[index].fail(error)
                return

    with ThreadPoolExecutor(MEMORY_PULLS) as pool:
        pulls = [pool.submit(run, index) for index in range(MEMORY_PULLS)]
        while time.monotonic() < deadline:
            anon_peak = max(anon_peak, node.memory("RssAnon"))
            time.sleep(0.1)
        result = {
            "seconds": seconds,
            "responses": sum(client.responded for client in clients),
            "cpu": cpu(),
            "local_layers": replicas[node],
            "rss_before_mib": rss_before,
            "rss_peak_mib": node.memory("VmHWM"),
            "anon_peak_mib": anon_peak,
        }
        # Repeated for clients that were still connecting.
        while not all(pull.done() for pull in pulls) and time.monotonic() < deadline + TIMEOUT:
            for client in clients:
                client.disconnect()
            time.sleep(0.2)
        for pull in pulls:
            pull.result()
    return result | {"failures": [client.error for client in clients if client.error]}


def push(cluster: Cluster, sizes: list[int]) -> Result:
    layers = [(describe(data), data) for data in map(os.urandom, sizes)]
    cluster.settle()
    with cluster.capped(), ThreadPoolExecutor(PARALLEL_UPLOADS) as pool:
        start, cpu = time.monotonic(), cpu_meter()
        list(pool.map(lambda layer: push_blob(cluster.nodes[0].port, "bench/push", *layer), layers))
        seconds = time.monotonic() - start
    link_times = seconds / (sum(sizes) / cluster.cap)
    return {"seconds": seconds, "cpu": cpu(), "layers": len(sizes), "link_times": link_times, "failures": []}


def measure(cluster: Cluster, workload: str, args: argparse.Namespace) -> list[Result]:
    sizes, first = [int(args.layer_mib * MIB)], cluster.nodes[0]
    image_sizes = [int(args.image_mib * MIB * weight / sum(LAYER_WEIGHTS)) for weight in LAYER_WEIGHTS]
    if workload == "push":
        return [push(cluster, sizes), push(cluster, image_sizes)]
    if workload in ("image", "memory"):
        sizes = image_sizes
    image = push_image(UPSTREAM_PORT if workload == "cached" else first.port, f"bench/{workload}", sizes)
    if workload == "cached":
        get(first.port, f"/v2/{image.repo}/manifests/1{image.query}")
        Client(first, image).pull()
    cluster.settle()
    with cluster.capped():
        if workload == "memory":
            return [memory(cluster, image, args.memory_seconds)]
        count = args.clients_per_node * len(cluster.nodes)
        return [{"wave": n} | wave(cluster, image, count, kill=workload == "kill" and n == 1) for n in (1, 2)]


# The heading, result key and format of each column.
COLUMNS = [
    ("nodes", "nodes", "d"),
    ("workload", "workload", "s"),
    ("wave", "wave", "d"),
    ("time s", "seconds", ".1f"),
    ("MB/s", "mb_per_second", ".1f"),
    ("links", "link_share", ".0%"),
    ("p99 s", "p99_seconds", ".1f"),
    ("cpu", "cpu", ".0%"),
    ("copies", "max_copies", ".2f"),
]
NOTES = {
    "link_times": "{layers} layers, {link_times:.2f} x the time on one link",
    "rss_peak_mib": "RSS {rss_before_mib:.0f} MiB, peak {rss_peak_mib:.0f} MiB ({anon_peak_mib:.0f} anonymous), "
    "{local_layers} local layers, {responses} clients got a response",
    "killed": "killed {killed}, {retries} retries",
}


def print_row(cells: list[str], notes: str) -> None:
    print(" ".join(f"{cell:>8}" for cell in cells), "", notes, flush=True)


def print_result(result: Result, zones: int) -> None:
    cells = [format(result[key], spec) if key in result else "-" for _, key, spec in COLUMNS]
    if zones:
        entries = "/".join(f"{count:.1f}" for count in (result.get("zone_entries") or {}).values())
        cells.append((entries or "-").rjust(4 * zones))
    notes = [note.format(**result) for key, note in NOTES.items() if key in result]
    if failures := result["failures"]:
        notes.append(f"{len(failures)} FAILED, first: {failures[0]}")
    print_row(cells, "; ".join(notes))


def parse_args() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    option = parser.add_argument
    option("binary", help="path to trow")
    option("--nodes", default="3,9,18", help="cluster sizes (default: %(default)s)")
    option("--cap", type=float, default=25, help="outgoing MB/s per node (default: %(default)s)")
    option("--clients-per-node", type=int, default=3, help="default: %(default)s")
    option("--zones", type=int, default=0, help="number of zones, assigned round robin (default: none)")
    option("--only", default=",".join(WORKLOADS), help="workloads to run (default: %(default)s)")
    option("--layer-mib", type=float, default=32, help="size of the single layer (default: %(default)s)")
    option("--image-mib", type=float, default=64, help="total size of the 12 layers (default: %(default)s)")
    option("--memory-seconds", type=float, default=20, help="duration of `memory` (default: %(default)s)")
    option("--json", type=Path, metavar="FILE", help="also write the results to this file")
    args = parser.parse_args()
    if not re.fullmatch(r"\d+(,\d+)*", args.nodes) or min(map(int, args.nodes.split(","))) < 3:
        parser.error("--nodes must be a list of sizes of at least 3, such as 3,9")
    if unknown := set(args.only.split(",")) - set(WORKLOADS):
        parser.error(f"unknown workloads: {', '.join(sorted(unknown))}")
    if min(args.cap, args.clients_per_node, args.layer_mib, args.image_mib, args.memory_seconds) <= 0 or args.zones < 0:
        parser.error("rates, counts, sizes and durations must be positive")
    if not os.access(args.binary, os.X_OK):
        parser.error(f"{args.binary} is not executable")
    if os.geteuid() != 0:
        parser.error("root is required")
    return args


def main() -> int:
    args = parse_args()
    # exec keeps the PID, so a value inherited from another process does not skip the namespace.
    if os.environ.get("ROLLOUT_BENCH_PID") != str(os.getpid()):
        os.environ["ROLLOUT_BENCH_PID"] = str(os.getpid())
        os.execvp("unshare", ["unshare", "--net", sys.executable, *sys.argv])
    _, max_files = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (max_files, max_files))
    print_row([heading for heading, _, _ in COLUMNS] + (["zones".rjust(4 * args.zones)] if args.zones else []), "notes")
    results: list[Result] = []
    for count in map(int, args.nodes.split(",")):
        with start_cluster(os.path.abspath(args.binary), count, args.zones, args.cap * 1e6) as cluster:
            for workload in (workload for workload in WORKLOADS if workload in args.only.split(",")):
                for result in measure(cluster, workload, args):
                    results.append({"nodes": count, "workload": workload} | result)
                    print_result(results[-1], args.zones)
                if args.json:
                    report = {"options": vars(args), "results": results}
                    args.json.write_text(json.dumps(report, indent=2, default=str) + "\n")
    return int(any(result["failures"] for result in results))


if __name__ == "__main__":
    sys.exit(main())
