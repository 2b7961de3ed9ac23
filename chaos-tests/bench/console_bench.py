#!/usr/bin/env python3
"""How long the console's pages about images take in a large registry.

    chaos-tests/bench/console_bench.py target/release/trow --manifests 100000 --repositories 1
    chaos-tests/bench/console_bench.py target/release/trow --manifests 1000000 --repositories 1000

Starts nodes on loopback and fills them with `trow bench fill`. With --data-dir, the next run finds them filled.
"""

import argparse
import http.client
import json
import os
import statistics
import subprocess
import tempfile
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

from reclaim_bench import Client

REPO = "trow-bench/filled/r00000"
API = "/-/trow/v1/"


def get(address: str, path: str, until: bytes | None = None) -> bytes:
    """The answer, or as much of it as has come when `until` is in it: a page sends the figures of other nodes last."""
    connection = http.client.HTTPConnection(address, timeout=60)
    connection.request("GET", path)
    reply, text = connection.getresponse(), b""
    while (until is None or until not in text) and (piece := reply.read1()):
        text += piece
    connection.close()
    if reply.status != 200:
        raise RuntimeError(f"GET {path}: {reply.status} {text[:500]!r}")
    return text


def timed(name: str, work: Callable[[], object], times: int = 5, before: Callable[[], object] = lambda: None) -> None:
    took = []
    for _ in range(times):
        before()
        began = time.monotonic()
        work()
        took.append((time.monotonic() - began) * 1e3)
    print(f"{name:52} {statistics.median(took):7.0f} ms  ({min(took):.0f} to {max(took):.0f}, {times} times)", flush=True)


def processor_seconds(pid: int) -> float:
    fields = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
    return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")


def share(name: str, pid: int, work: Callable[[], object]) -> None:
    began, used = time.monotonic(), processor_seconds(pid)
    work()
    part = (processor_seconds(pid) - used) / (time.monotonic() - began)
    memory = int(Path(f"/proc/{pid}/statm").read_text().split()[1]) * os.sysconf("SC_PAGE_SIZE")
    print(f"{name:52} {part:7.1%} of a processor, {memory >> 20} MiB", flush=True)


def measure(node: Any) -> None:
    address, pid, page = node["client"], node["pid"], f"/ui/images/{REPO}"
    route = f"{API}images?repo={REPO}"

    def push() -> None:
        Client(address).push_image(REPO, time.monotonic_ns())

    def push_and_rest() -> None:
        push()
        time.sleep(3)

    def count() -> None:
        for _ in range(300):
            if json.loads(get(address, f"{API}repos"))["bytes"] is not None:
                return
        raise RuntimeError("the repositories are not counted")

    def tab(number: int) -> None:
        time.sleep(number / 4)
        for _ in range(4):
            began = time.monotonic()
            connection = http.client.HTTPConnection(address, timeout=60)
            connection.request("GET", page if number % 2 else "/ui/images/", headers={"Trow-Poll": "1"})
            connection.getresponse().read()
            time.sleep(max(0, began + 5 - time.monotonic()))

    def pushes(tabs: int) -> None:
        with ThreadPoolExecutor(20) as pool:
            polls = pool.map(tab, range(tabs))
            for _ in range(25):
                push()
                time.sleep(1)
            list(polls)

    share("nobody has looked", pid, lambda: time.sleep(5))
    timed("a repository's images, for the first time", lambda: get(address, route), 1)
    timed("counting all repositories, for the first time", count, 1)
    timed("Images", lambda: get(address, "/ui/images/"))
    timed("Repository", lambda: get(address, page, b"</table>"))
    timed("Repository, by name", lambda: get(address, f"{page}?order=name", b"</table>"))
    timed("Repository, with a filter", lambda: get(address, f"{page}?tag=77", b"</table>"))
    timed("Repository, after a push", lambda: get(address, page, b"</table>"), before=push_and_rest)
    timed("Image", lambda: get(address, f"{page}:t00000000"))
    digest = json.loads(get(address, route))["images"][0]["digest"]
    timed("finding a digest", lambda: get(address, f"/ui/images/?q={digest[7:19]}"))
    timed("finding a text that no tag has", lambda: get(address, "/ui/images/?q=nowhere"))
    print("    all tags were searched:", json.loads(get(address, f"{API}search?q=nowhere"))["complete"])
    share("a push a second", pid, lambda: pushes(0))
    share("a push a second, and 20 tabs", pid, lambda: pushes(20))
    share("nobody looks any more", pid, lambda: time.sleep(5))


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("program")
    parser.add_argument("--manifests", default="100000")
    parser.add_argument("--repositories", default="1")
    parser.add_argument("--nodes", default="1")
    parser.add_argument("--data-dir")
    parser.add_argument("--base-port", default="5600")
    flags = parser.parse_args()
    with tempfile.TemporaryDirectory() as folder:
        command = [flags.program, "dev", "--output", "json", "--log", "warn", "--nodes", flags.nodes]
        command += ["--data-dir", flags.data_dir or folder, "--base-port", flags.base_port]
        with subprocess.Popen(command, stdout=subprocess.PIPE) as dev:
            try:
                assert dev.stdout
                node = json.loads(dev.stdout.readline())["nodes"][0]
                fill = ["--resume", "--manifests", flags.manifests, "--repositories", flags.repositories]
                subprocess.run([flags.program, "bench", "fill", "--server", f"http://{node['client']}", *fill], check=True)
                measure(node)
            finally:
                dev.terminate()


if __name__ == "__main__":
    main()
