"""Exports with several lengths, and footage that is exactly as long as a clip."""

import json
import math
import shlex
import tomllib
from itertools import product
from pathlib import Path

import numpy as np
import pytest
import yaml

from faceloom.builder.changes import format_rebuild_command, recover_recipe
from faceloom.builder.recipe import BuildRecipe
from faceloom.curation.execution.workers import FaceWork, FlowWork
from faceloom.curation.manifest.clips import Clip
from faceloom.errors import UserError
from faceloom.exports.checks.folder_check import check
from faceloom.exports.checks.folders import exported_frames
from faceloom.exports.options import ExportOptions
from faceloom.exports.plan import prepare
from faceloom.exports.registry import TARGETS
from faceloom.exports.targets.shapes import resolve_lengths
from faceloom.shards.dataset import DatasetRecord
from faceloom.shards.query.selection import parse_sample_quota
from faceloom.shards.schema import decode_field
from tests import videos
from tests.curation.datasets import write_dataset
from tests.exports.numbered_footage import decoded, export
from tests.exports.real_faces import CHEAP
from tests.exports.trainer_folders import FLAT, SIZES, video
from tests.exports.writing import write_lists


def built(folder, man, recipe, rate, *counts):
    """A dataset of sources with so many frames."""
    config, decisions, samples = recipe.make_config(), [], {}
    for count in counts:
        clip = Clip("set", str(count), str(videos.write(folder / f"{count}.mkv", man[:count], rate=rate)))
        ((decision, draft),) = FaceWork(config).decide(clip)
        assert draft is not None, decision.outcome
        decision, fields = FlowWork(config).finish(decision, draft)
        decisions.append(decision)
        samples[clip] = {name: decode_field(name, data) for name, data in fields.items()}
    write_dataset(dataset := folder / "dataset", [decisions], samples)
    DatasetRecord.load(dataset).model_copy(update={"config": config.model_dump(mode="json")}).save(dataset)
    return dataset


@pytest.fixture
def numbers_in(man, monkeypatch):
    """Which frames of the man a video shows. So that they can be compared, the export does not crop them."""
    monkeypatch.setattr(
        "faceloom.exports.clips.takes.FrameCropper.render", lambda _, frame, __: frame.to_ndarray(format="rgb24")
    )
    known = man[:, ::3, ::3].astype(np.int16)

    def numbers(path):
        return [int(np.abs(known - frame[::3, ::3]).sum(axis=(1, 2, 3)).argmin()) for frame in decoded(path)[1]]

    return numbers


@pytest.mark.parametrize(
    ("trainer", "frames"),
    [("musubi", 45), ("folder", 66), ("folder", 81)],
    ids=["exact", "ends after the last analysed frame", "rounded times"],
)
def test_a_video_that_is_exactly_long_enough_is_exported_with_every_frame(man, numbers_in, tmp_path, trainer, frames):
    recipe = BuildRecipe(trainer, {"frames": frames, "size": "176x144"}, config="demo", overrides=CHEAP)
    dataset = built(tmp_path, man, recipe, TARGETS[trainer].fps, frames)
    (row,), _ = export(dataset, tmp_path / "export", trainer, frames)
    assert numbers_in(tmp_path / "export" / TARGETS[trainer].file("video", row["clip_id"])) == list(range(frames))


def test_each_clip_has_the_longest_length_that_fits_and_the_export_remembers_them(man, numbers_in, tmp_path):
    recipe = BuildRecipe("musubi", {"frames": "45,53,81", "size": "176x144"}, config="demo", overrides=CHEAP)
    dataset, out = built(tmp_path, man, recipe, 16, 50, 53), tmp_path / "export"
    rows, told = export(dataset, out, "musubi")
    assert [numbers_in(out / f"videos/{row['clip_id']}.mp4") for row in rows] == [list(range(45)), list(range(53))]
    assert "2 clips of 45 or 53 frames" in told
    assert "frames: 1 of 53, 1 of 45" in told
    frames, _ = exported_frames(out, "musubi")
    assert [row.faults for row in check(out, TARGETS["musubi"], frames)] == [(), ()]
    assert "--frames 45,53,81" in format_rebuild_command(
        "footage", tmp_path, recover_recipe(dataset, recipe.make_config())
    )
    with pytest.raises(UserError, match="contains a different export: 45, 53 or 81 frames"):
        prepare(dataset, out, "musubi", ExportOptions(81))
    # Together they last 6.125 s. As clips of 81 frames, only one would fit.
    assert (
        prepare(dataset, tmp_path / "some", "musubi", ExportOptions(selection=parse_sample_quota(take="7s"))).samples
        == 2
    )


def listed(out, trainer, lengths, sizes):
    """Writes the lists of an export with a clip of each size in each length, and returns both by its id."""
    clips = {f"c{number}": bucket for number, bucket in enumerate(product(sizes, lengths))}
    sizes, frames = ({name: bucket[at] for name, bucket in clips.items()} for at in (0, 1))
    write_lists(out, TARGETS[trainer], lengths, [(name, "a man") for name in clips], sizes, frames)
    return clips


