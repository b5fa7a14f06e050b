"""Whole takes (``--frames take``), the targets that get them by default, and the sync of their audio."""

import json
import tracemalloc
import wave
from fractions import Fraction

import av
import numpy as np
import pytest

from faceloom.builder.changes import override_recipe, recover_recipe, resolve_recipe_config
from faceloom.builder.recipe import BuildRecipe
from faceloom.builder.request import BuildRequest
from faceloom.config import values
from faceloom.curation.execution.workers import FaceWork
from faceloom.curation.manifest.clips import Clip
from faceloom.curation.stored_settings import store_config
from faceloom.errors import UserError
from faceloom.exports.building.export import BuildExport
from faceloom.exports.checks.folder_check import check
from faceloom.exports.checks.folders import exported_frames
from faceloom.exports.options import ExportOptions
from faceloom.exports.plan import prepare
from faceloom.exports.record import read_record
from faceloom.exports.registry import TARGETS
from faceloom.shards.dataset import DatasetRecord
from faceloom.shards.query.selection import parse_sample_quota
from faceloom.shards.schema import get_audio_start_s
from faceloom.shards.side_tables.receipts import Receipt, key_of, write_receipt
from tests import videos
from tests.e2e.command import SMALL_FACES
from tests.e2e.speaking_man import film, speech
from tests.exports import export_updates
from tests.exports.coded_footage import InProcess
from tests.exports.numbered_footage import HEIGHT, WIDTH, dataset_of, export
from tests.exports.requested_clips import request_clips
from tests.exports.take_datasets import FLASHHEAD, INFINITETALK, S2V, built_for_takes
from tests.exports.writing import follow_takedowns


def read_brightness(path):
    with av.open(str(path)) as container:
        stream = container.streams.video[0]
        return stream.average_rate, np.array([frame.to_ndarray().mean() for frame in container.decode(stream)])


def read_rows(out):
    return json.loads((out / "metadata.json").read_text())


@pytest.mark.parametrize("trainer", [INFINITETALK, FLASHHEAD])
@pytest.mark.parametrize(("rate", "late_s"), [(24, 0.0), (Fraction(30000, 1001), 0.2), (60, -0.2)])
def test_a_flash_and_a_click_land_on_the_same_frame_at_the_end_of_a_long_take(tmp_path, trainer, rate, late_s):
    dataset, flash_s = built_for_takes(tmp_path, trainer, 12, rate, flash_s=11, late_s=late_s)
    export(dataset, out := tmp_path / "out", trainer)
    (row,) = read_rows(out)
    assert row.keys() == {"file_path", "audio_path", "text", "type", "width", "height"}
    fps, brightness = read_brightness(out / row["file_path"])
    with wave.open(str(out / row["audio_path"])) as sound:
        assert (fps, sound.getframerate(), sound.getnchannels()) == (25, 16000, 1)
        samples = np.frombuffer(sound.readframes(sound.getnframes()), "<i2").astype(float)
    assert len(brightness) in (300, 301)
    assert len(samples) == 640 * len(brightness)
    click_s = videos.first_click_s(samples[None], 16000)
    assert click_s == pytest.approx(flash_s, abs=0.002)
    assert np.argmax(brightness > brightness.min() + 50) == round(25 * click_s)


def correct_speech(folder, trainer, late_s):
    """By how many seconds a build advances the audio of a real speech that was delayed by ``late_s``."""
    film(path := folder / f"{late_s}.mp4", *speech(late_s))
    size, limits = (None, ["crop.max_upscale=8"]) if TARGETS[trainer].face_crop else ("128x128", [])
    config = BuildRecipe(trainer, {"frames": "take", "size": size}, overrides=[*SMALL_FACES, *limits]).make_config()
    ((decision, draft),) = FaceWork(config).decide(Clip("set", "talk", str(path)))
    assert draft is not None, decision.outcome
    return get_audio_start_s(draft.meta) - draft.meta["pts_s"][0]


def test_real_speech_that_is_out_of_sync_ends_within_one_frame(tmp_path):
    # The recording has an offset of its own, which is too small for viewers to notice, but more than half a frame.
    own_s = correct_speech(tmp_path, INFINITETALK, 0.0)
    assert 0.5 / 25 < own_s < 0.08
    assert correct_speech(tmp_path, "folder", 0.0) == 0
    # The delay of 0.1 s ends just beyond the range of offsets that the estimate prefers.
    cases = (INFINITETALK, 0.2), (FLASHHEAD, -0.2), (FLASHHEAD, 0.1), ("folder", 0.2), ("latentsync", 0.2)
    for trainer, late_s in cases:
        assert correct_speech(tmp_path, trainer, late_s) == pytest.approx(own_s + late_s, abs=0.5 / 25)


