#!/usr/bin/env python3
"""Measures how long crane takes to push and pull an image, with Trow and with other registries in the same run.

    python3 chaos-tests/bench/client_bench.py target/release/trow --zot /path/to/zot --distribution /path/to/registry

The image has 12 layers and 190 MiB of random data, which is new in each round. Its files are in /dev/shm, so that only
the registries use the disk. The registries take turns, in a random order in each round. After each
measurement, the script waits until the registry is idle and syncs the disk.

Workloads:
  first push   The whole image, to a new repository.
  rebuild      The same image with its last two layers replaced, 2.5 MiB in total.
  16 rebuilds  Sixteen different rebuilds at the same time, spread over the nodes.
  pull         The whole image, through the node that received the first push.

The time ends when crane exits. The registry's CPU time includes later work, such as Trow's third replica.
The disk's time is for writing 190 MiB with dd and syncing it once.
With --login, every registry uses TLS and requires a user from an htpasswd file. This needs openssl and htpasswd.
With --requests, the script then runs `trow bench run` against the same registries.
"""

import argparse
import hashlib
import json
import os
import random
import resource
import secrets
import shutil
import statistics
import subprocess
import tempfile
import time
from collections import defaultdict
from contextlib import ExitStack
from dataclasses import dataclass
from pathlib import Path
from subprocess import PIPE, STDOUT

from capped_cluster import wait_until
from registries import OPEN, Registry, Security, create_certificate, start_distribution, start_trow, start_zot, urls

