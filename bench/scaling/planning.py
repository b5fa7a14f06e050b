"""What the driver of a build does before curation, for made-up files on a mock S3: CPU seconds and memory by step.

    python -m bench.planning 100000
    python -m bench.planning 100000 --captions    # a text file beside each video
    python -m bench.planning 100000 --out DIR     # leaves nine blocks in ten as decided, so that the next call resumes

Compare two sizes to get the costs of a file. URLs have about 100 characters. The tasks run on a local Ray that is taken for a
large cluster. No video is opened: each lasts 30 s, and every twentieth 150 s.
"""

import argparse
import hashlib
import multiprocessing
import os
import resource
import time
from collections.abc import Sequence
from functools import partial
from itertools import islice
from pathlib import Path
from tempfile import TemporaryDirectory

import psutil
import pyarrow as pa
import pyarrow.parquet as pq
from rich.console import Console

from faceloom.arrow.changed_columns import with_columns
from faceloom.builder import setup as _setup
from faceloom.builder.request import BuildRequest
from faceloom.builder.sources.list_changes import Relisting
from faceloom.builder.steps.curate import _store_listing
from faceloom.curation.manifest.clips import Clip, record_batches
from faceloom.curation.plan import CurationPlan
from faceloom.curation.planning import segments
from faceloom.runtime.cluster import connect
from faceloom.shards.dataset import ledger_path
from faceloom.storage.location import location
from tests.s3 import BUCKET, Endpoint
from tests.s3_keys import make_server


class MadeUpLengths:
    """Stands in for ``LengthReader``."""

    def __init__(self, *_: object) -> None:
        self.make_single = type(self)

    def lengths(self, clips: Sequence[Clip]) -> list[float]:
        """By the number in the name."""
        return [30.0 if int(clip.path[-7:-5]) % 20 else 150.0 for clip in clips]

    def close(self) -> None:
        """There is no process."""


def serve(videos: int, suffixes: Sequence[str]) -> None:
    """Start the server in another process, and point this one at it."""
    server = make_server(keys := list[str]())

    def run() -> None:
        title = "A conversation about the making of a long film"
        keys.extend(f"talks/channel {n // 1000:06}/{title} [{n:011}]{end}" for n in range(videos) for end in suffixes)
        server.serve_forever()

    multiprocessing.get_context("fork").Process(target=run, daemon=True).start()
    os.environ.update(Endpoint(server).environment)


def plan_build(out: Path, *, decides: bool) -> None:
    """Take the steps, and print a line for each."""
    request = BuildRequest(location(f"s3://{BUCKET}/talks"), out, overrides=["face.encoder=none"], address="local")
    setup, times_s = _setup.BuildSetup(request, Console(quiet=True)), [time.process_time()]

    def end(step: str) -> None:
        times_s.append(time.process_time())
        held, peak = psutil.Process().memory_info().rss >> 20, resource.getrusage(resource.RUSAGE_SELF).ru_maxrss >> 10
        print(f"{step:16} {times_s[-1] - times_s[-2]:7.2f} s {held:6} MiB, peak {peak} MiB")

    def take(step, *arguments, **options):
        result = step(*arguments, **options)
        end(step.__name__)
        return result

    for name in ("list_footage", "compare_sources", "SidecarFiles"):
        setattr(_setup, name, partial(take, getattr(_setup, name)))
    end("start")
    with setup.temporary_manifest() as manifest:
        plan = take(setup.prepare_plan, setup.config, manifest)
        relisting = take(Relisting, request, plan, setup.sources.new_sources)
        plan, _ = take(setup.fit_plan, manifest, plan)
        take(_store_listing, setup, plan, relisting.new_sources)
        print(f"before curation: {times_s[-1] - times_s[0]:.2f} s")
        take(plan.clip_seconds_by_block)
        end(f"{sum(1 for _ in plan.blocks())} blocks")
        if decides and not plan.done:
            decide(plan)


def decide(plan: CurationPlan) -> None:
    """Write the record, and of the ledger the columns that planning reads."""
    plan.record.save(plan.out)
    ledger_path(plan.out, 0).parent.mkdir()
    for block, clips in islice(plan.blocks(), plan.blocks_left * 9 // 10):
        checksums = [f"1:{hashlib.sha256(clip.path.encode()).hexdigest()[:32]}" for clip in clips]
        rows = with_columns(
            pa.table(next(record_batches(clips))), file_checksum=checksums, outcome=["kept"] * len(clips)
        )
        pq.write_table(
            rows.replace_schema_metadata({"run": plan.record.config_fingerprint}), ledger_path(plan.out, block)
        )


def main() -> None:
    """Run the benchmark."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("videos", type=int)
    parser.add_argument("--captions", action="store_true")
    parser.add_argument("--out", type=Path)
    given = parser.parse_args()
    serve(given.videos, [".mp4", ".txt"] if given.captions else [".mp4"])
    connect("local")
    _setup.BuildSetup.join_running_cluster = lambda _: 1024.0
    segments.LengthReader = MadeUpLengths
    with TemporaryDirectory() as folder:
        plan_build(given.out or Path(folder, "out"), decides=given.out is not None)


if __name__ == "__main__":
    main()
