"""The targets whose clips follow the face: LatentSync and MuseTalk."""

import json
import shutil
import subprocess
import sys
import tracemalloc
import wave
from dataclasses import replace
from fractions import Fraction
from functools import cache
from pathlib import Path

import av
import cv2
import numpy as np
import pytest
import yaml

from faceloom.builder.changes import override_recipe, recover_recipe
from faceloom.builder.recipe import BuildRecipe
from faceloom.config import values
from faceloom.curation.crop.surroundings import ASIDE, Surroundings
from faceloom.curation.rules.table import first_failure
from faceloom.curation.selection.crop_size import frame_subject
from faceloom.curation.stored_settings import store_config
from faceloom.errors import UserError
from faceloom.exports.checks.folder_check import check
from faceloom.exports.clip_files import list_possible_files
from faceloom.exports.clips.stabiliser import LandmarkSteadier
from faceloom.exports.options import ExportOptions
from faceloom.exports.outcomes import store_record
from faceloom.exports.plan import prepare
from faceloom.exports.record import read_record
from faceloom.exports.registry import TARGETS
from faceloom.exports.relocate_script import sign
from faceloom.exports.targets.contents import TrainerListEntry
from faceloom.exports.targets.lists import write_all_lists
from faceloom.landmarks.landmarker import Box, Landmarker, landmarker_file
from faceloom.landmarks.record import quantise
from faceloom.landmarks.topology import UPPER_FACE
from faceloom.shards.dataset import DatasetRecord
from faceloom.shards.reading.decord_reader import import_decord
from faceloom.shards.side_tables.receipts import Receipt, key_of, write_receipt
from tests import fetched, videos
from tests.exports import export_updates
from tests.exports.coded_footage import InProcess
from tests.exports.numbered_footage import dataset_of, export, sampled
from tests.exports.writing import follow_takedowns, write_lists

LATENTSYNC, MUSETALK = BOTH = ["latentsync", "musetalk"]
SIDES = {LATENTSYNC: 256, MUSETALK: 384}
SOURCE_SIZE = 352, 288


@cache
def load_portrait():
    """A frame of a real face, and its landmarks in px."""
    image = cv2.resize(fetched.frames("demo/carphone_pristine.mp4")[0], SOURCE_SIZE, interpolation=cv2.INTER_CUBIC)
    (face,) = Landmarker(landmarker_file("a test")).faces(image, (0, 0, *SOURCE_SIZE))
    return image, face.points[:, :2] * SOURCE_SIZE


def sway(time_s):
    """The matrix by which the portrait has moved, turned and grown at a time."""
    matrix = cv2.getRotationMatrix2D((176, 144), 8 * np.sin(2 * time_s), 1 + 0.1 * np.sin(1.3 * time_s))
    matrix[:, 2] += 25 * np.sin(3 * time_s), 12 * np.sin(2.3 * time_s)
    return matrix


def film_take(folder, trainer, seconds, rate=25, *, flash_s=1.0, late_s=0.0):
    """A dataset with one take of a swaying portrait, and the time within the take at which the image brightens.

    The click comes ``late_s`` after that, and curation has measured it.
    """
    folder.mkdir(exist_ok=True)
    image, points = load_portrait()
    times = np.arange(round((seconds + 1) * rate)) / float(rate)
    first, last, flash = (np.abs(times - time).argmin() for time in (0.5, 0.5 + seconds, 0.5 + flash_s))
    images = image * np.float32(0.7), image * np.float32(0.7) + 60
    frames = [
        cv2.warpAffine(images[int(index >= flash)].astype(np.uint8), sway(time), SOURCE_SIZE)
        for index, time in enumerate(times)
    ]
    click = videos.clicks(seconds + 1, [times[flash] + late_s])
    videos.write(folder / "source.mp4", frames, rate=rate, sound=click, options={"preset": "ultrafast"})

    landmarks = np.zeros((49, 478, 3), np.float32)
    landmarks[..., :2] = [cv2.transform(points[None], sway(time))[0] / SOURCE_SIZE for time in sampled(times, 0.5)]
    framed = {"crop_xywh": [32, 0, 288, 288], "size": [SIDES[trainer]] * 2}
    meta = {"audio": "kept", "audio_moved_ms": round(-1000 * late_s), "framed": framed, "source_wh": SOURCE_SIZE}
    meta["longer"] = {"pts_s": [times[first], times[last]], "framed": framed}
    dataset = dataset_of(folder, times * 1000, more=meta, start=0.5, arrays={"landmarks.u16.npy": quantise(landmarks)})
    config = BuildRecipe(trainer).make_config()
    DatasetRecord.load(dataset).model_copy(update={"config": store_config(config)}).save(dataset)
    return dataset, times[flash] - times[first]


