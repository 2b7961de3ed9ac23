#!/usr/bin/env python3
"""How much slower pulls and pushes through two nodes are while the disk of the third is slow, or stalls.

    unshare --mount chaos-tests/bench/slow_disk_bench.py target/release/trow

Starts three nodes on loopback, each on an ext4 disk in a file, and runs the same load before, during and after each fault.
The time until a fault is noticed is part of it. Takes root, and the blkio controller of cgroup v1.
"""

import argparse
import json
import os
import subprocess
import tempfile
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Any

from reclaim_bench import fill, under_load

BLKIO = Path("/sys/fs/cgroup/blkio")


@contextmanager
def disk(at: Path) -> Iterator[None]:
    image = at.with_suffix(".img")
    at.mkdir()
    subprocess.run(["mkfs.ext4", "-q", "-N", "200000", image, "2G"], check=True, stdout=subprocess.DEVNULL)
    subprocess.run(["mount", "-o", "loop", image, at], check=True)
    try:
        yield
    finally:
        subprocess.run(["umount", at], check=True)


@contextmanager
def slow(node: Any) -> Iterator[None]:
    """1 MiB and 50 requests a second, for reads and for writes."""
    groups = Path(f"/proc/{node['pid']}/cgroup").read_text().splitlines()
    before = BLKIO / next(line.split(":")[2].lstrip("/") for line in groups if ":blkio:" in line)
    group, device = before / f"trow-bench-{os.getpid()}", os.stat(node["data_dir"]).st_dev

    def limit(bps: int, iops: int) -> None:
        for name, most in (("read_bps", bps), ("write_bps", bps), ("read_iops", iops), ("write_iops", iops)):
            (group / f"blkio.throttle.{name}_device").write_text(f"{os.major(device)}:{os.minor(device)} {most}")

    group.mkdir()
    try:
        limit(1 << 20, 50)
        (group / "cgroup.procs").write_text(str(node["pid"]))
        yield
    finally:
        limit(0, 0)
        (before / "cgroup.procs").write_text(str(node["pid"]))
        group.rmdir()


@contextmanager
def stalled(node: Any) -> Iterator[None]:
    subprocess.run(["fsfreeze", "--freeze", node["data_dir"]], check=True)
    try:
        yield
    finally:
        subprocess.run(["fsfreeze", "--unfreeze", node["data_dir"]], check=True)


def measure(program: str, folder: str, nodes: list[Any], seconds: int, only: str | None) -> None:
    def cluster(node: Any, *words: str) -> Any:
        server = ["--server", f"http://{node['client']}", "--token-file", f"{folder}/cluster/admin.token"]
        return subprocess.run([program, "cluster", *words, *server], check=True, stdout=subprocess.PIPE).stdout

    def slow_ones(node: Any) -> list[str]:
        members = json.loads(cluster(node, "status", "--output", "json"))["members"]
        return [member["name"] for member in members if ((member["disk"] or {}).get("speed") or {}).get("slow")]

    def recovered() -> Any:
        for _ in range(120):
            cluster(nodes[0], "wait", "--for", "settled", "--timeout", "10m")
            if not slow_ones(nodes[0]):
                return json.loads(cluster(nodes[0], "status", "--output", "json"))
            time.sleep(1)
        raise RuntimeError("a disk stays slow")

    kept = fill([node["client"] for node in nodes], "kept", 200)
    for fault in (fault for fault in (slow, stalled) if only in (None, fault.__name__)):
        for role in ("follower", "leader"):
            leader = recovered()["leader"]
            faulty = next(node for node in nodes if (node["name"] == leader) == (role == "leader"))
            others = [node["client"] for node in nodes if node is not faulty]
            before = under_load("before", others, kept, lambda: time.sleep(seconds / 2))
            with fault(faulty):
                during = under_load("during", others, kept, lambda: time.sleep(seconds))
                named = slow_ones(next(node for node in nodes if node is not faulty))
                print(f"the fault is on {faulty['name']}, and the status names {named}")
            recovered()
            after = under_load("after", others, kept, lambda: time.sleep(seconds / 2))
            pulls, pushes = (2 * bad / (first + last) for first, bad, last in zip(before, during, after))
            print(f"{fault.__name__} {role}: pulls {pulls:.2f}, pushes {pushes:.2f} times the p99 without", flush=True)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("program")
    parser.add_argument("--seconds", type=int, default=30, help="how long each fault lasts")
    parser.add_argument("--only", choices=["slow", "stalled"], help="leave the other fault out")
    parser.add_argument("--base-port", default="5600")
    flags = parser.parse_args()
    with tempfile.TemporaryDirectory() as folder, ExitStack() as disks:
        for name in ("n1", "n2", "n3"):
            disks.enter_context(disk(Path(folder, name)))
        command = [flags.program, "dev", "--output", "json", "--log", "warn", "--data-dir", folder, "--base-port", flags.base_port]
        with subprocess.Popen(command, stdout=subprocess.PIPE) as dev:
            try:
                assert dev.stdout
                measure(flags.program, folder, json.loads(dev.stdout.readline())["nodes"], flags.seconds, flags.only)
            finally:
                dev.terminate()


if __name__ == "__main__":
    main()