MIB = 1 << 20
BASE_LAYERS = [int(size * MIB) for size in (60, 36, 0.75, 24, 3, 18, 0.25, 12, 24, 9.5)]
TOP_LAYERS = [2 * MIB, MIB // 2]
CONCURRENT_REBUILDS = 16
# Concurrent blob pushes are left out: a round of one second would end before Trow creates their third replicas.
REQUESTS = [
    *["get-manifest-by-tag", "get-manifest-by-digest", "get-blob-4kib", "get-blob-1mib-4-clients", "pull-big-blob"],
    *["push-big-blob", "put-manifest", "put-manifest-1-client", "push-blob-4kib-1-client"],
]
OCI = "application/vnd.oci.image"

Descriptor = dict[str, object]
Commands = list[list[str]]


@dataclass(frozen=True)
class Sample:
    seconds: float
    server_cpu: float
    client_cpu: float


def write_blob(blobs: Path, media_type: str, data: bytes) -> Descriptor:
    digest = hashlib.sha256(data).hexdigest()
    (blobs / "sha256").mkdir(parents=True, exist_ok=True)
    (blobs / "sha256" / digest).write_bytes(data)
    return {"mediaType": f"{OCI}.{media_type}", "digest": f"sha256:{digest}", "size": len(data)}


def write_layers(blobs: Path, sizes: list[int]) -> list[Descriptor]:
    return [write_blob(blobs, "layer.v1.tar", os.urandom(size)) for size in sizes]


def write_image(layout: Path, blobs: Path, base: list[Descriptor]) -> Path:
    """Writes an OCI layout with the `base` layers and two new ones. All layouts share the `blobs` directory."""
    layers = base + write_layers(blobs, TOP_LAYERS)
    rootfs = {"type": "layers", "diff_ids": [layer["digest"] for layer in layers]}
    config = json.dumps({"os": "linux", "architecture": "amd64", "rootfs": rootfs}).encode()
    manifest = {
        "schemaVersion": 2,
        "mediaType": f"{OCI}.manifest.v1+json",
        "config": write_blob(blobs, "config.v1+json", config),
        "layers": layers,
    }
    index = {"schemaVersion": 2, "manifests": [write_blob(blobs, "manifest.v1+json", json.dumps(manifest).encode())]}
    layout.mkdir()
    (layout / "blobs").symlink_to(blobs)
    (layout / "oci-layout").write_text('{"imageLayoutVersion": "1.0.0"}')
    (layout / "index.json").write_text(json.dumps(index))
    return layout


def run_together(commands: Commands) -> float:
    """Runs the commands concurrently, and returns the time until the last one has finished."""
    began = time.monotonic()
    with ExitStack() as stack:
        processes = [
            stack.enter_context(subprocess.Popen(["timeout", "120", *command], stdout=PIPE, stderr=STDOUT))
            for command in commands
        ]
        for process in processes:
            output, _ = process.communicate()
            if process.returncode != 0:
                raise RuntimeError(f"{process.args!r} failed: {output.decode()[-2000:]}")
    return time.monotonic() - began


def wait_until_idle(registry: Registry) -> None:
    """Waits for background work, such as Trow's third replica and the writeback of unsynced data."""

    def is_idle() -> bool:
        before = registry.cpu_seconds()
        time.sleep(0.5)
        return registry.cpu_seconds() - before < 0.045

    wait_until(f"{registry.name} to be idle", is_idle)
    os.sync()


def client_cpu_seconds() -> float:
    usage = resource.getrusage(resource.RUSAGE_CHILDREN)
    return usage.ru_utime + usage.ru_stime


def measure(registry: Registry, commands: Commands) -> Sample:
    server, client = registry.cpu_seconds(), client_cpu_seconds()
    seconds = run_together(commands)
    wait_until_idle(registry)
    return Sample(seconds, registry.cpu_seconds() - server, client_cpu_seconds() - client)


def workloads(crane: str, registry: Registry, number: int, images: list[Path], pulled: Path) -> dict[str, Commands]:
    def reference(node: int, tag: int) -> str:
        return f"127.0.0.1:{registry.ports[(number + node) % len(registry.ports)]}/bench/round{number}:{tag}"

    def push(node: int, image: int) -> list[str]:
        return [crane, "push", "--insecure", str(images[image]), reference(node, image)]

    return {
        "first push": [push(0, 0)],
        "rebuild": [push(0, 1)],
        f"{CONCURRENT_REBUILDS} rebuilds": [push(image, image) for image in range(2, len(images))],
        "pull": [[crane, "pull", "--insecure", "--format", "oci", reference(0, 0), str(pulled)]],
    }


def measure_disk(blobs: Path, directory: Path, number: int) -> float:
    source = blobs / "dd"
    source.write_bytes(os.urandom(sum(BASE_LAYERS + TOP_LAYERS)))
    # Like the registries, dd writes to a new file each time.
    return run_together([["dd", f"if={source}", f"of={directory}/dd{number}", "bs=1M", "conv=fsync"]])


def milliseconds(values: list[float]) -> str:
    return f"{statistics.median(values) * 1e3:.0f} ms ({min(values) * 1e3:.0f} to {max(values) * 1e3:.0f})"


def compare_clients(crane: str, registries: list[Registry], directory: Path, rounds: int) -> None:
    samples: dict[str, dict[str, list[Sample]]] = defaultdict(lambda: defaultdict(list))
    disk = []
    for number in range(rounds):
        with tempfile.TemporaryDirectory(dir="/dev/shm") as memory:
            blobs, pulled = Path(memory, "blobs"), Path(memory, "pulled")
            base = write_layers(blobs, BASE_LAYERS)
            images = [write_image(Path(memory, str(image)), blobs, base) for image in range(2 + CONCURRENT_REBUILDS)]
            for registry in random.sample(registries, len(registries)):
                for workload, commands in workloads(crane, registry, number, images, pulled).items():
                    samples[workload][registry.name].append(measure(registry, commands))
                shutil.rmtree(pulled)
            disk.append(measure_disk(blobs, directory, number))
    print_samples(samples)
    print(f"{'disk':12} {'dd':13} {milliseconds(disk)}", flush=True)


def print_samples(samples: dict[str, dict[str, list[Sample]]]) -> None:
    print(f"{'workload':12} {'registry':13} {'median time (range)':26} {'registry CPU':>12} {'crane CPU':>10}")
    for workload, by_registry in samples.items():
        for name, results in by_registry.items():
            server = statistics.median(sample.server_cpu for sample in results) * 1e3
            client = statistics.median(sample.client_cpu for sample in results) * 1e3
            times = milliseconds([sample.seconds for sample in results])
            print(f"{workload:12} {name:13} {times:26} {server:9.0f} ms {client:7.0f} ms")


def create_login(directory: Path, ports: range) -> Path:
    """Returns an htpasswd file with one user, as whom crane then logs in to these ports."""
    htpasswd, login = directory / "htpasswd", {"username": "bench", "password": secrets.token_hex()}
    subprocess.run(["htpasswd", "-Bbc", htpasswd, *login.values()], check=True, capture_output=True, timeout=60)
    (directory / "config.json").write_text(json.dumps({"auths": {f"127.0.0.1:{port}": login for port in ports}}))
    os.environ["DOCKER_CONFIG"] = str(directory)
    return htpasswd


def compare_requests(binary: str, registries: list[Registry], directory: Path, rounds: int) -> None:
    first, *peers = registries
    command = [binary, "bench", "run", "--name", first.name, "--server", urls(first.ports), "--keep"]
    command += ["--rounds", str(rounds), "--round", "1s", "--big-blob", "256MiB", "--disk", str(directory)]
    command += ["--only", ",".join(REQUESTS)]
    command += [f"--ops={urls([port])}" for port in first.ops_ports]
    command += [f"--peer={peer.name}={urls(peer.ports)}" for peer in peers]
    command += [f"--peer-ops={peer.name}={urls(peer.ops_ports)}" for peer in peers if peer.ops_ports]
    command += [f"--process={registry.name}={','.join(map(str, registry.pids))}" for registry in registries]
    subprocess.run(command, check=True, timeout=3600)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("trow", help="path of the trow binary")
    parser.add_argument("--baseline", help="path of another trow binary to compare with")
    parser.add_argument("--zot", help="path of the zot binary")
    parser.add_argument("--distribution", help="path of Distribution's registry binary")
    parser.add_argument("--crane", default="crane", help="path of the crane binary")
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--dir", help="directory on the disk to measure")
    mode = parser.add_mutually_exclusive_group()
    mode.add_argument("--login", action="store_true", help="use TLS, and require a login")
    mode.add_argument("--requests", action="store_true", help="also measure the throughput of single request types")
    flags = parser.parse_args()
    with tempfile.TemporaryDirectory(dir=flags.dir) as temporary, ExitStack() as stack:
        directory = Path(temporary)
        security = OPEN
        if flags.login:
            security = Security(create_certificate(directory), create_login(directory, range(5000, 5083)))
        settings = security.trow()
        starts = [start_trow("trow-3", flags.trow, directory, 5000, 3, settings=settings)]
        starts.append(start_trow("trow-1", flags.trow, directory, 5030, 1, settings=settings))
        if flags.baseline:
            starts.append(start_trow("baseline-3", flags.baseline, directory, 5040, 3, settings=settings))
            starts.append(start_trow("baseline-1", flags.baseline, directory, 5070, 1, settings=settings))
        if flags.zot:
            starts.append(start_zot("zot", flags.zot, directory, 5080, security=security))
            starts.append(start_zot("zot-commit", flags.zot, directory, 5081, commit=True, security=security))
        if flags.distribution:
            starts.append(start_distribution("distribution", flags.distribution, directory, 5082, security))
        registries = [stack.enter_context(start) for start in starts]
        for registry in registries:
            wait_until_idle(registry)
        compare_clients(flags.crane, registries, directory, flags.rounds)
        if flags.requests:
            compare_requests(flags.trow, registries, directory, flags.rounds)


if __name__ == "__main__":
    main()
