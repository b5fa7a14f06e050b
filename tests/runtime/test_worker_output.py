"""What a worker on Ray prints takes limited room."""

import subprocess
import sys

from tests.e2e.command import environment_with

SCRIPT = """
import os, sys, time
from pathlib import Path
from faceloom.runtime.cluster import connect
import ray

@ray.remote
class Talker:
    def talk(self):
        for _ in range(80):
            os.write(2, (b"x" * 1023 + b"\\n") * 1024)
        os.write(2, b"last words\\n")

def find_files():
    return list(Path(ray._private.worker.global_worker.node.get_logs_dir_path()).glob("worker-*err*"))

def has_last_words():
    try:
        return any(file.read_bytes().endswith(b"last words\\n") for file in find_files())
    except FileNotFoundError:  # It has just been rotated.
        return False

connect("local")
talker = Talker.remote()
ray.get(talker.talk.remote())
while not has_last_words():
    time.sleep(0.1)
print(sum(file.stat().st_size for file in find_files()))
"""


def test_only_the_end_of_a_ray_workers_output_is_kept(tmp_path):
    line = [sys.executable, "-P", "-c", SCRIPT]
    done = subprocess.run(
        line, cwd=tmp_path, env=environment_with(None), stdout=subprocess.PIPE, check=True, timeout=300
    )
    assert int(done.stdout) < 33 << 20
