"""A batch animates a held-out sample in one window, with the timing of training."""

import json
import shutil
from dataclasses import replace

import numpy as np
import pytest

from faceloom.animation import animate
from faceloom.animation.animate_config import AnimateConfig
from faceloom.animation.batch.pairs import read_pairs
from faceloom.animation.batch.results import write_results
from faceloom.animation.batch.runner import plan_batch
from faceloom.animation.batch.worker import PairAnimator
from faceloom.animation.windows import iter_joined_frames, window_drawings, windows
from faceloom.evaluation.held_out.inputs import write_inputs
from faceloom.training.run_folder import EXPORT_RECORD
from tests import videos
from tests.animation.exports import save_export
from tests.animation.synthetic import drawings_of
from tests.training.datasets import write_base

CONFIG = AnimateConfig.model_validate({"steps": 2, "load": {"device": "cpu"}, "portrait": {"stitch": "never"}})


@pytest.mark.parametrize("frames", [17, 47, 48, 49])
def test_picture_t_of_the_window_is_frame_t_of_the_sample(frames):
    (window,) = plan = windows(frames, "ref1+48", 8, True)
    seen = window_drawings(window, drawings_of(frames), np.full((1, 2, 3), 200, np.uint8))
    assert seen[:, 0, 0, 0].tolist() == [200, *range(1, frames), *[frames - 1] * (49 - frames)]
    assert [int(frame[0, 0, 0]) for frame in iter_joined_frames(plan, lambda _: drawings_of(49))] == list(range(frames))


@pytest.mark.parametrize(("layout", "frames"), [("ref1+48", 50), ("contiguous49", 17), ("contiguous49", 49)])
def test_other_layouts_and_longer_videos_keep_their_windows(layout, frames):
    assert windows(frames, layout, 8, True) == windows(frames, layout, 8)


@pytest.mark.usefixtures("reader")  # where its model is
def test_a_sample_takes_half_the_passes_of_the_same_files_elsewhere_and_a_begun_batch_keeps_its_own(
    man, tmp_path, monkeypatch
):
    checkpoint = save_export(tmp_path / "model")
    record = json.loads((checkpoint / EXPORT_RECORD).read_text())
    record["config"]["data"]["layout"] = "ref1+48"
    (checkpoint / EXPORT_RECORD).write_text(json.dumps(record))
    write_base(tmp_path / "data", [(True,)])
    write_inputs(tmp_path / "data", tmp_path / "held-out", 1)
    (sample,) = read_pairs(tmp_path / "held-out/pairs.csv", 0)
    videos.write_image(sample.portrait, man[0])  # the dataset's own show no face
    videos.write(sample.driving, list(man[:49]), rate=12)
    shutil.copy(sample.driving, tmp_path / "held-out/mine.mp4")
    other = replace(sample, name="mine", driving=tmp_path / "held-out/mine.mp4")

    def plan(folder, *rows):
        made = plan_batch(checkpoint, CONFIG, list(rows), tmp_path / folder)
        write_results(made.folder, [], made.run)
        return made.remaining

    new = plan("new", sample, other)
    assert plan("new", sample, other) == new
    plan("begun", other)  # recorded as by earlier releases
    assert plan("begun", sample) == (sample,)

    worker, passes, lengths = PairAnimator(str(checkpoint), CONFIG, str(tmp_path / "new")), [], []
    worker._model.transformer.register_forward_hook(lambda *_: passes.append(len(lengths)))
    monkeypatch.setattr(animate, "write_videos", lambda frames, *_, **__: lengths.append(len(list(frames))))
    for row in new:
        assert worker.animate(row)[0].failure is None
    assert passes == [0] * CONFIG.steps + [1] * 2 * CONFIG.steps
    assert lengths == [49, 49]
