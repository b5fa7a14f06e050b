"""Memory and CPU time of a worker that exports a clip.

    python -m bench.exports DATASET [--for TRAINER …] [--size 720p]

For each trainer, a new process loads the networks and cuts the dataset's first kept clip. *loaded* is its resident memory
before the clip, and *peak* the most that it ever had. Use a dataset from ``faceloom curate``, so that the clip is framed
anew.
"""

import argparse
import multiprocessing
import resource
import tempfile
import time
from pathlib import Path

from faceloom.exports.clips.extractor import ClipExtractor
from faceloom.exports.options import ExportOptions
from faceloom.exports.plan import prepare
from faceloom.runtime.pools.memory_limit import resident_mib
from faceloom.storage.transfers import StorageConfig


def measure(dataset: Path, trainer: str, size: str) -> str:
    """One line of the result."""
    with tempfile.TemporaryDirectory() as out:
        plan = prepare(dataset, Path(out), trainer, ExportOptions(size=size))
        how = plan.target, plan.record.lengths, StorageConfig(), plan.shapes, None, plan.max_repeated_share
        extractor = ClipExtractor(str(dataset), out, *how)
        clip = next(clip for _, clips in plan.blocks_left() for clip in clips)
        loaded, began = resident_mib(), time.process_time()
        cut, _ = extractor.extract(clip)
    peak = resource.getrusage(resource.RUSAGE_SELF).ru_maxrss / 1024
    return (
        f"{trainer}: {cut.failure or cut.exclusion_reason or cut.size}, {plan.record.frames} frames, "
        f"{time.process_time() - began:.1f} CPU s, loaded {loaded:.0f} MiB, peak {peak:.0f} MiB"
    )


def main() -> None:
    """Print a line per trainer."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("dataset", type=Path)
    parser.add_argument("--for", dest="trainers", nargs="+", default=["musubi", "ltx2", "diffsynth:animate1"])
    parser.add_argument("--size", default="720p")
    given = parser.parse_args()
    for trainer in given.trainers:
        with multiprocessing.get_context("spawn").Pool(1) as pool:
            print(pool.apply(measure, (given.dataset, trainer, given.size)))


if __name__ == "__main__":
    main()