def read_grey(path):
    with av.open(str(path)) as container:
        assert container.streams.video[0].average_rate == 25
        return np.array(videos.to_arrays(container.decode(video=0), "gray"), np.float32)


def update(dataset, out, trainer):
    InProcess(prepare(dataset, out, trainer, ExportOptions()), lambda _: None).run({})
    return (out / "train.txt").read_text().splitlines()


def list_faults(given, trainer, **options):
    return " | ".join(str(fault) for row in check(given, TARGETS[trainer], None, **options) for fault in row.faults)


@pytest.fixture(scope="module")
def exports(tmp_path_factory):
    """An export of 6.6 s for each trainer, with its dataset. Tests that change them take a copy."""
    folders = {trainer: tmp_path_factory.mktemp(trainer) for trainer in BOTH}
    for trainer, folder in folders.items():
        dataset, _ = film_take(folder, trainer, 6.6, Fraction(30000, 1001), flash_s=0)
        update(dataset, folder / "export", trainer)
    return folders


@pytest.mark.parametrize("trainer", BOTH)
@pytest.mark.parametrize(("rate", "late_s"), [(24, 0.0), (Fraction(30000, 1001), 0.2), (60, -0.2)])
def test_a_flash_and_a_click_land_on_the_same_frame_as_the_trainers_read_them(tmp_path, trainer, rate, late_s):
    dataset, flash_s = film_take(tmp_path, trainer, 6.6, rate, flash_s=6, late_s=late_s)
    (outcome,), told = export(dataset, out := tmp_path / "out", trainer)
    assert "how a video continues" not in told
    video = out / f"clips/{outcome['clip_id']}.mp4"
    tracks = [import_decord().AudioReader(str(video), sample_rate=16000)[:].asnumpy()]
    if trainer == MUSETALK:
        with wave.open(str(out / f"sound/{video.stem}.wav")) as sound:
            tracks.append(np.frombuffer(sound.readframes(sound.getnframes()), "<i2")[None] / 32768)
    flash_frame = np.diff(read_grey(video).mean(axis=(1, 2))).argmax() + 1
    for track in tracks:
        assert videos.first_click_s(track, 16000) == pytest.approx(flash_s, abs=0.002)
    assert flash_frame == round(25 * flash_s)


def test_a_swaying_face_stands_still_at_latentsyncs_anchors(exports):
    (video,) = (exports[LATENTSYNC] / "export/clips").iterdir()
    frames = read_grey(video)
    assert frames.shape[1:] == (256, 256)

    # The source moves by up to 6 px of the clip from one frame to the next, and by 110 px in all.
    window = cv2.createHanningWindow((256, 256), cv2.CV_32F)
    shifts = np.array([cv2.phaseCorrelate(frames[0].copy(), frame.copy(), window)[0] for frame in frames])
    assert np.abs(shifts).max() < 4
    assert np.abs(np.diff(shifts, axis=0)).mean() < 0.4

    # OpenCV's own fit of the eyebrows and the nose gives nearly the same image.
    image, points = load_portrait()
    marks = np.float32([points[[70, 63, 105, 66, 107]].mean(0), points[[336, 296, 334, 293, 300]].mean(0), points[4]])
    expected = np.float32([[17, 20], [58, 20], [37.5, 40]]) * 256 / (75, 100)
    matrix = cv2.estimateAffinePartial2D(marks, np.float32(expected * (0.75, 1)), ransacReprojThreshold=99)[0]
    guess = cv2.warpAffine(cv2.cvtColor(image, cv2.COLOR_RGB2GRAY), matrix / [[0.75], [1]], (256, 256))
    assert np.abs(cv2.phaseCorrelate(np.float32(guess), frames[0].copy(), window)[0]).max() < 4


