#!/usr/bin/env python3
"""Writes used-functions.txt: what three nodes run under `trow bench run`, and then what their start and idle time add.

    node/used_functions.py target/release/trow

The linker puts these functions together, see build.rs. Each function gets a breakpoint that is removed at its first call,
since sampling would miss the rare ones. Takes two minutes; needs Linux on x86-64, and ports 9801 to 9823 on loopback.
"""
import contextlib
import ctypes
import os
import signal
import subprocess
import sys
import tempfile
from pathlib import Path
from typing import Dict, List

# $0 is the program and $1 a directory.
WORK = '''
"$0" dev --data-dir "$1" --base-port 9801 >/dev/null 2>&1 &
sleep 70
"$0" bench run --server http://127.0.0.1:9801,http://127.0.0.1:9811,http://127.0.0.1:9821 \
    --user admin --password-file "$1/cluster/admin.token" --rounds 1 --round 1s --big-blob 80MiB --keep
'''

# From <sys/ptrace.h>, <sys/wait.h> and <sys/user.h>.
TRACEME, PEEKUSER, POKEUSER, CONT, SETOPTIONS = 0, 3, 6, 7, 0x4200
FOLLOW_ALL_AND_END_WITH_US = 0x2 | 0x4 | 0x8 | 0x10 | 0x100000
EVENT_EXEC, THREADS_TOO, INSTRUCTION_POINTER, BREAKPOINT = 4, 0x40000000, 16 * 8, 0xCC

libc = ctypes.CDLL(None)
libc.ptrace.restype = ctypes.c_long
libc.ptrace.argtypes = [ctypes.c_long] * 4


def functions(program: str) -> Dict[int, str]:
    """A name for each address at which a function begins. Assembler has no sizes, and may have data among its code."""
    lines = subprocess.check_output(['nm', '--print-size', '--defined-only', program], text=True).splitlines()
    rows = [line.split() for line in lines]
    return {int(row[0], 16): row[3] for row in rows if len(row) == 4 and row[2] in 'tT'}


class Node:
    """The memory of a node that has not run any of its code yet."""

    def __init__(self, pid: int, addresses: List[int]) -> None:
        with open(f'/proc/{pid}/maps') as maps:
            self.base = int(maps.readline().split('-')[0], 16)
        self.memory = os.open(f'/proc/{pid}/mem', os.O_RDWR)
        self.first_bytes = {at: os.pread(self.memory, 1, self.base + at) for at in addresses}
        self.set_breakpoints()

    def set_breakpoints(self) -> None:
        for at in self.first_bytes:
            os.pwrite(self.memory, bytes([BREAKPOINT]), self.base + at)

    def resume(self, thread: int) -> int:
        """Removes the breakpoint that the thread has met, and returns its address."""
        at: int = libc.ptrace(PEEKUSER, thread, INSTRUCTION_POINTER, 0) - 1
        os.pwrite(self.memory, self.first_bytes[at - self.base], at)
        libc.ptrace(POKEUSER, thread, INSTRUCTION_POINTER, at)
        return at - self.base


def be_traced() -> None:
    if libc.ptrace(TRACEME, 0, 0, 0) != 0:
        os._exit(1)


def process_of(thread: int) -> int:
    with open(f'/proc/{thread}/status') as status:
        return next(int(line.split()[1]) for line in status if line.startswith('Tgid:'))


def end(group: int) -> None:
    """Kills what is left of the shell's processes, and waits for them."""
    with contextlib.suppress(ProcessLookupError, ChildProcessError):
        os.killpg(group, signal.SIGKILL)
        while True:
            os.waitpid(-1, THREADS_TOO)


def used(program: str, addresses: List[int], directory: str) -> List[int]:
    """The addresses that are called, those of the benchmark first."""
    shell = subprocess.Popen(['sh', '-c', WORK, program, directory], preexec_fn=be_traced, start_new_session=True)
    if not os.WIFSTOPPED(os.waitpid(shell.pid, 0)[1]):
        sys.exit('processes cannot be traced here; allow ptrace')
    libc.ptrace(SETOPTIONS, shell.pid, 0, FOLLOW_ALL_AND_END_WITH_US)
    libc.ptrace(CONT, shell.pid, 0, 0)
    nodes: Dict[int, Node] = {}
    at_rest: List[int] = []
    under_load: List[int] = []
    called = at_rest
    while True:
        thread, status = os.waitpid(-1, THREADS_TOO)
        if not os.WIFSTOPPED(status):
            if thread != shell.pid:
                continue
            end(shell.pid)
            if status != 0 or not under_load:
                sys.exit('the benchmark failed, so the list would be incomplete')
            return under_load + at_rest
        event, received = status >> 16, os.WSTOPSIG(status)
        if event == EVENT_EXEC:
            with open(f'/proc/{thread}/cmdline') as cmdline:
                command = cmdline.read().split('\0')[:2]
            if command == [program, 'serve']:
                nodes[thread] = Node(thread, addresses)
            elif command == [program, 'bench']:
                called = under_load
                for node in nodes.values():
                    node.set_breakpoints()
        elif event == 0 and received == signal.SIGTRAP:
            called.append(nodes[process_of(thread)].resume(thread))
        libc.ptrace(CONT, thread, 0, 0 if received in (signal.SIGTRAP, signal.SIGSTOP) else received)


def main() -> None:
    if len(sys.argv) != 2 or not os.path.isfile(sys.argv[1]):
        sys.exit(__doc__)
    program = os.path.realpath(sys.argv[1])
    names = functions(program)
    with tempfile.TemporaryDirectory() as directory:
        lines = dict.fromkeys(names[address] + '\n' for address in used(program, list(names), directory))
    Path(__file__).with_name('used-functions.txt').write_text(''.join(lines))
    print(f'{len(lines)} of {len(names)} functions are used')


if __name__ == '__main__':
    main()
