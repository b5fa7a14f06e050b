"""Curate your own list of videos: python examples/curate.py FOOTAGE DATASET."""

import sys
from pathlib import Path

from rich.console import Console

from faceloom.config import load
from faceloom.curation.config import CurationConfig
from faceloom.curation.ledger import read_ledger
from faceloom.curation.manifest.clips import Clip, write_manifest
from faceloom.curation.preflight import pool_sizes, prepare
from faceloom.curation.run import Runner
from faceloom.runtime.cluster import connect
from faceloom.runtime.progress import progress_display

footage, out = Path(sys.argv[1]), Path(sys.argv[2])

# A `Clip` is one manifest entry: a video, or a segment of one. Person, licence and labels are optional.
videos = sorted(footage.absolute().glob("*.mp4"))
manifest = Path(f"{out}.parquet")
write_manifest([Clip("interviews", video.name, str(video), licence="our own") for video in videos], manifest)

config = load(CurationConfig, "cpu", ["motion.max_yaw_deg=35"])  # as --config cpu --set motion.max_yaw_deg=35
plan = prepare(config, manifest, out)
workers = pool_sizes(config.run, connect(None))  # a Ray cluster on this machine; or connect("HOST:6379")
with progress_display(Console(stderr=True), "curating") as report:
    Runner(plan, workers, report).run()

for clip in read_ledger(out).to_pylist():
    print(clip["source_key"], clip["outcome"], clip["rule"] or clip["error"] or "")
