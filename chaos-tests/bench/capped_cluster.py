"""A Trow cluster on loopback with a bandwidth cap on each node's outgoing traffic, for rollout_bench.py.

Run it only in a private network namespace: it reconfigures the loopback interface and uses fixed ports.
Each node has one HTB class. nftables assigns packets to it by source port, and by socket owner for the connections
that the node opens itself. For this, each node runs with its own group ID.
"""

import http.client
import re
import subprocess
import tempfile
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing, contextmanager
from dataclasses import dataclass
from pathlib import Path

UPSTREAM_PORT, BASE_PORT, BASE_GID = 4000, 5000, 60000
MAX_BOOTSTRAP_NODES = 5
# Hash buckets per node for client connections. Peer connections have as many again.
BUCKETS = 64
GSO_SIZE = 32768

CONFIG = f"""
[auth]
anonymous_push = true
[cache]
high_watermark = "100%"
low_watermark = "99%"
[upstream."docker.io"]
endpoint = "http://127.0.0.1:{UPSTREAM_PORT}"
insecure = true
allow_private = true
"""

Metrics = dict[str, float]


def run(command: str, stdin: str = "") -> None:
    subprocess.run(command.split(), input=stdin, text=True, check=True, timeout=60)


def get(port: int, path: str) -> str:
    with closing(http.client.HTTPConnection("127.0.0.1", port, timeout=30)) as connection:
        connection.request("GET", path)
        response = connection.getresponse()
        if response.status != 200:
            raise ConnectionError(f"GET {path} on port {port} returned {response.status}")
        return response.read().decode()


def wait_until(what: str, condition: Callable[[], object], seconds: float = 90) -> None:
    deadline = time.monotonic() + seconds
    while time.monotonic() < deadline:
        try:
            if condition():
                return
        except ConnectionError:
            pass
        time.sleep(0.1)
    raise TimeoutError(f"timed out waiting for {what}")


def peer_blob_bytes(metrics: Metrics, direction: str) -> float:
    return metrics[f'trow_peer_bytes_total{{kind="blob",direction="{direction}"}}']


@dataclass(frozen=True)
class Node:
    name: str
    zone: str | None
    # The client port. The peer, ops and webhook ports follow it.
    port: int
    gid: int
    data_dir: Path
    process: subprocess.Popen[bytes]

    def metrics(self) -> Metrics:
        samples = re.findall(r"^(trow_peer_\S+) (\S+)$", get(self.port + 2, "/metrics"), re.MULTILINE)
        return {name: float(value) for name, value in samples}

    def stores(self, digest: str) -> bool:
        algorithm, value = digest.split(":")
        return (self.data_dir / "blobs" / algorithm / value[:2] / value).exists()

    def memory(self, field: str) -> float:
        """Returns a field of /proc/PID/status, in MiB."""
        status = Path(f"/proc/{self.process.pid}/status").read_text()
        return int(status.split(f"{field}:")[1].split()[0]) / 1024


@dataclass(frozen=True)
class Cluster:
    binary: str
    directory: Path
    nodes: list[Node]
    # Bytes per second and node.
    cap: float

    def alive(self) -> list[Node]:
        return [node for node in self.nodes if node.process.poll() is None]

    def settle(self) -> None:
        """Waits until the cluster is settled and background transfers, such as cache replication, have ended."""
        server = ["--server", f"http://127.0.0.1:{BASE_PORT}", "--token-file", f"{self.directory}/cluster/admin.token"]
        wait = [self.binary, "cluster", "wait", "--for", "settled", "--timeout", "2m", *server]
        subprocess.run(wait, check=True, stdout=subprocess.DEVNULL, timeout=150)

        def received() -> float:
            return sum(peer_blob_bytes(node.metrics(), "in") for node in self.nodes)

        def idle() -> bool:
            before = received()
            time.sleep(0.5)
            return received() - before < 65536

        wait_until("background transfers to end", idle)

    @contextmanager
    def capped(self) -> Iterator[None]:
        """Applies the caps. The ops ports are exempt, so that scrapes are fast."""
        rate, burst = int(self.cap * 8), max(int(self.cap / 100), GSO_SIZE)
        classes, rules = ["qdisc add dev lo root handle 1: htb direct_qlen 100000"], []
        for number, node in enumerate(self.nodes, 1):
            add, ceiling = "class add dev lo parent", f"ceil {rate} cburst {burst} quantum {GSO_SIZE}"
            classes.append(f"{add} 1: classid 1:{number:x} htb rate {rate} burst {burst} {ceiling}")
            # In a single FIFO, heartbeats would wait behind the packets of all clients. Small kernels have neither
            # fq_codel nor sfq, so connections are hashed to leaf classes, which share the node's rate equally.
            first = number * 2 * BUCKETS
            for leaf in range(first, first + 2 * BUCKETS):
                classes.append(f"{add} 1:{number:x} classid 1:{leaf:x} htb rate {rate // (2 * BUCKETS)} {ceiling}")
            # HTB reads a packet's priority as a class ID.
            classify = f"meta priority set jhash tcp sport . tcp dport mod {BUCKETS} offset"
            clients, peers = 0x10000 + first, 0x10000 + first + BUCKETS
            rules += [
                f"tcp sport {node.port + 2} accept",
                f"tcp sport {node.port} {classify} {clients} accept",
                f"tcp sport {node.port + 1} {classify} {peers} accept",
                f"meta skgid {node.gid} {classify} {peers} accept",
            ]
        run("tc -batch -", "\n".join(classes) + "\n")
        chain = "\n".join(["type filter hook output priority 0", *rules])
        run("nft -f -", f"table ip caps {{\nchain output {{\n{chain}\n}}\n}}\n")
        try:
            yield
        finally:
            run("nft delete table ip caps")
            run("tc qdisc del dev lo root")


