"""The requests to a remote output for each further block: ``python -m bench.scale_requests [--checkout FOLDER]``.

They are counted on a mock S3 with 20 ms of delay, in real builds of two sizes and in their repetitions. A block has one short
clip of the demo's footage. Leases are renewed by time, and do not count.

With ``--for``, it counts those of the export instead, for each further clip and block, with what face workers store for it.
"""

import argparse
import json
import os
import re
import subprocess
import sys
import tempfile
import time
from collections import Counter
from collections.abc import Callable, Sequence
from functools import partial
from itertools import pairwise
from pathlib import Path

from faceloom.curation.manifest.clips import Clip, write_manifest
from tests import fetched
from tests.s3 import BUCKET, Endpoint, s3_endpoint

_SETTINGS = (
    *("character.min_face_px=40", "motion.min_head_range_deg=1", "crop.max_upscale=6", "window.min_frames=12"),
    *("flow.model=none", "face.encoder=none", "sample_video.preset=ultrafast", "run.block_clips=1"),
    *("run.face.workers=1", "run.flow.workers=1"),
)
_DELAY_S = 0.02
_LEASE = re.compile(r"driver\.|\.unfinished")
"""Leases are renewed by the clock, not by the block."""


def main() -> None:
    """Print the counts as JSON."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--blocks", type=int, nargs=2, default=[2, 6])
    parser.add_argument("--checkout", type=Path, default=Path(__file__).parents[2])
    parser.add_argument("--for", dest="target")
    given = parser.parse_args()
    with tempfile.TemporaryDirectory() as folder, s3_endpoint() as s3, s3.fault("", lambda *_: time.sleep(_DELAY_S)):
        command = partial(_run, given.checkout, s3.environment, "-m", "faceloom")
        count = partial(count_export_requests, target=given.target) if given.target else count_requests
        print(json.dumps(count(s3, Path(folder), command, given.blocks)))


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
            count(counts, [_classify(line) for line in s3.lines if not _LEASE.search(line)])
    further = sizes[1] - sizes[0]
    return {run: {kind: n / further for kind, n in counts.most_common() if n} for run, counts in found.items()}


def count_export_requests(
    s3: Endpoint, folder: Path, command: Callable[..., object], sizes: Sequence[int], target: str
) -> dict[str, dict[str, float]]:
    """The same for each further ``clip`` and ``block`` of an export. The larger size is a multiple of the smaller."""
    footage, (few, many) = str(fetched.model("demo/carphone_pristine.mp4")), sizes

    def count(clips: int, blocks: int) -> Counter[str]:
        manifest = folder / f"{clips}-{blocks}.parquet"
        write_manifest([Clip("talks", f"{number}.mp4", footage, 0.0, 1.4) for number in range(clips)], manifest)
        settings = *_SETTINGS, "copies.keep=all", f"run.block_clips={clips // blocks}"
        options = "--for", target, "--frames", "17", "--size", "176x144", *(f"--set={each}" for each in settings)
        s3.empty()
        s3.lines.clear()
        command("build", manifest, "--out", f"s3://{BUCKET}/build", *options)
        assert s3.count(r"PUT .*/export/.*\.mp4") == clips
        first, *_, last = (at for at, line in enumerate(s3.lines) if re.match(r"PUT .*/export\.json", line))
        lines = [line for at, line in enumerate(s3.lines) if first <= at <= last or "clips-in-progress" in line]
        return Counter(_classify(line) for line in lines if not _LEASE.search(line))

    counts = count(few, few), count(many, few), count(many, many)
    return {
        unit: {kind: (more[kind] - less[kind]) / (many - few) for kind in more | less if more[kind] != less[kind]}
        for unit, (less, more) in zip(("clip", "block"), pairwise(counts), strict=True)
    }


def _classify(request: str) -> str:
    """Such as ``GET ledger``."""
    folder = re.search(r"/(?:dataset|export)/([\w.-]+)", request)
    return "listing" if "list-type" in request else f"{request.split()[0]} {folder[1] if folder else 'other'}"


def _run(checkout: Path, variables: dict[str, str], *arguments: object) -> str:
    environment = os.environ | variables | {"PYTHONPATH": str(checkout.absolute())}
    return subprocess.check_output([sys.executable, "-P", *map(str, arguments)], env=environment, text=True)


if __name__ == "__main__":
    main()
