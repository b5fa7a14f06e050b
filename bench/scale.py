"""What grows with the number of blocks: requests to a remote output, and the time to gather signatures.

    python -m bench.scale [--blocks 2 6] [--tracks 20000 200000] [--before CHECKOUT]

Requests are counted on a mock S3, in real builds of two sizes and in their repetitions. A block has one short clip of the
demo's footage. The table has the difference, divided by the further blocks. Leases are renewed by time, and do not count.
"""

import argparse
import os
import re
import subprocess
import sys
import tempfile
from collections import Counter
from collections.abc import Callable, Sequence
from functools import partial
from pathlib import Path

import numpy as np

from faceloom.curation.manifest.clips import Clip, write_manifest
from faceloom.shards._format.signatures import MOTIONS, Signature, write_signatures
from tests import fetched
from tests.s3 import BUCKET, Endpoint, s3_endpoint

_SETTINGS = (
    *("character.min_face_px=40", "motion.min_head_range_deg=1", "crop.max_upscale=6", "window.min_frames=12"),
    *("flow.model=none", "face.encoder=none", "sample_video.preset=ultrafast", "run.block_clips=1"),
    *("run.face.workers=1", "run.flow.workers=1"),
)
_BLOCK_TRACKS = 28
_GATHER = """import sys, time, pathlib, pyarrow as pa
from faceloom.shards._format.signatures import gathered
ids, start = pa.array([f"{number:016x}" for number in range(int(sys.argv[2]))]), time.process_time()
with gathered([pathlib.Path(sys.argv[1])], [ids]):
    print(f"{time.process_time() - start:.1f}", end="")"""


def main() -> None:
    """Print a line for each measurement and checkout."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--blocks", type=int, nargs=2, default=[2, 6])
    parser.add_argument("--tracks", type=int, nargs="*", default=[20_000, 200_000])
    parser.add_argument("--before", type=Path, metavar="CHECKOUT")
    given = parser.parse_args()
    checkouts = {"now": Path(__file__).parents[1]} | ({"before": given.before} if given.before else {})
    for name, checkout in checkouts.items():
        with tempfile.TemporaryDirectory() as folder, s3_endpoint() as s3:
            command = partial(_run, checkout, s3.environment, "-m", "faceloom")
            for run, counts in count_requests(s3, Path(folder), command, given.blocks).items():
                print(f"{name}, {run}: {sum(counts.values()):g} requests per block: {counts}", flush=True)
    for tracks in given.tracks:
        with tempfile.TemporaryDirectory() as folder:
            _write_tracks(Path(folder), tracks)
            for name, checkout in checkouts.items():
                print(f"{name}: {tracks:,} signatures in {_run(checkout, {}, '-c', _GATHER, folder, tracks)} CPU s")


def count_requests(
    s3: Endpoint, folder: Path, command: Callable[..., object], sizes: Sequence[int]
) -> dict[str, dict[str, float]]:
    """The requests for each further block, by kind, of a ``build`` and of its ``repetition``. ``command`` runs Faceloom."""
    footage, found = str(fetched.model("demo/carphone_pristine.mp4")), {"build": Counter(), "repetition": Counter()}
    s3.empty()
    settings = [word for setting in _SETTINGS for word in ("--set", setting)]
    for blocks, count in zip(sizes, (Counter.subtract, Counter.update), strict=True):
        manifest = folder / f"{blocks}.parquet"
        write_manifest([Clip("talks", f"{number}.mp4", footage, 0.0, 1.4) for number in range(blocks)], manifest)
        for counts in found.values():
            s3.lines.clear()
            command("build", manifest, "--out", f"s3://{BUCKET}/{blocks}", *settings)
            count(counts, [_classify(line) for line in s3.lines if "driver." not in line])
    further = sizes[1] - sizes[0]
    return {run: {kind: n / further for kind, n in counts.most_common() if n} for run, counts in found.items()}


def _classify(request: str) -> str:
    """Such as ``GET ledger``."""
    folder = re.search(r"/dataset/([\w.]+)", request)
    return "listing" if "list-type" in request else f"{request.split()[0]} {folder[1] if folder else 'other'}"


def _write_tracks(root: Path, tracks: int) -> None:
    signature = Signature(np.ones(30, np.uint64), np.ones((30, MOTIONS), np.int8))
    for part, start in enumerate(range(0, tracks, _BLOCK_TRACKS)):
        write_signatures(root, part, [(f"{number:016x}", signature) for number in range(start, start + _BLOCK_TRACKS)])


def _run(checkout: Path, variables: dict[str, str], *arguments: object) -> str:
    environment = os.environ | variables | {"PYTHONPATH": str(checkout.absolute())}
    return subprocess.check_output([sys.executable, "-P", *map(str, arguments)], env=environment, text=True)


if __name__ == "__main__":
    main()
