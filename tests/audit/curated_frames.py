"""Curate a video that is made of the given frames."""

from dataclasses import replace

import pytest

from faceloom.curation import run as curation_run
from faceloom.curation.execution import workers
from faceloom.curation.manifest.clips import Clip
from faceloom.curation.rules.outcome import Kept
from faceloom.shards.index import read_layer_file
from faceloom.shards.schema import encode_field
from tests import videos
from tests.curation.datasets import blank_sample, record_of
from tests.curation.pipeline.edited_footage import FPS, settings

FILES = {"video.mp4": b"\0\0\0\x18ftyp", "face.jpg": b"\xff\xd8\xff", "reference.jpg": b"\xff\xd8\xff"}
CONFIG = settings("window.frames=25", "window.min_frames=25", "flow.model=none", "people.find=false")


def curate_frames(frames, folder, config=CONFIG):
    """Returns the clip of a video with these frames, and a dataset with its ledger and analysis."""
    clip, root = Clip("set", "a.mp4", str(videos.write(folder / "a.mp4", frames, rate=FPS))), folder / "dataset"
    work = workers.FaceWork(config)
    first, *others = (decision for decision, _ in work.decide(clip))
    root.mkdir()
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr("ray.get", lambda value: value)
        decisions = [replace(first, analysis=work._analysis), *others]
        samples = [
            {name: encode_field(name, value) for name, value in (blank_sample(decision.clip) | FILES).items()}
            for decision in decisions
            if decision.outcome == Kept()
        ]
        curation_run.write_block.target(str(root), 0, decisions, samples, "run", config.storage)
    record_of(1, config=config.model_dump(mode="json"), shards=(read_layer_file(root, 0),)).save(root)
    return clip, root
