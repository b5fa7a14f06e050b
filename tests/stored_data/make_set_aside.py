"""The part of a release's archive that ``test_set_aside.py`` opens. ``make_builds.py`` runs it with the release's code.

``small/`` is a build with controls, of a video that fits only the small size. ``clips/`` is its export as shards.
A reviewer then dropped a clip, which both exports have set aside. ``later/`` is an export that never cut that clip.
``repack/`` has inherited a spot check. ``answers.json`` is what the release reads from them.
"""

import json
from pathlib import Path

import numpy as np
import pyarrow.parquet as pq

import faceloom
from faceloom.audit.marks.spot_check import sample_spot_check
from faceloom.shards.contents.table import SampleTable
from tests.shards.decided import decide, saved
from tests.stored_data.make_builds import BUILD
from tests.stored_data.make_derived import mark_next
from tests.stored_data.make_reviewed import _faceloom

# The manifest lists one video twice, and both clips are wanted.
SMALL = (*BUILD[:6], *BUILD[8:], "--set", "crop.max_upscale=4", "--set", "copies.keep=all", "--control", "landmarks")
EXPORTS = {
    "small/export": (*SMALL, "--out", "small"),
    "clips": ("export-clips", "small", "--for", "webdataset", "--frames", "17", "--fps", "16", "--out", "clips"),
    "later": ("export-clips", "small", "--for", "musubi", "--frames", "17", "--out", "later"),
}
"""The command that updates each export."""


def read_states(export: str) -> dict[str, str]:
    rows = (row for path in Path(export).glob("outcomes/*.parquet") for row in pq.read_table(path).to_pylist())
    return {row["source_key"]: row["stage"] or row["outcome"] for row in rows}


def read_shards() -> dict:
    return {
        "origins": json.loads(Path("clips/shards.json").read_text())["origins"],
        "licences": [clip["meta"]["licence"] for clip in faceloom.open("clips").torch(["meta"])],
    }


def _make_exports() -> None:
    dataset = Path("small/dataset")
    _faceloom(*EXPORTS["small/export"])
    _faceloom(*EXPORTS["clips"])
    answers = {"whole": read_shards()}
    for line in sample_spot_check(SampleTable(dataset), 2, np.random.default_rng(0)):
        saved(dataset, line)
    while not mark_next(dataset, "fit"):
        pass
    decide(dataset, "drop", "second.mp4")
    for command in EXPORTS.values():
        _faceloom(*command)
    _faceloom("shards", "repack", "small", "--out", "repack")
    Path("answers.json").write_text(json.dumps(answers | {"reviewed": read_shards()}, indent=1))


if __name__ == "__main__":
    _make_exports()