def test_musetalks_boxes_and_landmarks_are_on_the_face_and_large_enough(exports):
    out = exports[MUSETALK] / "export"
    _, name = (out / "train.txt").read_text().splitlines()
    meta = json.loads((out / "meta" / name).read_text())
    paths = [out / Path(meta[key]).relative_to("dataset/HDTF") for key in ("mp4_path", "wav_path")]
    assert [path.is_file() for path in paths] == [True, True]
    boxes, landmarks = np.array(meta["face_list"]), np.array(meta["landmark_list"])
    with av.open(str(paths[0])) as container:
        frames = videos.to_arrays(container.decode(video=0))
    assert (meta["frames"], landmarks.shape) == (len(frames), (len(boxes), 68, 2))
    assert len(boxes) == len(frames) >= 160
    assert (boxes[:, 2] - boxes[:, 0]).min() >= 200
    assert 0 <= boxes.min() < boxes.max() <= 384 - 20
    for index in (0, 80, -1):
        (face,) = Landmarker(landmarker_file("a test")).faces(frames[index], (0, 0, 384, 384))
        # These are the chin, the tip of the nose, and the outer corners of the eyes and of the mouth.
        found = face.points[[152, 4, 33, 263, 61, 291], :2] * 384
        assert np.abs(landmarks[index, [8, 30, 36, 45, 48, 54]] - found).max() < 10


def test_steadying_removes_the_landmarks_noise_and_follows_a_shaking_camera():
    image, points = load_portrait()
    random = np.random.default_rng(0)
    shakes = random.uniform(-6, 6, (40, 1, 2))
    measured = points + shakes + random.normal(0, 1, shakes.shape)
    steadier = LandmarkSteadier()
    for index, shake in enumerate(shakes):
        frame = cv2.warpAffine(image, np.hstack([np.eye(2), shake.T]), SOURCE_SIZE, flags=cv2.INTER_CUBIC)
        steadier.add(index, frame, None if index == 20 else measured[index])
    errors = steadier.steady(measured) - points - shakes
    assert np.abs(errors).max() < 2.5
    assert np.median(np.abs(np.diff(errors, axis=0))) < 0.2 * np.median(np.abs(np.diff(measured - shakes, axis=0)))


@pytest.mark.parametrize("is_slip", [True, False])
def test_steadying_ignores_landmarks_that_slip_for_one_frame_and_a_flow_that_they_never_confirm(is_slip):
    image, points = load_portrait()
    shifts = np.zeros((20, 1, 2))
    shifts[slice(10, 11) if is_slip else slice(10, None)] = 0.15 * (points[list(UPPER_FACE)] @ (1, 1j)).std()

    # Either the landmarks move and the image stands still, or the other way round.
    measured = points + shifts * is_slip
    steadier = LandmarkSteadier()
    for index, shift in enumerate(shifts * (not is_slip)):
        steadier.add(index, cv2.warpAffine(image, np.hstack([np.eye(2), shift.T]), SOURCE_SIZE), measured[index])
    assert np.abs(steadier.steady(measured) - points).max() < 0.25 * shifts.max()


def frame_face(trainer, face_px, size=None, **around):
    """The size of the clip of a face in the middle of an HD frame, and the rule that it fails."""
    config = BuildRecipe(trainer, {"size": size}).make_config()
    surroundings = Surroundings(dict.fromkeys(ASIDE, ()), **around)
    box = np.array([[960, 500] * 2]) + np.array([-0.4, -0.5, 0.4, 0.5]) * face_px
    subject = surroundings.make_subject(box, face_px, (0, 0, 1920, 1080))
    framed = frame_subject("", subject, surroundings, config.export, config)
    failure = first_failure(framed.statistics, config)
    return framed.crop.size[0], failure and failure.rule


