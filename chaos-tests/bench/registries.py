"""Starts Trow, zot and Distribution on loopback, for the benchmarks that compare them.

Each registry uses its default settings, with request logging enabled and no authentication.
"""

import json
import os
import re
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from pathlib import Path

from capped_cluster import get, spawn, wait_until


@dataclass(frozen=True)
class Registry:
    name: str
    # The client port and the process ID of each node.
    ports: list[int]
    pids: list[int]
    # Trow's ops ports. Empty for other registries.
    ops_ports: list[int] = field(default_factory=list)

    def cpu_seconds(self) -> float:
        stats = [Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split() for pid in self.pids]
        return sum(int(fields[11]) + int(fields[12]) for fields in stats) / os.sysconf("SC_CLK_TCK")

    def metric(self, name: str) -> list[float]:
        """Returns the value of an unlabelled metric on each Trow node."""
        pages = [get(port, "/metrics") for port in self.ops_ports]
        return [float(re.findall(rf"^{name} (\S+)$", page, re.MULTILINE)[0]) for page in pages]


def urls(ports: list[int]) -> str:
    return ",".join(f"http://127.0.0.1:{port}" for port in ports)


@contextmanager
def start_trow(
    name: str, binary: str, directory: Path, port: int, nodes: int, log: str = "info", settings: str = ""
) -> Iterator[Registry]:
    config_file = directory / f"{name}.toml"
    config_file.write_text(settings)
    command = [binary, "dev", "--output", "json", "--log", log, "--nodes", str(nodes), "--config", str(config_file)]
    command += ["--data-dir", str(directory / name), "--base-port", str(port)]
    log_file = directory / f"{name}.log"
    with log_file.open("w") as errors, subprocess.Popen(command, stdout=subprocess.PIPE, stderr=errors) as dev:
        try:
            assert dev.stdout
            if not (ready := dev.stdout.readline()):
                raise RuntimeError(f"{name} failed to start: {log_file.read_text()[-2000:]}")
            ports = [port + 10 * node for node in range(nodes)]
            pids = [node["pid"] for node in json.loads(ready)["nodes"]]
            yield Registry(name, ports, pids, [port + 2 for port in ports])
        finally:
            dev.terminate()


@contextmanager
def start_zot(name: str, binary: str, directory: Path, port: int, commit: bool) -> Iterator[Registry]:
    config = {
        "storage": {"rootDirectory": str(directory / name), "commit": commit},
        "http": {"address": "127.0.0.1", "port": str(port)},
        "log": {"level": "info"},
    }
    with start_single(name, [binary, "serve"], config, directory, port) as registry:
        yield registry


@contextmanager
def start_distribution(name: str, binary: str, directory: Path, port: int) -> Iterator[Registry]:
    config = {
        "version": "0.1",
        # The official image enables this cache.
        "storage": {"filesystem": {"rootdirectory": str(directory / name)}, "cache": {"blobdescriptor": "inmemory"}},
        "http": {"addr": f"127.0.0.1:{port}"},
    }
    # Version 3 exports traces unless this is set.
    command = ["env", "OTEL_TRACES_EXPORTER=none", binary, "serve"]
    with start_single(name, command, config, directory, port) as registry:
        yield registry


@contextmanager
def start_single(name: str, command: list[str], config: object, directory: Path, port: int) -> Iterator[Registry]:
    config_file = directory / f"{name}.json"
    config_file.write_text(json.dumps(config))
    with spawn([*command, str(config_file)], directory / f"{name}.log") as process:
        wait_until(name, lambda: get(port, "/v2/") is not None)
        yield Registry(name, [port], [process.pid])
