"""Starts Trow, zot and Distribution on loopback, for the benchmarks that compare them.

Each registry uses its default settings, with request logging enabled. It serves anonymous clients over plain HTTP,
unless it gets the files for TLS or a login.
"""

import json
import os
import re
import socket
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


@dataclass(frozen=True)
class Security:
    """The certificate with its key, and the htpasswd file. Either is optional."""

    tls: tuple[Path, Path] | None = None
    htpasswd: Path | None = None

    def trow(self) -> str:
        tls = f'server.tls = {{ cert = "{self.tls[0]}", key = "{self.tls[1]}" }}\n' if self.tls else ""
        return tls + (f'auth.htpasswd = "{self.htpasswd}"\n' if self.htpasswd else "")


OPEN = Security()


def create_certificate(directory: Path) -> tuple[Path, Path]:
    """Returns a certificate for 127.0.0.1 and its key. The programs that are started afterwards trust its CA."""
    ca, certificate, key = (directory / name for name in ("ca.crt", "server.crt", "server.key"))
    request = ["openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes"]
    authority = ["-subj", "/CN=bench", "-out", str(ca), "-keyout", f"{ca}.key"]
    server = ["-subj", "/CN=registry", "-out", str(certificate), "-keyout", str(key), "-CA", str(ca)]
    server += ["-CAkey", f"{ca}.key", "-addext", "subjectAltName=IP:127.0.0.1", "-addext", "basicConstraints=CA:FALSE"]
    for arguments in (authority, server):
        subprocess.run([*request, *arguments], check=True, capture_output=True, timeout=60)
    os.environ["SSL_CERT_FILE"] = str(ca)
    return certificate, key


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
def start_zot(
    name: str,
    binary: str,
    directory: Path,
    port: int,
    commit: bool = False,
    security: Security = OPEN,
    upstream: dict[str, object] | None = None,
) -> Iterator[Registry]:
    http: dict[str, object] = {"address": "127.0.0.1", "port": str(port)}
    if security.tls:
        http["tls"] = {"cert": str(security.tls[0]), "key": str(security.tls[1])}
    if security.htpasswd:
        http["auth"] = {"htpasswd": {"path": str(security.htpasswd)}}
    config = {
        "storage": {"rootDirectory": str(directory / name), "commit": commit},
        "http": http,
        "log": {"level": "info"},
    }
    if upstream:
        config["extensions"] = {"sync": {"enable": True, "registries": [upstream]}}
    with start_single(name, [binary, "serve"], config, directory, port) as registry:
        yield registry


@contextmanager
def start_distribution(
    name: str, binary: str, directory: Path, port: int, security: Security = OPEN, upstream: str | None = None
) -> Iterator[Registry]:
    http: dict[str, object] = {"addr": f"127.0.0.1:{port}"}
    if security.tls:
        http["tls"] = {"certificate": str(security.tls[0]), "key": str(security.tls[1])}
    config = {
        "version": "0.1",
        # The official image enables this cache.
        "storage": {"filesystem": {"rootdirectory": str(directory / name)}, "cache": {"blobdescriptor": "inmemory"}},
        "http": http,
    }
    if security.htpasswd:
        config["auth"] = {"htpasswd": {"realm": "bench", "path": str(security.htpasswd)}}
    if upstream:
        config["proxy"] = {"remoteurl": upstream}
    # Version 3 exports traces unless this is set.
    command = ["env", "OTEL_TRACES_EXPORTER=none", binary, "serve"]
    with start_single(name, command, config, directory, port) as registry:
        yield registry


@contextmanager
def start_single(name: str, command: list[str], config: object, directory: Path, port: int) -> Iterator[Registry]:
    config_file = directory / f"{name}.json"
    config_file.write_text(json.dumps(config))
    with spawn([*command, str(config_file)], directory / f"{name}.log") as process:
        wait_until(name, lambda: is_listening(port))
        yield Registry(name, [port], [process.pid])


def is_listening(port: int) -> bool:
    with socket.socket() as connection:
        return connection.connect_ex(("127.0.0.1", port)) == 0
