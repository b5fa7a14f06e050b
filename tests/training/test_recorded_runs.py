"""A takedown names the runs that had its samples, and deletes their validation videos."""

import json
import shutil

from tests.shards.decided import decide
from tests.training import tiny_runs
from tests.training.datasets import add_latents, clip, write_base


def test_a_takedown_names_the_run_and_deletes_its_videos_of_these_samples(tmp_path, run):
    def take_down(source, *more):
        code, told, _ = run("takedown", root, "--source", source, "--json", *more)
        (found,) = json.loads(told)
        assert code == (not found["complete"])
        return found["runs"], found["complete"], {file.stem for file in out.glob("validation/*/*.mp4") if file != mine}

    write_base(root := tmp_path / "dataset", [(True, True, True)])
    decide(add_latents(root), "drop", "2.mp4")
    validation = {"every": 1, "samples": 2, "timesteps": [500], "videos": 2, "video_steps": 1}
    job = tiny_runs.job(root, out := tmp_path / "run", stages=[tiny_runs.MOTION | {"steps": 1}], validation=validation)
    tiny_runs.run(tmp_path / "ranks", 1, [job])
    first, second = clip(0).clip_id, clip(1).clip_id
    videos = {first, second, f"{first}.driven-by.{second}"}
    (mine := next(out.glob("validation/*")) / "mine.mp4").touch()

    assert take_down("2.mp4") == ([], True, videos)
    assert take_down("1.mp4", "--no-everywhere") == ([str(out)], False, videos)
    assert take_down("1.mp4") == ([str(out)], True, {first})
    shutil.rmtree(root / "derivatives")  # as with a run of a released version
    assert take_down("0.mp4", out) == ([str(out)], True, set())
    assert mine.exists()
    assert list(out.glob("checkpoints/step-*"))
