"""The part of a release's archive that ``test_paper.py`` opens. ``make_builds.py`` runs it with the release's code.

``paper/`` is a build of the paper's dataset. ``begun/`` is the same build, as a kill after its first block leaves it.
It has no face tokens, since those of one sample take 1.7 MB.
"""

import shutil
from pathlib import Path
from unittest.mock import patch

from faceloom.shards.dataset import DatasetRecord
from tests.stored_data.make_reviewed import _faceloom

# Flow, the aligned face, the reference and the video's encoder are left to the build, since its choices are the point.
_SETTINGS = (
    *("character.min_face_px=40", "motion.min_head_range_deg=1", "crop.max_upscale=5", "window.min_frames=12"),
    *("face.encoder=none", "run.block_clips=1", "run.face.workers=1", "run.flow.workers=1"),
)
PAPER = ("build", "clips.parquet", *(word for setting in _SETTINGS for word in ("--set", setting)))
"""The command but for ``--out``."""


def _make_builds() -> None:
    save = DatasetRecord.save

    def copy_and_save(record, *arguments):
        if record.complete and not Path("begun").exists():
            later = shutil.ignore_patterns("part-0000[12].*", "README.md", ".huggingface.yaml")
            shutil.copytree("paper", "begun", ignore=later)
        save(record, *arguments)

    with patch.object(DatasetRecord, "save", copy_and_save):
        _faceloom(*PAPER, "--out", "paper")


if __name__ == "__main__":
    _make_builds()