@pytest.mark.parametrize("trainer", [*FLAT, "musubi"])
def test_an_export_of_several_lengths_passes_the_check(tmp_path, trainer):
    target = TARGETS[trainer]
    lengths = resolve_lengths(target, "auto")[:2]
    (tmp_path / "videos").mkdir()
    for name, (size, frames) in listed(tmp_path, trainer, lengths, SIZES.values()).items():
        video(tmp_path / f"videos/{name}.mp4", frames, target.fps, size, heard=bool(target.track))
        (tmp_path / f"videos/{name}.txt").write_text("a man")
    assert [row.faults for row in check(tmp_path, target, lengths)] == [()] * 4
    if target.track:  # the audio must last as long as the video's own length, not as the shortest
        video(tmp_path / "videos/c1.mp4", lengths[1], target.fps, heard=lengths[0] / lengths[1])
    else:
        video(tmp_path / "videos/c1.mp4", 4, target.fps, heard=False)
    assert ["c1.mp4" in row.name for row in check(tmp_path, target, lengths) if row.faults] == [True]


def test_a_configuration_that_has_only_the_longest_length_fails_the_check(tmp_path):
    (tmp_path / "videos").mkdir()
    video(tmp_path / "videos/a.mp4", 9, 16, heard=False).with_suffix(".txt").write_text("a man")
    write_lists(tmp_path, TARGETS["ai-toolkit"], 13, [("a", "a man")], SIZES)
    (row,) = check(tmp_path, TARGETS["ai-toolkit"], "9,13")
    assert "stretches it" in str(*row.faults)


def test_musubi_trains_on_each_clip_once_and_whole(tmp_path):
    clips, trained = listed(tmp_path, "musubi", (49, 81), TARGETS["musubi"].sizes["480p"]), []
    for dataset in tomllib.loads((tmp_path / "dataset.toml").read_text())["datasets"]:
        for line in Path(dataset["video_jsonl_file"]).read_text().splitlines():
            name = Path(json.loads(line)["video_path"]).stem
            fitting = [each for each in dataset["target_frames"] if each <= clips[name][1]]
            trained += [(name, (tuple(dataset["resolution"]), each)) for each in fitting]
    assert sorted(trained) == sorted(clips.items())


def test_ltx2_has_a_bucket_for_each_size_in_each_length():
    words = shlex.split(TARGETS["ltx2"].format_printed_arguments(Path("/clips"), (49, 121), [(480, 832), (832, 480)]))
    assert words[-1] == "832x480x49;832x480x121;480x832x49;480x832x121"


def test_ai_toolkit_counts_the_frames_of_each_video(tmp_path):
    listed(tmp_path, "ai-toolkit", (49, 81), SIZES.values())
    (dataset,) = yaml.safe_load((tmp_path / "train.yaml").read_text())["config"]["process"][0]["datasets"]
    assert (dataset["auto_frame_count"], dataset["fps"]) == (True, 16)


@pytest.mark.parametrize("trainer", ["diffusion-pipe", "diffusion-pipe:h3"])
@pytest.mark.parametrize("size", ["480p", "720p", "960x544"])
def test_diffusion_pipe_computes_the_sizes_of_the_clips_from_its_configuration(tmp_path, trainer, size):
    sizes, lengths = TARGETS[trainer].sizes_of(size), resolve_lengths(TARGETS[trainer], "auto")
    listed(tmp_path, trainer, lengths, sizes)
    dataset = tomllib.loads((tmp_path / "dataset.toml").read_text())
    assert ("size_buckets" in dataset, dataset["enable_ar_bucket"]) == (False, True)
    assert dataset["frame_buckets"] == list(lengths)
    (side,) = dataset["resolutions"]
    widths = [math.sqrt(side**2 * round(width / height, 3)) for width, height in dataset["ar_buckets"]]
    assert {(16 * round(width / 16), 16 * round(side**2 / width / 16)) for width in widths} == set(sizes)


def test_diffsynth_takes_several_lengths_and_its_export_of_one_goes_on(man, tmp_path):
    dataset = built(
        tmp_path,
        man,
        BuildRecipe("diffsynth", {"frames": "45,53", "size": "176x144"}, config="demo", overrides=CHEAP),
        16,
        50,
        53,
    )
    rows, told = export(dataset, tmp_path / "export", "diffsynth")
    assert ([row["frames"] for row in rows], "--num_frames 53" in told) == ([45, 53], True)
    assert [row.faults for row in check(tmp_path / "export", TARGETS["diffsynth"], (45, 53))] == [(), ()]
    prepare(dataset, tmp_path / "released", "diffsynth", ExportOptions(53))
    assert prepare(dataset, tmp_path / "released", "diffsynth", ExportOptions()).record.lengths == (53,)
