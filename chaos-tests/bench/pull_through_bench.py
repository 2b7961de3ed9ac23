#!/usr/bin/env python3
"""Cold, warm and concurrent cold pulls of an image: direct, through three Trow nodes, and through docker-registry as a proxy.

The paths take turns within one run. Takes the path of `trow`, and optionally of a second build to compare it with.
Needs docker-registry (Debian) in PATH, and ports 9601 to 9673 on loopback.
"""
import hashlib
import http.client
import json
import os
import shutil
import socket
import subprocess
import sys
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from statistics import fmean, median
from typing import Dict, List, NamedTuple, Optional, Tuple

BUILDS = dict(zip(['trow', 'baseline'], sys.argv[1:]))
D = tempfile.mkdtemp()
UPSTREAM, PROXY, NODES = 9601, 9602, 9610
IMAGE = 'application/vnd.oci.image.manifest.v1+json'
ROUNDS, ROLLOUTS, CLIENTS, LAYERS = 15, 5, 27, [1 << 20, 8 << 20, 64 << 20]

class Reply(NamedTuple):
    status: int
    location: str
    first_byte: float
    digest: str

def start(command: List[str], log: str) -> subprocess.Popen[bytes]:
    with open(f'{D}/{log}', 'w') as out:
        return subprocess.Popen(command, stdout=out, stderr=subprocess.STDOUT, cwd=D)

def wait(port: int) -> None:
    for _ in range(200):
        try:
            socket.create_connection(('127.0.0.1', port), 1).close()
            return
        except OSError:
            time.sleep(.1)
    raise SystemExit(f'nobody listens on {port}')

def ask(port: int, method: str, path: str, body: Optional[bytes] = None, headers: Optional[Dict[str, str]] = None) -> Reply:
    connection, begun = http.client.HTTPConnection('127.0.0.1', port, timeout=60), time.perf_counter()
    connection.request(method, path, body, headers or {})
    reply = connection.getresponse()
    data = reply.read(1) if method == 'GET' else b''
    first_byte, digest = time.perf_counter() - begun, hashlib.sha256(data)
    while data := reply.read(1 << 20):
        digest.update(data)
    connection.close()
    return Reply(reply.status, reply.getheader('location') or '', first_byte, 'sha256:' + digest.hexdigest())

def push(repo: str, data: bytes) -> str:
    digest = 'sha256:' + hashlib.sha256(data).hexdigest()
    location = ask(UPSTREAM, 'POST', f'/v2/{repo}/blobs/uploads/').location.split(f'127.0.0.1:{UPSTREAM}')[-1]
    to = f"{location}{'&' if '?' in location else '?'}digest={digest}"
    done = ask(UPSTREAM, 'PUT', to, data, {'Content-Type': 'application/octet-stream'})
    assert done.status == 201, done
    return digest

def image(repo: str, sizes: List[int]) -> List[str]:
    config = json.dumps({'os': 'linux', 'architecture': 'amd64', 'x': os.urandom(8).hex()}).encode()
    blobs = [push(repo, config)] + [push(repo, os.urandom(size)) for size in sizes]
    manifest = json.dumps({
        'schemaVersion': 2, 'mediaType': IMAGE,
        'config': {'mediaType': 'application/vnd.oci.image.config.v1+json', 'digest': blobs[0], 'size': len(config)},
        'layers': [{'mediaType': 'application/vnd.oci.image.layer.v1.tar', 'digest': digest, 'size': size}
                   for digest, size in zip(blobs[1:], sizes)],
    }).encode()
    done = ask(UPSTREAM, 'PUT', f'/v2/{repo}/manifests/1', manifest, {'Content-Type': IMAGE})
    assert done.status == 201, done
    return blobs

def pull(port: int, repo: str, blobs: List[str], query: str) -> Tuple[float, float]:
    """How long all of it took, and the first byte of the last layer."""
    begun, first_byte = time.perf_counter(), 0.
    manifest = ask(port, 'GET', f'/v2/{repo}/manifests/1{query}', None, {'Accept': IMAGE})
    assert manifest.status == 200, manifest
    for digest in blobs:
        blob = ask(port, 'GET', f'/v2/{repo}/blobs/{digest}{query}')
        assert blob.status == 200 and blob.digest == digest, blob
        first_byte = blob.first_byte
    return time.perf_counter() - begun, first_byte

def write(name: str, text: str) -> str:
    with open(f'{D}/{name}', 'w') as file:
        file.write(text)
    return f'{D}/{name}'

def registry(name: str, port: int, more: str = '') -> subprocess.Popen[bytes]:
    config = write(f'{name}.yml', 'version: 0.1\nlog: {level: error}\n'
                   f"storage: {{filesystem: {{rootdirectory: {D}/{name}}}}}\nhttp: {{addr: '127.0.0.1:{port}'}}\n{more}")
    return start(['docker-registry', 'serve', config], f'{name}.log')