@pytest.mark.parametrize(
    ("trainer", "trained", "written"), [(S2V, 80, 161), (INFINITETALK, 81, 251), (FLASHHEAD, 33, 251)]
)
def test_the_trainer_is_told_to_draw_its_usual_window_from_a_take(tmp_path, trainer, trained, written):
    dataset, _ = built_for_takes(tmp_path, trainer, 10)
    (outcome,), told = export(dataset, out := tmp_path / "out", trainer)
    assert outcome["frames"] == written == len(read_brightness(out / read_rows(out)[0]["file_path"])[1])
    assert f"--video_sample_n_frames={trained} " in told
    assert f"--video_sample_n_frames={trained} " in (out / "README.md").read_text()
    assert "how a video continues" not in told
    for frames in ("take", exported_frames(out, trainer)[0], None):
        assert [row.faults for row in check(out, TARGETS[trainer], frames)] == [()]


def test_takes_follow_a_review_and_a_takedown(tmp_path):
    dataset, _ = built_for_takes(tmp_path, INFINITETALK, 5)
    out = tmp_path / "export"

    def update():
        InProcess(prepare(dataset, out, INFINITETALK, ExportOptions()), lambda _: None).run({})
        return read_rows(out)

    (row,) = update()
    (clip,) = [path.stem for path in (out / "sound").iterdir()]
    drop = export_updates.decide(dataset, "drop", clip)
    assert update() == []
    export_updates.undo(dataset, drop)
    assert update() == [row]
    assert len(read_brightness(out / row["file_path"])[1]) == 126
    removed = {"clips": 1, "samples": 1, "files": (), "keys": (key_of("source", "set/talk"),)}
    write_receipt(dataset, Receipt(when="2026-01-02T03:04:05Z", reason="", request="0" * 64, **removed))
    assert follow_takedowns(dataset, out) == 1
    assert read_rows(out) == [*out.rglob("*.mp4"), *out.rglob("*.wav")] == []


def test_the_memory_for_cutting_a_take_is_not_that_of_its_frames(tmp_path):
    peaks = []
    for seconds in (4, 4, 29):  # The first export fills the caches of imports.
        dataset, _ = built_for_takes(folder := tmp_path / str(len(peaks)), INFINITETALK, seconds, size="480x320")
        tracemalloc.start()
        (outcome,), _ = export(dataset, folder / "out", INFINITETALK)
        peaks.append(tracemalloc.get_traced_memory()[1])
        tracemalloc.stop()
        assert outcome["frames"] > 25 * seconds
    assert peaks[2] - peaks[1] < 0.1 * (25 * 25) * (480 * 320 * 1.5)


def test_a_take_is_not_held_in_memory_during_curation(tmp_path):
    def early_extractor(frames):
        request = BuildRequest(tmp_path, tmp_path / "out", "videox-fun", {"frames": frames})
        config = request.recipe.make_config()
        return BuildExport(request, config).make_early_extractor(config)

    assert early_extractor(None) is not None
    assert early_extractor("take") is None


def test_a_dataset_of_takes_gives_other_trainers_their_usual_length_and_generic_targets_takes(tmp_path):
    dataset, _ = built_for_takes(tmp_path, INFINITETALK, 5)
    lengths = {
        trainer: prepare(dataset, tmp_path / trainer, trainer, ExportOptions(size="96x64")).record.lengths
        for trainer in ("ltx2", "folder", "webdataset")
    }
    assert lengths == {"ltx2": (121,), "folder": tuple(range(63, 721)), "webdataset": tuple(range(65, 721, 8))}


def test_takes_are_refused_where_they_cannot_be_made_or_used(tmp_path):
    with pytest.raises(UserError, match="pass a number, such as 81, or use one of videox-fun, videox-fun:s2v"):
        BuildRecipe("musubi", {"frames": "take"}).make_config()
    with pytest.raises(UserError, match="--frames take gives clips"):
        BuildRecipe(S2V, {"frames": 152}).make_config()
    for trainer in (S2V, "folder"):
        with pytest.raises(UserError, match=f"clips of 4 s.*--for {trainer} --frames take"):
            prepare(dataset_of(tmp_path), tmp_path / "out", trainer, ExportOptions("take"))


