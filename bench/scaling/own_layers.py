"""Time and memory of ``faceloom add`` with a user's layer, by the number of samples: ``python -m bench.own_layers``.

Each dataset has blank samples in blocks of ``--block``. The layer decodes nothing and returns ``--kib`` of noise as
float32, so the figures are Faceloom's own cost. Each command starts its own Ray. Its processes are sampled ten times
per second: ``cpu_s`` is their total, and memory is the peak of the private resident memory, in MiB, without Ray's
shared object store. ``worker_mib`` is the largest of Ray's workers, which compute the arrays and write the tars.
"""

import argparse
import hashlib
import json
import os
import subprocess
import sys
import tempfile
import time
from contextlib import suppress
from pathlib import Path

import psutil

from faceloom.curation.ledger import Decision, write_fragment
from faceloom.curation.manifest.clips import Clip
from faceloom.curation.rules.outcome import Kept
from faceloom.shards.dataset import ledger_path
from faceloom.shards.format.writer import write_layer
from faceloom.shards.schema import encode_field
from tests.curation.datasets import blank_sample, record_of

_LAYER = """
import faceloom, numpy
class Noise(faceloom.Layer):
    arrays = {{"values": ("float32", ({length},), "noise")}}
    def __call__(self, window):
        return {{"values": numpy.random.default_rng().random({length}, "float32")}}
"""


def main() -> None:
    """Print one line of JSON for each number of samples."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--samples", type=int, nargs="+", default=[1000, 10_000])
    parser.add_argument("--block", type=int, default=100)
    parser.add_argument("--kib", type=int, default=75, help="the default is the size of wav2vec2's features")
    options = parser.parse_args()
    for num_samples in options.samples:
        with tempfile.TemporaryDirectory() as folder:
            root = write_blank_dataset(Path(folder, "dataset"), num_samples // options.block, options.block)
            (file := Path(folder, "noise.py")).write_text(_LAYER.format(length=options.kib * 256))
            print(json.dumps({"samples": num_samples} | _measure_command("add", str(root), str(file))), flush=True)


def write_blank_dataset(root: Path, num_blocks: int, block_size: int, continues: tuple[str, ...] = ()) -> Path:
    """Write a complete dataset whose samples have blank arrays and no playable video, and return its folder.

    Args:
        continues: The checksums of smaller datasets that this one has grown from.
    """
    files = {"video.mp4": b"\0\0\0\x18ftyp", "face.jpg": b"\xff\xd8\xff", "reference.jpg": b"\xff\xd8\xff"}
    shards = []
    for block in range(num_blocks):
        clips = [Clip("set", f"{block}-{row}.mp4", f"{block}-{row}.mp4") for row in range(block_size)]
        samples = (
            (clip.clip_id, files | {name: encode_field(name, value) for name, value in _make_sample(clip).items()})
            for clip in clips
        )
        shards.append(write_layer(root, block, "base", samples))
        write_fragment(root, block, [Decision(clip, Kept()) for clip in clips], "run")
    ledger = tuple(hashlib.sha256(ledger_path(root, block).read_bytes()).hexdigest() for block in range(num_blocks))
    record_of(num_blocks * block_size, num_blocks, shards=tuple(shards), ledger=ledger, continues=continues).save(root)
    return root


def _make_sample(clip: Clip) -> dict[str, object]:
    """Return the values of a blank sample without flow, which would double its size."""
    return {name: value for name, value in blank_sample(clip).items() if not name.startswith("flow")}


def _measure_command(*arguments: str) -> dict[str, float]:
    """Run a command of Faceloom, and return the time and the peak memory of its processes."""
    started = time.monotonic()
    environment = os.environ | {"RAY_ADDRESS": "local"}  # Workers are recognised by the titles that Ray gives them.
    driver = psutil.Popen([sys.executable, "-m", "faceloom", *arguments], stdout=subprocess.DEVNULL, env=environment)
    cpu_s: dict[int, float] = {}
    peak_mib = {"driver_mib": 0.0, "worker_mib": 0.0}
    while driver.poll() is None:
        with suppress(psutil.Error):  # A process may end at any time.
            for process in (driver, *driver.children(recursive=True)):
                cpu_s[process.pid] = sum(process.cpu_times()[:2])
                if process is driver or process.name().startswith("ray::"):
                    memory = process.memory_info()
                    key = "driver_mib" if process is driver else "worker_mib"
                    peak_mib[key] = max(peak_mib[key], (memory.rss - memory.shared) / 2**20)
        time.sleep(0.1)
    assert driver.returncode == 0
    times = {"wall_s": time.monotonic() - started, "cpu_s": sum(cpu_s.values()), "driver_cpu_s": cpu_s[driver.pid]}
    return {name: round(value, 1) for name, value in (times | peak_mib).items()}


if __name__ == "__main__":
    main()
