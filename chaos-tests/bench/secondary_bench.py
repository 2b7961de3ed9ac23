#!/usr/bin/env python3
"""Measures a secondary: its first copy, an idle pass, the lag with the default interval, and a switchover.

    chaos-tests/bench/secondary_bench.py target/release/trow

Each site has three nodes. The manifests share one config blob, so the times are those of the metadata.
"""

import argparse
import hashlib
import http.client
import json
import statistics
import subprocess
import tempfile
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from dataclasses import dataclass
from datetime import datetime
from functools import partial
from pathlib import Path
from typing import Any

from registries import Registry, start_trow

MANIFEST = "application/vnd.oci.image.manifest.v1+json"
PORTS = {"paris": 5600, "berlin": 5700}
SECRET = "trow_robot_" + "5a" * 32
DECLARATION = """version: 1
source: bench
robots: [{ name: replica, expires: never, secretFile: secret }]
policies:
  access:
    version: 1
    rules: [{ who: [robot+replica], cluster: [replicate] }, { who: [anyone], can: [push], repos: ['**'] }]
"""
TIMEOUT = 1500


@dataclass(frozen=True)
class Site:
    binary: str
    directory: Path
    registry: Registry

    def trow(self, *arguments: str) -> Any:
        token = self.directory / self.registry.name / "cluster/admin.token"
        server = ["--server", f"http://127.0.0.1:{self.registry.ports[0]}", "--token-file", str(token)]
        command = [self.binary, *arguments, *server, "--output=json"]
        return json.loads(subprocess.check_output(command, timeout=TIMEOUT, stderr=subprocess.DEVNULL))

    def set_policy(self, kind: str, **fields: Any) -> None:
        file = self.directory / "policy.json"
        file.write_text(json.dumps({"version": 1, **fields}))
        self.trow(kind, "set", str(file))

    def connect(self) -> http.client.HTTPConnection:
        return http.client.HTTPConnection("127.0.0.1", self.registry.ports[0], timeout=60)

    def caught_up_at(self) -> float:
        rule = json.loads(request(self.connect(), "GET", "/-/trow/v1/replication/status", token=self.token())[1])[
            "rules"
        ][0]
        return datetime.fromisoformat(rule["caught_up_at"]).timestamp() if rule["caught_up_at"] else 0

    def token(self) -> str:
        return (self.directory / self.registry.name / "cluster/admin.token").read_text().strip()


def request(
    connection: http.client.HTTPConnection, method: str, path: str, body: bytes = b"", token: str = ""
) -> tuple[int, bytes]:
    headers = {"Content-Type": MANIFEST} | ({"Authorization": f"Bearer {token}"} if token else {})
    connection.request(method, path, body, headers)
    response = connection.getresponse()
    return response.status, response.read()


def push(site: Site, repo: str, tags: range) -> None:
    connection, digest = site.connect(), "sha256:" + hashlib.sha256(b"{}").hexdigest()
    statuses = {request(connection, "POST", f"/v2/{repo}/blobs/uploads/?digest={digest}", b"{}")[0]}
    config = {"mediaType": "application/vnd.oci.empty.v1+json", "digest": digest, "size": 2}
    for tag in tags:
        manifest = {"schemaVersion": 2, "mediaType": MANIFEST, "config": config, "layers": []}
        body = json.dumps(manifest | {"annotations": {"name": f"{repo}:{tag}"}}).encode()
        statuses.add(request(connection, "PUT", f"/v2/{repo}/manifests/v{tag}", body)[0])
    if statuses != {201}:
        raise RuntimeError(f"pushing to {repo} returned {statuses}")


def seconds_until(condition: Callable[[], bool], pause: float) -> float:
    began = time.monotonic()
    while not condition():
        if time.monotonic() - began > TIMEOUT:
            raise RuntimeError("timed out")
        time.sleep(pause)
    return time.monotonic() - began


def idle_pass(berlin: Site) -> float:
    """Returns the time from the start of a requested pass until the status shows that it is complete."""
    requested = time.time()
    berlin.trow("replication", "run", "follow")
    seconds_until(lambda: berlin.caught_up_at() > requested, 0.002)
    return time.time() - berlin.caught_up_at()


def arrival(paris: Site, berlin: Site, number: int) -> float:
    """Pushes an image three seconds after the previous one, and returns the time until the secondary serves it."""
    time.sleep(3 * number)
    push(paris, f"lag/app{number}", range(1))
    return seconds_until(lambda: request(berlin.connect(), "HEAD", f"/v2/lag/app{number}/manifests/v0")[0] == 200, 0.1)


def measure(paris: Site, berlin: Site, repos: int, tags: int) -> None:
    with ThreadPoolExecutor(8) as pool:
        list(pool.map(lambda number: push(paris, f"bench/app{number}", range(tags)), range(repos)))
    berlin.set_policy("access")
    berlin.set_policy("replication", rules={"follow": {"mode": "secondary", "from": "paris"}})
    berlin.trow("replication", "approve", "follow")
    print(
        f"first copy of {repos * tags} manifests: {seconds_until(lambda: berlin.caught_up_at() > 0, 0.5):.1f} s",
        flush=True,
    )
    passes = [idle_pass(berlin) for _ in range(12)][2:]
    print(f"idle pass: median {statistics.median(passes) * 1000:.0f} ms, worst {max(passes) * 1000:.0f} ms", flush=True)
    with ThreadPoolExecutor(20) as pool:
        lags = list(pool.map(partial(arrival, paris, berlin), range(20)))
    print(f"from push to pull: median {statistics.median(lags):.1f} s, worst {max(lags):.1f} s", flush=True)
    push(paris, "bench/last", range(10))
    began = time.monotonic()
    paris.set_policy("replication", rules={"back": {"mode": "secondary", "from": "berlin"}})
    berlin.trow("replication", "finish", "follow")
    push(berlin, "bench/first", range(1))
    print(f"switchover, from read-only to the first push: {time.monotonic() - began:.1f} s")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("binary")
    parser.add_argument("--repos", type=int, default=1000)
    parser.add_argument("--tags", type=int, default=100, help="per repository")
    flags = parser.parse_args()
    with tempfile.TemporaryDirectory() as name, ExitStack() as running:
        directory, login = Path(name), {"username": "robot+replica", "password": SECRET}
        (directory / "auth.json").write_text(
            json.dumps({"auths": {f"127.0.0.1:{port}": login for port in PORTS.values()}})
        )
        settings = "".join(
            f'[remote.{site}]\nendpoint = "http://127.0.0.1:{port}"\ninsecure = true\nallow_private = true\n'
            f'min_free = "0%"\nauth_file = "{name}/auth.json"\n'
            for site, port in PORTS.items()
        )
        paris, berlin = (
            Site(
                flags.binary,
                directory,
                running.enter_context(start_trow(site, flags.binary, directory, port, 3, "warn", settings)),
            )
            for site, port in PORTS.items()
        )
        (directory / "secret").write_text(SECRET)
        (directory / "declaration.yaml").write_text(DECLARATION)
        paris.trow("apply", str(directory / "declaration.yaml"))
        measure(paris, berlin, flags.repos, flags.tags)


if __name__ == "__main__":
    main()
