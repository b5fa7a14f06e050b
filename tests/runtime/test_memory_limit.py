"""The memory limit, in processes of their own."""

import os
import subprocess
import sys

_AS_FOR_USERS = {"GLIBC_TUNABLES": ""}  # the other tests keep freed memory
_START = """
import time
from faceloom.runtime.pools import memory_limit
from faceloom.runtime.pools.memory_limit import MemoryLimitError, limit_memory, resident_mib
limit_memory(int(resident_mib()) + 200)
"""


def _run(code: str) -> subprocess.CompletedProcess[str]:
    return subprocess.run(
        [sys.executable, "-c", _START + code],
        capture_output=True,
        text=True,
        timeout=60,
        check=False,
        env=os.environ | _AS_FOR_USERS,
    )


def test_a_call_that_grows_beyond_the_limit_is_told_and_the_process_lives_on() -> None:
    done = _run("""
memory_limit._GRACE_S = 60  # a busy machine may take seconds to answer
held = []
try:
    while True:
        held.append(b"x" * (20 << 20) if len(held) < 20 else b"")
        time.sleep(0.05)
except MemoryLimitError as error:
    held.clear()
    time.sleep(0.5)
    print("told", error)
""")
    assert (done.returncode, done.stderr) == (0, "")
    assert done.stdout.startswith("told the process uses more than")


def test_a_process_that_does_not_listen_is_killed() -> None:
    done = _run("""
memory_limit._GRACE_S = 0.5
held = []
while True:
    try:
        held.append(b"x" * (20 << 20) if len(held) < 20 else b"")
        time.sleep(0.05)
    except MemoryLimitError:
        pass
""")
    assert done.returncode == -9


def test_a_process_below_its_limit_is_left_alone() -> None:
    done = _run("held = b'x' * (50 << 20); time.sleep(1); print('done')")
    assert (done.returncode, done.stdout) == (0, "done\n")


def test_memory_that_is_shared_with_other_processes_does_not_count() -> None:
    """As Ray's object store is: its pages become resident in each worker that reads them."""
    done = _run("""
import mmap
store = mmap.mmap(-1, 400 << 20)  # shared, as mappings are unless told otherwise
for start in range(0, len(store), mmap.PAGESIZE):
    store[start] = 1
resident = int(open("/proc/self/statm").read().split()[1]) * mmap.PAGESIZE
time.sleep(0.5)
print(resident > 400 << 20)
""")
    assert (done.returncode, done.stdout) == (0, "True\n"), done.stderr
