"""A film of 24 fps that pans steadily, exported at 16."""

from itertools import pairwise

import cv2
import numpy as np
import pytest

from faceloom.builder.summary.looks import describe_uneven_motion
from faceloom.curation.crop.config import ExportConfig
from faceloom.curation.ledger import Decision
from faceloom.curation.manifest.clips import Clip
from faceloom.curation.rules.outcome import Kept
from faceloom.exports.clips.extractor import ClipExtractor
from faceloom.exports.options import ExportOptions
from faceloom.exports.plan import prepare
from faceloom.exports.reframing import ExportCrops
from faceloom.storage.transfers import StorageConfig
from tests import videos
from tests.curation.ledgers import write_whole_dataset
from tests.exports.numbered_footage import CROP, HEIGHT, WIDTH, dataset_of, decoded, steady
from tests.lean import lean


@pytest.mark.parametrize(("even", "steps_px"), [(False, {4, 8}), (True, {6})])
def test_the_pan_keeps_its_speed_from_frame_to_frame(tmp_path, even, steps_px):
    wall = cv2.resize(np.random.default_rng(0).integers(0, 255, (14, 24, 3), np.uint8), (WIDTH, HEIGHT))
    videos.write(tmp_path / "source.mp4", [np.roll(wall, 4 * at, axis=1) for at in range(120)], rate=24)
    dataset = dataset_of(tmp_path, steady(24), more={"framed": {"crop_xywh": CROP, "size": CROP[2:]}})
    plan, export = prepare(dataset, tmp_path / "out", "diffsynth", ExportOptions(9)), ExportConfig(even_steps=even)
    shapes = ExportCrops(export, lean(export=export))
    ((_, (clip,)),) = plan.blocks_left()
    ClipExtractor(str(dataset), str(plan.out), plan.target, 9, StorageConfig(), shapes).extract(clip)
    _, frames = decoded(plan.out / f"video/{clip.clip_id}.mp4")
    assert len(frames) == 9
    assert {cv2.matchTemplate(b, a[:, :-12], cv2.TM_SQDIFF).argmin() for a, b in pairwise(frames)} == steps_px


def test_a_note_counts_the_samples_with_uneven_steps(tmp_path):
    rows = [Decision(Clip("set", f"{fps}.mp4", f"/{fps}.mp4"), Kept(), {"source_fps": fps}) for fps in (16, 24, 30, 60)]
    write_whole_dataset(tmp_path / "set", [rows])
    (told,) = describe_uneven_motion(tmp_path / "set", ExportConfig(frames=(81,)))
    assert told.startswith(
        "note: in 1 of 4 samples, such as those of 24.mp4, converting to 16 fps makes the motion judder"
    )
    assert not list(describe_uneven_motion(tmp_path / "set", ExportConfig(frames=(81,), even_steps=True)))
    assert not list(describe_uneven_motion(tmp_path / "set", ExportConfig()))
