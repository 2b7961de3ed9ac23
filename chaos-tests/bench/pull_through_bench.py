#!/usr/bin/env python3
"""First and warm pulls of an image, direct, through three nodes of Trow, and through docker-registry as a proxy.

The ways take turns within one run; docs/reference/benchmarks.md says how it is used. Takes the path of the program `trow`
and docker-registry (Debian) in PATH; ports 9601 to 9633 on loopback.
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
from typing import Dict, Iterable, List, NamedTuple, Optional, Tuple

TROW = sys.argv[1]
D = tempfile.mkdtemp()
UPSTREAM, PROXY, NODES = 9601, 9602, 9610
IMAGE = 'application/vnd.oci.image.manifest.v1+json'
ROUNDS, LAYERS = 7, [1 << 20, 8 << 20, 64 << 20]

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

def median(values: Iterable[float]) -> float:
    ordered = sorted(values)
    return ordered[len(ordered) // 2]

def write(name: str, text: str) -> str:
    with open(f'{D}/{name}', 'w') as file:
        file.write(text)
    return f'{D}/{name}'

def registry(name: str, port: int, more: str = '') -> subprocess.Popen[bytes]:
    config = write(f'{name}.yml', 'version: 0.1\nlog: {level: error}\n'
                   f"storage: {{filesystem: {{rootdirectory: {D}/{name}}}}}\nhttp: {{addr: '127.0.0.1:{port}'}}\n{more}")
    return start(['docker-registry', 'serve', config], f'{name}.log')

processes = []
try:
    processes.append(registry('upstream', UPSTREAM))
    processes.append(registry('proxy', PROXY, f"proxy: {{remoteurl: 'http://127.0.0.1:{UPSTREAM}'}}\n"))
    config = write('trow.toml', '[cache]\nhigh = "100%"\nlow = "99%"\n[upstream."docker.io"]\n'
                   f'endpoint = "http://127.0.0.1:{UPSTREAM}"\ninsecure = true\nallow_private = true\n')
    processes.append(start([TROW, 'dev', '--data-dir', f'{D}/dev', '--base-port', str(NODES), '--config', config,
                            '--output', 'json'], 'dev.json'))
    for port in (UPSTREAM, PROXY, NODES, NODES + 10, NODES + 20):
        wait(port)
    # The line comes once all nodes are ready.
    for _ in range(300):
        with open(f'{D}/dev.json') as said:
            line = next((line for line in said if line.startswith('{"nodes"') and line.endswith('\n')), '')
        if line:
            break
        time.sleep(.1)
    nodes = json.loads(line)['nodes']

    taken: Dict[str, List[Tuple[float, float]]] = {}
    for turn in range(ROUNDS):
        repo = f'library/app{turn}'
        blobs = image(repo, LAYERS)
        node, next_node = NODES + 10 * (turn % 3), NODES + 10 * ((turn + 1) % 3)
        ways = [('direct', UPSTREAM, ''), ('trow cold', node, '?ns=docker.io'), ('proxy cold', PROXY, '')]
        for name, port, query in ways[turn % 3:] + ways[:turn % 3]:
            taken.setdefault(name, []).append(pull(port, repo, blobs, query))
        # The second copy is made behind the pull.
        time.sleep(1)
        for name, port, query in [('trow warm, a node', next_node, '?ns=docker.io'), ('proxy warm', PROXY, ''),
                                  ('trow warm, same node', node, '?ns=docker.io')]:
            taken.setdefault(name, []).append(pull(port, repo, blobs, query))

    total, first = (median(pull[at] for pull in taken['direct']) for at in (0, 1))
    for name, pulls in taken.items():
        a, b = (median(pull[at] for pull in pulls) for at in (0, 1))
        print(f'{name:22} total {a * 1000:7.1f} ms ({a / total:.2f}x direct), '
              f'first byte of the 64 MiB layer {b * 1000:6.1f} ms ({b / first:.2f}x)')
    for member in nodes:
        with open(f"/proc/{member['pid']}/status") as status:
            for line in status:
                if line.startswith(('VmHWM', 'VmRSS')):
                    print(member['name'], line.strip())
finally:
    for process in processes:
        process.terminate()
    for process in processes:
        try:
            process.wait(40)
        except subprocess.TimeoutExpired:
            process.kill()
    shutil.rmtree(D, ignore_errors=True)