def test_the_size_and_the_limit_on_upscaling_follow_the_face():
    assert [frame_face(LATENTSYNC, px) for px in (400, 250, 130)] == [(512, None), (256, None), (256, "upscale")]
    assert frame_face(LATENTSYNC, 250, "512x512") == (512, "upscale")
    assert [frame_face(MUSETALK, px) for px in (250, 130)] == [(384, None), (384, "upscale")]


@pytest.mark.parametrize("trainer", BOTH)
@pytest.mark.parametrize(("kind", "rule"), [("overlays", "overlay"), ("large", "other_face")])
def test_only_what_reaches_the_face_region_rejects_it(trainer, kind, rule):
    # The face spans x from 800 to 1120, and y from 300 to 700. No crop of the head can avoid these boxes.
    beside = [Box(400, 150, 735, 900), Box(1185, 150, 1500, 900)]
    assert frame_face(trainer, 400, **{kind: beside})[1] is None
    assert frame_face("videox-fun:flashhead", 400, **{kind: beside})[1] is not None
    assert frame_face(trainer, 400, **{kind: [Box(700, 660, 1200, 760)]})[1] == rule


def test_options_that_the_models_cannot_use_are_refused():
    for options, words in (
        ({"size": "480p"}, "only 512x512 or 256x256"),
        ({"size": "640x640"}, "only 512x512 or 256x256"),
        ({"framing": "wide"}, "always follow the face"),
        ({"frames": 40}, "at least 50"),
    ):
        with pytest.raises(UserError, match=words):
            BuildRecipe(LATENTSYNC, options).make_config()
    assert BuildRecipe(MUSETALK).make_config().export.lengths == range(160, 701)


def test_face_crops_and_ordinary_crops_are_never_mistaken_for_each_other(exports, tmp_path):
    dataset = shutil.copytree(exports[LATENTSYNC] / "dataset", tmp_path / "dataset")
    other = prepare(dataset, tmp_path / "a", "folder", ExportOptions(size="512x512", framing="close")).shapes
    assert (other.export_config.face_share, other.matches_main_sizes) == (None, False)
    crops = prepare(dataset, tmp_path / "b", "videox-fun:infinitetalk", ExportOptions()).record.crops
    assert (crops.sizes[0], crops.framing) == ((832, 480), "auto")


def test_a_dataset_for_another_trainer_is_judged_again_on_its_faces(tmp_path):
    dataset, _ = film_take(tmp_path, LATENTSYNC, 3)
    config = BuildRecipe("videox-fun:flashhead", overrides=["crop.max_upscale=3"]).make_config()
    DatasetRecord.load(dataset).model_copy(update={"config": store_config(config)}).save(dataset)
    (outcome,), _ = export(dataset, tmp_path / "a", LATENTSYNC)
    assert (outcome["outcome"], outcome["width"]) == ("exported", 256)
    assert list_faults(tmp_path / "a", LATENTSYNC, repeats=True) == ""
    (outcome,), _ = export(dataset, tmp_path / "b", LATENTSYNC, size="512x512")
    assert outcome["message"].startswith("upscale")


@pytest.mark.parametrize("trainer", BOTH)
def test_a_build_resumes_and_its_recipe_is_recovered(exports, trainer):
    config = BuildRecipe(trainer).make_config()
    assert store_config(BuildRecipe(trainer).make_config(stored_settings=values(config))) == store_config(config)
    recipe = recover_recipe(exports[trainer] / "dataset", config)
    assert (recipe.export_arguments, recipe.overrides) == ({}, [])
    assert override_recipe(recipe, "musubi").make_config().export == BuildRecipe("musubi").make_config().export