def test_a_plain_dataset_gives_whole_samples_and_s2v_gets_them_only_on_request(tmp_path):
    still = np.full((HEIGHT, WIDTH, 3), 30, np.uint8)
    videos.write(tmp_path / "source.mp4", [still] * 125, sound=videos.clicks(5, [0.6]))
    dataset = dataset_of(tmp_path, more={"audio": "kept"})
    (outcome,), told = export(dataset, tmp_path / "a", INFINITETALK)
    assert outcome["frames"] == 101, told
    assert "--video_sample_n_frames=81 " in told
    with pytest.raises(UserError, match=r"needs clips of 153 frames.*--frames 64"):
        prepare(dataset, tmp_path / "b", S2V, ExportOptions())
    with pytest.raises(UserError, match="needs clips of 153 frames"):
        request_clips(BuildRequest(tmp_path, tmp_path / "plain", S2V), BuildRecipe().make_config())
    assert not (tmp_path / "b").exists()
    assert "needs 153 frames" in export(dataset, tmp_path / "b", S2V, 8)[1]

    # This is the export that released versions made by default. It resumes.
    prepare(dataset, tmp_path / "c", S2V, ExportOptions(64))
    assert prepare(dataset, tmp_path / "c", S2V, ExportOptions()).record.lengths == (64,)


def test_a_time_limit_counts_a_take_as_no_longer_than_the_dataset_allows(tmp_path):
    source = str(tmp_path / "source.mp4")
    dataset = dataset_of(tmp_path, clips=[Clip("set", "talk", source, t0_s=index / 10) for index in range(3)])
    config = BuildRecipe(overrides=["window.longer_s=5"]).make_config()
    DatasetRecord.load(dataset).model_copy(update={"config": store_config(config)}).save(dataset)
    plan = prepare(dataset, tmp_path / "out", INFINITETALK, ExportOptions(selection=parse_sample_quota(take="11s")))
    assert plan.samples == 2


def test_s2v_gets_room_for_all_motion_frames_and_an_earlier_build_keeps_its_length(tmp_path):
    assert BuildRecipe(S2V).make_config().export.lengths == range(80 + 73, 30 * 16 + 1)
    earlier = BuildRecipe(
        S2V, {"frames": 80}, overrides=["sound.max_unfixed_ms=120", "sound.refine_offset=false"]
    ).make_config()
    request = BuildRequest(tmp_path, tmp_path / "out", S2V)
    resumed = request.recipe.make_config(stored_settings=values(earlier))
    assert store_config(resumed) == store_config(earlier)
    assert request_clips(request, resumed).lengths == (80,)


@pytest.mark.parametrize(("trainer", "frames"), [(S2V, None), (S2V, 80), ("folder", "take"), ("webdataset", "take")])
def test_the_recipe_of_a_build_is_recovered(tmp_path, trainer, frames):
    recipe = BuildRecipe(trainer, {"frames": frames})
    dataset = dataset_of(tmp_path)
    DatasetRecord.load(dataset).model_copy(update={"config": store_config(config := recipe.make_config())}).save(
        dataset
    )
    prepare(dataset, tmp_path / "export", trainer, ExportOptions(frames))
    recovered = recover_recipe(dataset, config)
    assert (recovered.export_arguments.get("frames"), recovered.overrides) == (frames, [])
    assert read_record(tmp_path / "export").target.are_takes(read_record(tmp_path / "export").lengths) == (frames != 80)


@pytest.mark.parametrize("trainer", TARGETS)
def test_every_build_for_a_trainer_corrects_the_sync_but_only_a_model_with_audio_filters_on_it(trainer):
    sound = BuildRecipe(trainer).make_config().sound
    assert sound.measure
    assert sound.fix_sync
    assert (sound.min_sync_gain is not None) == sound.required == TARGETS[trainer].uses_audio


def test_an_earlier_build_without_sync_resumes_as_it_was_and_its_rebuild_has_sync(tmp_path):
    earlier = BuildRecipe("webdataset", overrides=["sound.measure=false"]).make_config()
    assert store_config(BuildRecipe("webdataset").make_config(stored_settings=values(earlier))) == store_config(earlier)
    dataset = dataset_of(tmp_path)
    DatasetRecord.load(dataset).model_copy(update={"config": store_config(earlier)}).save(dataset)
    prepare(dataset, tmp_path / "export", "webdataset", ExportOptions(97))
    with pytest.raises(UserError, match=r"without measuring lip sync.*--reuse"):
        prepare(dataset, tmp_path / "speech", "ltx2", ExportOptions())
    recipe = recover_recipe(dataset, earlier)
    for rebuild in (recipe, override_recipe(recipe, "ltx2")):
        assert resolve_recipe_config(rebuild, earlier).sound.fix_sync