@contextmanager
def spawn(command: list[str], log: Path, gid: int | None = None) -> Iterator[subprocess.Popen[bytes]]:
    # The kernel ends the process even if this one is killed.
    command = ["setpriv", "--pdeathsig", "KILL", *command]
    with log.open("w") as out, subprocess.Popen(command, stdout=out, stderr=out, group=gid) as process:
        try:
            yield process
        except Exception:
            print(f"--- end of {log.name}", *log.read_text().splitlines()[-5:], sep="\n")
            raise
        finally:
            process.kill()


@contextmanager
def start_cluster(binary: str, count: int, zones: int, cap: float) -> Iterator[Cluster]:
    """Starts an upstream registry and `count` nodes, which are assigned to zones round robin."""
    # Loopback's 64 KiB packets are too coarse for fair queueing at low caps. With jumbo frames, headers take under 1%.
    run(f"ip link set lo up mtu 9000 gso_max_size {GSO_SIZE}")
    # The default varies by machine, and BBR would add its own pacing to the cap.
    Path("/proc/sys/net/ipv4/tcp_congestion_control").write_text("reno")
    with tempfile.TemporaryDirectory() as temporary, ExitStack() as processes:
        directory = Path(temporary)
        (directory / "trow.toml").write_text(CONFIG)
        (directory / "upstream.yml").write_text(
            f"version: 0.1\nlog: {{level: error}}\nhttp: {{addr: '127.0.0.1:{UPSTREAM_PORT}'}}\n"
            f"storage: {{filesystem: {{rootdirectory: {directory}/upstream}}}}\n"
        )
        upstream = ["docker-registry", "serve", f"{directory}/upstream.yml"]
        processes.enter_context(spawn(upstream, directory / "upstream.log"))
        init = [binary, "cluster", "init", "--out", f"{directory}/cluster"]
        subprocess.run(init, check=True, capture_output=True, timeout=60)
        nodes, voters = [], min(count, MAX_BOOTSTRAP_NODES)
        for index in range(count):
            name, port, gid = f"n{index + 1}", BASE_PORT + 10 * index, BASE_GID + index
            zone = f"z{index % zones + 1}" if zones else None
            command = [binary, "serve", "--name", name, "--log", "warn", "--config", f"{directory}/trow.toml"]
            command += ["--data-dir", f"{directory}/{name}", "--cluster-dir", f"{directory}/cluster"]
            for offset, flag in enumerate(["--listen", "--peer-listen", "--ops-listen", "--webhook-listen"]):
                command += [flag, f"127.0.0.1:{port + offset}"]
            command += [f"--join=127.0.0.1:{BASE_PORT + 10 * voter + 1}" for voter in range(voters)]
            command += ["--bootstrap-expect", str(voters)] if index < voters else []
            command += ["--zone", zone] if zone else []
            process = processes.enter_context(spawn(command, directory / f"{name}.log", gid))
            nodes.append(Node(name, zone, port, gid, directory / name, process))
        wait_until("the upstream registry", lambda: get(UPSTREAM_PORT, "/v2/"))
        wait_until("all nodes to be ready", lambda: [get(node.port + 2, "/readyz") for node in nodes])
        cluster = Cluster(binary, directory, nodes, cap)
        cluster.settle()
        yield cluster
