#!/usr/bin/env python3
"""How much slower pulls and pushes are while half of a store is reclaimed.

    chaos-tests/bench/reclaim_bench.py target/release/trow --blobs 100000

Starts three nodes on loopback, fills them, and runs the same load before, during and after the reclaim.
"""

import argparse
import hashlib
import http.client
import json
import os
import random
import subprocess
import tempfile
import threading
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

SIZE = 4096
LAYERS = 10
MANIFEST = "application/vnd.oci.image.manifest.v1+json"


class Client:
    """One connection to one node."""

    def __init__(self, address: str) -> None:
        self.connection = http.client.HTTPConnection(address, timeout=60)

    def ask(self, method: str, path: str, body: bytes | None = None) -> None:
        kind = MANIFEST if "/manifests/" in path else "application/octet-stream"
        self.connection.request(method, path, body, {"Content-Type": kind})
        reply = self.connection.getresponse()
        text = reply.read()
        if reply.status >= 300:
            raise RuntimeError(f"{method} {path}: {reply.status} {text!r}")

    def push_blob(self, repo: str) -> str:
        content = os.urandom(SIZE)
        digest = "sha256:" + hashlib.sha256(content).hexdigest()
        self.ask("POST", f"/v2/{repo}/blobs/uploads/?digest={digest}", content)
        return digest

    def push_image(self, repo: str, tag: int) -> list[str]:
        digests = [self.push_blob(repo) for _ in range(LAYERS)]
        parts = [{"mediaType": "application/octet-stream", "digest": digest, "size": SIZE} for digest in digests]
        manifest = {"schemaVersion": 2, "mediaType": MANIFEST, "config": parts[0], "layers": parts[1:]}
        self.ask("PUT", f"/v2/{repo}/manifests/{tag}", json.dumps(manifest).encode())
        return digests


def fill(addresses: list[str], repo: str, blobs: int) -> list[str]:
    with ThreadPoolExecutor(24) as pool:
        images = pool.map(lambda tag: Client(addresses[tag % 3]).push_image(repo, tag), range(blobs // LAYERS))
        return [digest for image in images for digest in image]


def under_load(name: str, addresses: list[str], kept: list[str], work: Callable[[], None]) -> list[float]:
    """p99 of pulls and of pushes in seconds, by one client of each node, while `work` runs."""
    ended = threading.Event()
    pulls: list[float] = []
    pushes: list[float] = []

    def load(client: Client) -> None:
        while not ended.is_set():
            began = time.monotonic()
            if random.random() < 0.2:
                client.push_blob("load")
                pushes.append(time.monotonic() - began)
            else:
                client.ask("GET", f"/v2/kept/blobs/{random.choice(kept)}")
                pulls.append(time.monotonic() - began)

    began = time.monotonic()
    with ThreadPoolExecutor(3) as pool:
        clients = [pool.submit(load, Client(address)) for address in addresses]
        try:
            work()
        finally:
            ended.set()
        for client in clients:
            client.result()
    p99 = [sorted(times)[len(times) * 99 // 100] for times in (pulls, pushes)]
    print(f"{name:7} {time.monotonic() - began:5.0f} s  p99 of {len(pulls)} pulls {p99[0] * 1e3:.1f} ms, "
          f"of {len(pushes)} pushes {p99[1] * 1e3:.1f} ms; longest {max(pulls + pushes) * 1e3:.0f} ms", flush=True)
    return p99


def measure(program: str, folder: str, nodes: list[Any], blobs: int) -> None:
    addresses = [node["client"] for node in nodes]

    def trow(*words: str) -> None:
        server = ["--server", f"http://{addresses[0]}", "--token-file", f"{folder}/cluster/admin.token"]
        subprocess.run([program, *words, *server], check=True)

    kept, garbage = fill(addresses, "kept", blobs // 2), fill(addresses, "garbage", blobs // 2)
    trow("cluster", "wait", "--for", "settled", "--timeout", "30m")
    trow("delete", "garbage")
    files = [Path(node["data_dir"], "blobs/sha256", digest[7:9], digest[7:]) for digest in sorted(garbage) for node in nodes]

    def reclaim() -> None:
        trow("gc", "run", "--now")
        end = time.monotonic() + 3600
        for file in files:
            while file.exists():
                if time.monotonic() > end:
                    raise RuntimeError(f"{file} stays")
                time.sleep(0.2)

    before = under_load("before", addresses, kept, lambda: time.sleep(20))
    during = under_load("during", addresses, kept, reclaim)
    after = under_load("after", addresses, kept, lambda: time.sleep(20))
    for name, first, busy, last in zip(("pulls", "pushes"), before, during, after):
        print(f"{name}: {2 * busy / (first + last):.2f} times the p99 without")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("program")
    parser.add_argument("--blobs", type=int, default=100_000)
    parser.add_argument("--base-port", default="5600")
    flags = parser.parse_args()
    with tempfile.TemporaryDirectory() as folder:
        command = [flags.program, "dev", "--output", "json", "--log", "warn", "--data-dir", folder, "--base-port", flags.base_port]
        with subprocess.Popen(command, stdout=subprocess.PIPE) as dev:
            try:
                assert dev.stdout
                measure(flags.program, folder, json.loads(dev.stdout.readline())["nodes"], flags.blobs)
            finally:
                dev.terminate()


if __name__ == "__main__":
    main()
