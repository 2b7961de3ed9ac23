#!/usr/bin/env python3
"""Measures how long crane takes to pull through a mirror, with Trow and with other registries in the same run.

    python3 chaos-tests/bench/mirror_bench.py target/release/trow --zot /path/to/zot --distribution /path/to/registry

The image and the method are those of client_bench.py. The upstream is another Distribution. All connections use TLS,
and all requests are anonymous. zot needs its sync extension, and the script needs openssl.

Workloads:
  cold     The mirror lacks the image.
  warm     The same pull again.
  warm x8  Eight pulls of that image at the same time, spread over the nodes.
  cold x8  Eight pulls of another image at the same time, which the mirror lacks.
"""

import argparse
import random
import tempfile
from collections import defaultdict
from contextlib import ExitStack
from pathlib import Path

from client_bench import (
    BASE_LAYERS,
    Sample,
    measure,
    print_samples,
    run_together,
    wait_until_idle,
    write_image,
    write_layers,
)
from registries import Registry, Security, create_certificate, start_distribution, start_trow, start_zot

UPSTREAM_PORT = 5090
UPSTREAM = f"https://127.0.0.1:{UPSTREAM_PORT}"
# Each workload's image, and its number of clients.
WORKLOADS = {"cold": ("single", 1), "warm": ("single", 1), "warm x8": ("single", 8), "cold x8": ("rollout", 8)}


def publish(crane: str, repo: str) -> None:
    with tempfile.TemporaryDirectory(dir="/dev/shm") as memory:
        blobs = Path(memory, "blobs")
        image = write_image(Path(memory, "image"), blobs, write_layers(blobs, BASE_LAYERS))
        run_together([[crane, "push", str(image), f"127.0.0.1:{UPSTREAM_PORT}/{repo}:1"]])


def pull(crane: str, registry: Registry, repo: str, clients: range) -> Sample:
    prefix = "f/docker.io/" if registry.ops_ports else ""
    with tempfile.TemporaryDirectory(dir="/dev/shm") as memory:
        commands = []
        for client in clients:
            reference = f"127.0.0.1:{registry.ports[client % len(registry.ports)]}/{prefix}{repo}:1"
            commands.append([crane, "pull", "--format", "oci", reference, f"{memory}/{client}"])
        return measure(registry, commands)


def compare(crane: str, upstream: Registry, mirrors: list[Registry], rounds: int) -> None:
    samples: dict[str, dict[str, list[Sample]]] = defaultdict(lambda: defaultdict(list))
    for number in range(rounds):
        for image in {image for image, _ in WORKLOADS.values()}:
            publish(crane, f"bench/{image}{number}")
        wait_until_idle(upstream)
        for registry in random.sample([upstream, *mirrors], len(mirrors) + 1):
            for workload, (image, clients) in WORKLOADS.items():
                sample = pull(crane, registry, f"bench/{image}{number}", range(number, number + clients))
                samples[workload][registry.name].append(sample)
    print_samples(samples)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("trow", help="path of the trow binary")
    parser.add_argument("--zot", help="path of the zot binary")
    parser.add_argument("--distribution", required=True, help="path of Distribution's registry binary")
    parser.add_argument("--crane", default="crane", help="path of the crane binary")
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--dir", help="directory on the disk to measure")
    flags = parser.parse_args()
    with tempfile.TemporaryDirectory(dir=flags.dir) as temporary, ExitStack() as stack:
        directory = Path(temporary)
        security = Security(create_certificate(directory))
        settings = security.trow() + (
            'cache = { high_watermark = "100%", low_watermark = "99%" }\n'
            f'[upstream."docker.io"]\nendpoint = "{UPSTREAM}"\nallow_private = true\nca = "{directory}/ca.crt"\n'
        )
        starts = [
            start_distribution("upstream", flags.distribution, directory, UPSTREAM_PORT, security),
            start_trow("trow-3", flags.trow, directory, 5000, 3, settings=settings),
            start_trow("trow-1", flags.trow, directory, 5030, 1, settings=settings),
            start_distribution("distribution", flags.distribution, directory, 5082, security, UPSTREAM),
        ]
        for name, port, stream in [("zot", 5080, False), ("zot-stream", 5081, True)] if flags.zot else []:
            sync = {"urls": [UPSTREAM], "onDemand": True, "stream": stream}
            starts.append(start_zot(name, flags.zot, directory, port, security=security, upstream=sync))
        upstream, *mirrors = [stack.enter_context(start) for start in starts]
        for mirror in mirrors:
            wait_until_idle(mirror)
        compare(flags.crane, upstream, mirrors, flags.rounds)


if __name__ == "__main__":
    main()
