#!/usr/bin/env python3
"""Compares a `copy` rule with `crane copy`, from Distribution to a new cluster of three nodes.

    chaos-tests/bench/replication_bench.py target/release/trow

crane copies several repositories at a time. Each run ends when the cluster has created all replicas.
"""

import argparse
import hashlib
import http.client
import json
import os
import statistics
import subprocess
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

from registries import start_distribution, start_trow

MANIFEST = "application/vnd.oci.image.manifest.v1+json"
SOURCE_PORT, TROW_PORT = 5690, 5600
REMOTE = f"""[remote.old]
endpoint = "http://127.0.0.1:{SOURCE_PORT}"
insecure = true
allow_private = true
bandwidth = "0"
min_free = "0%"
"""
TIMEOUT = 1200


def request(method: str, path: str, body: bytes = b"", media_type: str = "application/octet-stream") -> str:
    """Sends a request to the source, and returns the response's location."""
    connection = http.client.HTTPConnection("127.0.0.1", SOURCE_PORT, timeout=60)
    connection.request(method, path, body, {"Content-Type": media_type})
    response = connection.getresponse()
    if response.status >= 300:
        raise RuntimeError(f"{method} {path}: {response.status} {response.read()!r}")
    return response.getheader("Location", "")


def push_blob(repo: str, media_type: str, content: bytes) -> dict[str, Any]:
    digest = "sha256:" + hashlib.sha256(content).hexdigest()
    request("PUT", f"{request('POST', f'/v2/{repo}/blobs/uploads/')}&digest={digest}", content)
    return {"mediaType": media_type, "digest": digest, "size": len(content)}


def fill(repo: str, tags: int, layer_size: int) -> None:
    for tag in range(tags):
        layer = push_blob(repo, "application/vnd.oci.image.layer.v1.tar", os.urandom(layer_size))
        details = {"architecture": "amd64", "os": "linux", "rootfs": {"type": "layers", "diff_ids": [layer["digest"]]}}
        config = push_blob(repo, "application/vnd.oci.image.config.v1+json", json.dumps(details).encode())
        manifest = {"schemaVersion": 2, "mediaType": MANIFEST, "config": config, "layers": [layer]}
        request("PUT", f"/v2/{repo}/manifests/v{tag}", json.dumps(manifest).encode(), MANIFEST)


def crane_copy(repo: str) -> None:
    command = ["crane", "copy", "--all-tags", f"127.0.0.1:{SOURCE_PORT}/{repo}", f"127.0.0.1:{TROW_PORT}/{repo}"]
    subprocess.run(command, check=True, capture_output=True, timeout=TIMEOUT)


def measure(binary: str, contender: str, repos: list[str], processes: int) -> float:
    """Copies the repositories to a new cluster, verifies them, and returns the seconds that the copy took."""
    with tempfile.TemporaryDirectory() as name, start_trow("trow", binary, Path(name), TROW_PORT, 3, "warn", REMOTE):
        policy = Path(name, "policy.json")
        policy.write_text(json.dumps({"version": 1, "rules": {"all": {"mode": "copy", "from": "old", "repos": repos}}}))
        server = ["--server", f"http://127.0.0.1:{TROW_PORT}", "--token-file", f"{name}/trow/cluster/admin.token"]

        def trow(*arguments: str) -> Any:
            return json.loads(subprocess.check_output([binary, *arguments, *server, "--output=json"], timeout=TIMEOUT))

        began = time.monotonic()
        if contender == "crane":
            with ThreadPoolExecutor(processes) as pool:
                list(pool.map(crane_copy, repos))
        else:
            trow("replication", "set", str(policy))
            while not trow("replication", "status")["rules"][0]["caught_up_at"]:
                if time.monotonic() - began > TIMEOUT:
                    raise RuntimeError("the rule has not caught up")
                time.sleep(0.25)
        trow("cluster", "wait", "--for", "settled", "--timeout", "10m")
        seconds = time.monotonic() - began
        trow("replication", "verify", "all", "--file", str(policy))
        return seconds


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("binary")
    parser.add_argument("--repos", type=int, default=250)
    parser.add_argument("--tags", type=int, default=20, help="per repository")
    parser.add_argument("--layer-kib", type=int, default=4)
    parser.add_argument("--crane-processes", type=int, default=4)
    parser.add_argument("--rounds", type=int, default=3)
    flags = parser.parse_args()
    repos = [f"bench/app{number}" for number in range(flags.repos)]
    times: dict[str, list[float]] = {"crane": [], "rule": []}
    with tempfile.TemporaryDirectory() as name, start_distribution("old", "docker-registry", Path(name), SOURCE_PORT):
        with ThreadPoolExecutor(8) as pool:
            list(pool.map(lambda repo: fill(repo, flags.tags, flags.layer_kib << 10), repos))
        for _ in range(flags.rounds):
            for contender, seconds in times.items():
                seconds.append(measure(flags.binary, contender, repos, flags.crane_processes))
                print(f"{contender}: {seconds[-1]:.1f} s", flush=True)
    crane, rule = (statistics.median(seconds) for seconds in times.values())
    print(f"medians: crane {crane:.1f} s, rule {rule:.1f} s; the rule has {crane / rule:.0%} of crane's speed")


if __name__ == "__main__":
    main()