def wait_for_nodes(name: str) -> List[int]:
    """Returns the process IDs of a cluster's nodes, which `trow dev` prints once they are ready."""
    for _ in range(500):
        with open(f'{D}/{name}.json') as output:
            for line in output:
                if line.startswith('{"nodes"') and line.endswith('\n'):
                    return [node['pid'] for node in json.loads(line)['nodes']]
        time.sleep(.1)
    raise SystemExit(f'the cluster {name} did not start')

def cpu_time(pids: List[int]) -> float:
    ticks = 0
    for pid in pids:
        with open(f'/proc/{pid}/stat') as stat:
            ticks += sum(map(int, stat.read().rpartition(')')[2].split()[11:13]))
    return ticks / os.sysconf('SC_CLK_TCK')

class Route(NamedTuple):
    name: str
    ports: List[int]
    query: str
    pids: List[int]

def in_turn(routes: List[Route], turn: int) -> List[Route]:
    return routes[turn % len(routes):] + routes[:turn % len(routes)]

def single_pulls(direct: Route, caches: List[Route]) -> None:
    taken: Dict[str, List[Tuple[float, float]]] = {}
    for turn in range(ROUNDS):
        repo = f'library/app{turn}'
        blobs = image(repo, LAYERS)
        for phase, shift in [('cold', 0), ('warm, other node', 1), ('warm, other node', 2), ('warm, same node', 0)]:
            for route in in_turn([direct] + caches, turn):
                port = route.ports[(turn + shift) % len(route.ports)]
                name = route.name if route is direct else f'{route.name} {phase}'
                taken.setdefault(name, []).append(pull(port, repo, blobs, route.query))
                # The second replica is stored after the pull.
                time.sleep(.5 if phase == 'cold' else 0)
    # A pull is slower through a node that has no replica, so a median would jump between two values.
    total, first = (fmean(pull[at] for pull in taken['direct']) for at in (0, 1))
    for name, pulls in taken.items():
        a, b = (fmean(pull[at] for pull in pulls) for at in (0, 1))
        print(f'{name:26} total {a * 1000:7.1f} ms ({a / total:.2f}x direct), '
              f'first byte of the 64 MiB layer {b * 1000:6.1f} ms ({b / first:.2f}x)')

def concurrent_pulls(routes: List[Route], upstream: int) -> None:
    taken: Dict[str, List[Tuple[float, float, float]]] = {}
    for turn in range(ROLLOUTS):
        repo = f'library/rollout{turn}'
        blobs = image(repo, LAYERS)
        for route in in_turn(routes, turn):
            own, others, begun = cpu_time(route.pids), cpu_time([upstream]), time.perf_counter()
            with ThreadPoolExecutor(CLIENTS) as pool:
                ports = (route.ports[client % len(route.ports)] for client in range(CLIENTS))
                for done in [pool.submit(pull, port, repo, blobs, route.query) for port in ports]:
                    done.result()
            elapsed = time.perf_counter() - begun
            time.sleep(1)
            taken.setdefault(route.name, []).append((elapsed, cpu_time(route.pids) - own, cpu_time([upstream]) - others))
    for name, pulls in taken.items():
        elapsed, own, others = (median(pull[at] for pull in pulls) for at in range(3))
        print(f'{name:9} {CLIENTS} cold pulls in {elapsed:.2f} s, with {own:.2f} s of its CPU time '
              f'and {others:.2f} s of the upstream')

processes = []
try:
    processes.append(registry('upstream', UPSTREAM))
    wait(UPSTREAM)
    processes.append(registry('proxy', PROXY, f"proxy: {{remoteurl: 'http://127.0.0.1:{UPSTREAM}'}}\n"))
    wait(PROXY)
    config = write('trow.toml', '[cache]\nhigh = "100%"\nlow = "99%"\n[upstream."docker.io"]\n'
                   f'endpoint = "http://127.0.0.1:{UPSTREAM}"\ninsecure = true\nallow_private = true\n')
    direct, caches = Route('direct', [UPSTREAM], '', []), [Route('proxy', [PROXY], '', [processes[1].pid])]
    for (name, program), base in zip(BUILDS.items(), [NODES, NODES + 40]):
        processes.append(start([program, 'dev', '--data-dir', f'{D}/{name}', '--base-port', str(base), '--config', config,
                                '--output', 'json'], f'{name}.json'))
        caches.append(Route(name, [base, base + 10, base + 20], '?ns=docker.io', wait_for_nodes(name)))

    single_pulls(direct, caches)
    concurrent_pulls([direct] + caches, processes[0].pid)
    for route in caches:
        for pid in route.pids:
            with open(f'/proc/{pid}/status') as status:
                print(route.name, *(line.strip() for line in status if line.startswith(('VmHWM', 'VmRSS'))))
finally:
    for process in processes:
        process.terminate()
    for process in processes:
        try:
            process.wait(40)
        except subprocess.TimeoutExpired:
            process.kill()
    shutil.rmtree(D, ignore_errors=True)
