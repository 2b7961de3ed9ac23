#!/usr/bin/env python3
"""Compares the load time of the console's overview with that of a page of the tag list.

    chaos-tests/bench/overview_bench.py target/release/trow --tags 100000 --scanned 2000

Starts nodes on loopback, fills one repository, and submits made-up scan results. Both pages are read to their end, as
the administrator, in alternation.
"""

import argparse
import base64
import gzip
import http.client
import json
import os
import statistics
import subprocess
import tempfile
import time
from pathlib import Path

from reclaim_bench import Client

REPO = "trow-bench/filled/r00000"
API = "/-/trow/v1/"
PAGES = {"Overview": "/ui/", "Tag list": f"/ui/images/{REPO}"}


def send(address: str, method: str, path: str, headers: dict[str, str], body: str | None = None) -> tuple[str, bytes]:
    """Returns the response's cookie and body."""
    connection = http.client.HTTPConnection(address, timeout=120)
    connection.request(method, path, body, headers)
    reply = connection.getresponse()
    text = reply.read()
    connection.close()
    if reply.status >= 400:
        raise RuntimeError(f"{method} {path}: {reply.status} {text[:500]!r}")
    return reply.getheader("set-cookie", "").partition(";")[0], text


def submit_scans(address: str, admin: dict[str, str], count: int) -> None:
    package = {"name": "example", "version": "1"}
    severities = ["critical", "high", "medium", "low"] * 15
    findings = [{"id": f"TEST-{n}", "package": package, "severity": severity} for n, severity in enumerate(severities)]
    submission = {
        "repo": REPO,
        "scanner": "benchmark",
        "database": int(time.time() * 1000),
        "report": {"packages": [package], "findings": findings, "gaps": []},
        "sbom": base64.b64encode(gzip.compress(b"{}")).decode(),
    }
    after = ""
    for done in range(0, count, 500):
        page = json.loads(send(address, "GET", f"{API}images?repo={REPO}&n={min(500, count - done)}{after}", admin)[1])
        for image in page["images"]:
            send(address, "PUT", f"{API}scan/results/{image['digest']}", admin, json.dumps(submission))
        after = f"&after={page['next']}"


def compare(name: str, address: str, cookie: str, with_pushes: bool) -> None:
    took: dict[str, list[float]] = {page: [] for page in PAGES}
    for _ in range(15):
        for page, path in PAGES.items():
            if with_pushes:
                Client(address).push_image(REPO, time.monotonic_ns())
            time.sleep(0.5)
            began = time.monotonic()
            text = send(address, "GET", path, {"Cookie": cookie})[1]
            took[page].append((time.monotonic() - began) * 1e3)
            if b"could not be loaded" in text or b"severity critical" not in text:
                raise RuntimeError(f"{page} is incomplete")
    overview, tags = (statistics.median(took[page]) for page in PAGES)
    print(f"{name:16} overview {overview:6.1f} ms, tag list {tags:6.1f} ms, ratio {overview / tags:.2f}", flush=True)


def first_visit(address: str, cookie: str) -> None:
    """Times the pages once the node no longer reuses the denials, which the overview sends last."""
    time.sleep(61)
    for page, path in PAGES.items():
        connection = http.client.HTTPConnection(address, timeout=120)
        began = time.monotonic()
        connection.request("GET", path, headers={"Cookie": cookie})
        reply = connection.getresponse()
        shown = time.monotonic() - began
        reply.read()
        print(f"first visit      {page}: starts after {shown * 1e3:.1f} ms, ends after {(time.monotonic() - began) * 1e3:.1f} ms")
        connection.close()


def measure(address: str, token: str, scanned: int) -> None:
    admin = {"Authorization": f"Bearer {token}"}
    submit_scans(address, admin, scanned)
    form = {"Content-Type": "application/x-www-form-urlencoded"}
    cookie = send(address, "POST", "/ui/login", form, f"name=admin&password={token}")[0]
    for _ in range(120):
        if f"<b>{scanned:,}</b>".encode() in send(address, "GET", "/ui/", {"Cookie": cookie})[1]:
            break
        time.sleep(1)
    else:
        raise RuntimeError("the overview does not count the scanned images")
    compare("idle", address, cookie, with_pushes=False)
    first_visit(address, cookie)
    compare("after a push", address, cookie, with_pushes=True)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("program")
    parser.add_argument("--tags", default="100000")
    parser.add_argument("--scanned", type=int, default=2000)
    parser.add_argument("--nodes", default="3")
    parser.add_argument("--base-port", default="5600")
    flags = parser.parse_args()
    with tempfile.TemporaryDirectory() as folder:
        command = [flags.program, "dev", "--output", "json", "--log", "warn", "--nodes", flags.nodes]
        command += ["--data-dir", folder, "--base-port", flags.base_port]
        with subprocess.Popen(command, stdout=subprocess.PIPE, env=os.environ | {"TROW_SCAN_ENABLED": "true"}) as dev:
            try:
                assert dev.stdout
                address = json.loads(dev.stdout.readline())["nodes"][0]["client"]
                fill = ["bench", "fill", "--server", f"http://{address}", "--manifests", flags.tags, "--repositories", "1"]
                subprocess.run([flags.program, *fill], check=True)
                measure(address, Path(folder, "cluster/admin.token").read_text().strip(), flags.scanned)
            finally:
                dev.terminate()


if __name__ == "__main__":
    main()