@pytest.mark.parametrize(
    ("sides", "resolution", "weights"), [((512, 512), 512, "1.6"), ((512, 256), 256, "1.5"), ((256, 256), 256, "1.5")]
)
def test_latentsync_is_configured_so_that_it_upscales_no_clip(tmp_path, sides, resolution, weights):
    sizes = {name: (side, side) for name, side in zip("ab", sides, strict=True)}
    write_lists(tmp_path, TARGETS[LATENTSYNC], 100, [("a", ""), ("b", "")], sizes)
    assert yaml.safe_load((tmp_path / "train.yaml").read_text())["data"]["resolution"] == resolution
    assert f"LatentSync-{weights} " in (tmp_path / "README.md").read_text()
    assert f"at {resolution} px" in TARGETS[LATENTSYNC].notes(tmp_path, sizes.values())[0]


def test_a_takedown_looks_for_musetalks_resampled_audio_in_a_remote_export(tmp_path):
    assert ("abc", "sound/abc_16k.wav") in list_possible_files(tmp_path, TARGETS[MUSETALK], ["abc"])


@pytest.mark.parametrize(
    ("trainer", "cached"),
    [(LATENTSYNC, ["cache/mel/{}_mel.pt", "cache/embeds/{}_embeds.pt"]), (MUSETALK, ["sound/{}_16k.wav"])],
)
def test_a_review_and_a_takedown_reach_the_list_and_the_trainers_own_files(exports, tmp_path, trainer, cached):
    folder = shutil.copytree(exports[trainer], tmp_path / "copy")
    dataset, out = folder / "dataset", folder / "export"
    (clip,) = [path.stem for path in (out / "clips").iterdir()]
    for name in cached:
        (path := out / name.format(clip)).parent.mkdir(parents=True, exist_ok=True)
        path.touch()

    drop = export_updates.decide(dataset, "drop", clip)
    header = update(dataset, out, trainer)
    assert len(header) == (trainer == MUSETALK)
    assert clip not in export_updates.for_trainer(out)
    export_updates.undo(dataset, drop)
    assert [Path(line).stem for line in update(dataset, out, trainer)[len(header) :]] == [clip]
    assert list_faults(out, trainer) == ""
    assert not list(out.glob("*.edited-*"))

    # A list that the user has edited is backed up, until a takedown.
    with (out / "train.txt").open("a") as file:
        file.write("mine.mp4\n")
    drop = export_updates.decide(dataset, "drop", clip)
    update(dataset, out, trainer)
    assert "mine.mp4" in (out / "train.txt.edited-1").read_text()
    export_updates.undo(dataset, drop)
    update(dataset, out, trainer)

    removed = {"clips": 1, "samples": 1, "files": (), "keys": (key_of("source", "set/talk"),)}
    write_receipt(dataset, Receipt(when="2026-01-02T03:04:05Z", reason="", request="0" * 64, **removed))
    assert follow_takedowns(dataset, out) == 1
    assert clip not in export_updates.for_trainer(out)
    assert not list(out.rglob(f"{clip}*"))


def test_a_moved_export_for_latentsync_is_found_and_relocated(exports, tmp_path):
    out = shutil.copytree(exports[LATENTSYNC] / "export", tmp_path / "my éxport")
    assert "relocate.py" in list_faults(out, LATENTSYNC)
    subprocess.run([sys.executable, out / "relocate.py"], check=True, capture_output=True)
    assert (out / "train.txt").read_text().splitlines() == [str(path) for path in (out / "clips").iterdir()]
    assert yaml.safe_load((out / "train.yaml").read_text())["data"]["train_fileslist"] == str(out / "train.txt")
    assert list_faults(out, LATENTSYNC, repeats=True, decord=True) == ""


def test_the_check_finds_what_latentsync_accepts_in_silence(exports, tmp_path):
    (aligned,) = (exports[LATENTSYNC] / "export/clips").iterdir()
    (centred,) = (exports[MUSETALK] / "export/clips").iterdir()
    short = videos.write(tmp_path / "short.mp4", [np.zeros((64, 64, 3), np.uint8)] * 40)
    for lines, words in (
        ([centred], ["is not aligned"]),
        ([aligned, shutil.copy(aligned, tmp_path)], ["has the same file name"]),
        ([short], ["has 40 frames, but needs 50", "has no audio", "is not aligned"]),
        (["", tmp_path / "gone.mp4"], ["is an empty line", "gone.mp4 does not exist"]),
    ):
        (tmp_path / "mine.txt").write_text("".join(f"{line}\n" for line in lines))
        told = list_faults(tmp_path, LATENTSYNC, repeats=True)
        assert [word for word in words if word not in told] == [], told


