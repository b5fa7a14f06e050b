"""Leaving a cluster while the thread that sends the driver's replies gets no processor, as on a busy machine."""

import subprocess
import sys

import pytest

from tests.e2e.command import environment_with, shared_cluster

DRIVER = """
import atexit, ctypes, os, signal, time
from pathlib import Path

atexit.register(time.sleep, 1.2)  # This runs after Ray's exit handler, and outlasts the stall.

import ray
from faceloom.runtime.calls import api_call_context
from faceloom.runtime.cluster import connect

def use_cluster():
    connect(None)
    # A large argument leaves a long poll pending, with which the node asks the driver where objects are. The nested
    # result does not exist yet, so the worker cannot get it unless the driver replies.
    count_bytes = ray.remote(lambda data, nested: len(data) + len(ray.get(nested[0])))
    make_bytes = ray.remote(lambda: b"x" * 7)
    print(ray.get(count_bytes.remote(ray.put(b"x" * 300_000), [make_bytes.remote()]), timeout=120))

def stall_replies():
    # The pool's threads inherit the name of the thread that creates them, which is the oldest with that name.
    tasks = [task for task in Path("/proc/self/task").iterdir() if (task / "comm").read_text() == "worker.io\\n"]
    _, *pool = sorted(tasks, key=lambda task: int((task / "stat").read_text().split()[21]))
    assert pool
    libc = ctypes.CDLL(None)
    libc.signal(signal.SIGHUP, libc.sleep)  # The handler's argument is the signal's number, so it sleeps for 1 s.
    for task in pool:
        libc.tgkill(os.getpid(), int(task.name), signal.SIGHUP)
"""
CALL_THEN_RECONNECT = """
with api_call_context(quiet=True):
    use_cluster()
    stall_replies()
assert not ray.is_initialized()
use_cluster()
"""
EXIT_WHILE_CONNECTED = """
use_cluster()
stall_replies()
"""
# Freed memory is overwritten, so that reading it always crashes.
POISON = {"GLIBC_TUNABLES": "glibc.malloc.perturb=165:glibc.malloc.tcache_count=0"}


@pytest.mark.parametrize(
    ("ending", "num_connections"), [(CALL_THEN_RECONNECT, 2), (EXIT_WHILE_CONNECTED, 1)], ids=["call", "exit"]
)
def test_a_late_reply_does_not_crash_the_driver(ending, num_connections):
    environment = environment_with(shared_cluster() | POISON)
    done = subprocess.run([sys.executable, "-c", DRIVER + ending], env=environment, capture_output=True, text=True)
    assert done.returncode == 0, done.stderr
    assert done.stdout.split() == ["300007"] * num_connections