def test_the_check_finds_what_musetalk_skips(exports, tmp_path):
    out = shutil.copytree(exports[MUSETALK] / "export", tmp_path / "export")
    assert list_faults(out, MUSETALK, repeats=True, decord=True) == ""
    (path,) = (out / "meta").iterdir()
    meta = json.loads(path.read_text())
    halved = {key: (np.array(meta[key]) // 2).tolist() for key in ("face_list", "landmark_list")}
    for change, words in (
        (halved, "px wide, but needs 200"),
        ({"face_list": meta["face_list"][1:]}, "a box and 68 landmarks for each"),
        ({"landmark_list": None}, "a box and 68 landmarks for each"),
        ({"wav_path": "gone.wav"}, "gone.wav does not exist"),
    ):
        path.write_text(json.dumps(meta | change))
        assert words in list_faults(out, MUSETALK)
    assert "wrong audio" in str(next(TARGETS[MUSETALK].trainer.check_meta(path, 701)))
    path.write_text("{")
    assert "cannot be read" in list_faults(out, MUSETALK)
    (out / "train.txt").write_text(f"{path.name}\n")
    assert "skips it as a header" in list_faults(out, MUSETALK)


def test_held_out_people_reach_syncnets_validation_list(tmp_path):
    trained, held_out = (TrainerListEntry(name, "", (256, 256), 100, False) for name in "ab")
    write_all_lists(
        tmp_path, replace(TARGETS[LATENTSYNC], holds_out=True), (100,), [trained], held_out_clips=[held_out]
    )
    data = yaml.safe_load((tmp_path / "syncnet.yaml").read_text())["data"]
    listed = [Path(data[key]).read_text() for key in ("train_fileslist", "val_fileslist")]
    assert listed == [f"{tmp_path}/clips/{name}.mp4\n" for name in "ab"]
    assert '"$EXPORT/syncnet.yaml"' in (tmp_path / "README.md").read_text()


def test_the_memory_for_aligning_a_take_is_not_that_of_its_frames(exports, tmp_path):
    peaks = []
    for seconds in (4, 16):
        dataset, _ = film_take(folder := tmp_path / str(seconds), LATENTSYNC, seconds)
        tracemalloc.start()
        (outcome,), _ = export(dataset, folder / "out", LATENTSYNC)
        peaks.append(tracemalloc.get_traced_memory()[1])
        tracemalloc.stop()
        assert outcome["frames"] > 25 * seconds
    assert peaks[1] - peaks[0] < 0.1 * (12 * 25) * (512 * 512 * 1.5)


@pytest.mark.parametrize("edited_name", ["README.md", "syncnet.yaml"])
def test_an_export_of_revision_2_gets_the_corrected_commands_unless_they_are_edited(tmp_path, edited_name):
    dataset, _ = film_take(tmp_path, LATENTSYNC, 2.8)
    out = tmp_path / "out"
    update(dataset, out, LATENTSYNC)
    current = {name: (out / name).read_bytes() for name in ("README.md", "syncnet.yaml")}
    (out / "README.md").write_bytes(sign(b"outdated\n", "<!-- {} -->"))
    (out / "syncnet.yaml").write_bytes(sign(b"data: {}\n"))
    (out / edited_name).write_bytes(edited := (out / edited_name).read_bytes() + b"# mine\n")
    store_record(out, read_record(out).model_copy(update={"revision": 2}))

    assert prepare(dataset, out, LATENTSYNC, ExportOptions()).finished

    assert {name: (out / name).read_bytes() for name in current} == current | {edited_name: edited}
