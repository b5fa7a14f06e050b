"""The landmarks of exported clips, and their videos, on real footage."""

from dataclasses import replace
from types import SimpleNamespace
from unittest.mock import patch

import av
import numpy as np
import pyarrow as pa
import pytest

from bench.costs.control_points import compare
from faceloom.builder.recipe import BuildRecipe
from faceloom.curation.execution.workers import FaceWork, FlowWork
from faceloom.curation.manifest.clips import Clip
from faceloom.exports.clips.early_clip_placer import EarlyClipPlacer
from faceloom.exports.clips.early_extractor import EarlyExtractor
from faceloom.exports.clips.extractor import ClipExtractor
from faceloom.exports.clips.file_reuse import REUSABLE_FILES_SCHEMA
from faceloom.exports.clips.landmarks import MEASURED, ClipFaceTracker, write_landmark_file
from faceloom.exports.clips.videos import ClipVideoWriter
from faceloom.exports.options import ExportOptions
from faceloom.exports.plan import prepare
from faceloom.exports.reframing import ExportCrops
from faceloom.exports.registry import TARGETS
from faceloom.exports.timeline import UnfitError
from faceloom.landmarks.drawing import draw_clip
from faceloom.landmarks.face_reader import FaceReader
from faceloom.landmarks.landmarker import Landmarker
from faceloom.landmarks.record import quantise
from faceloom.shards.schema import decode_field
from faceloom.storage.location import location
from faceloom.storage.transfers import StorageConfig
from faceloom.storage.whole_files import files_below, read_bytes
from tests import videos
from tests.curation.datasets import write_dataset
from tests.exports.real_faces import CHEAP
from tests.landmarks.full_lips import OPEN, film_full_lips, measure_gaps

TARGET = replace(TARGETS["musubi"], columns={part: part for part in ("video", "caption", *sorted(MEASURED))})
SIZE, FRAMES = (176, 128), 45
NONE = REUSABLE_FILES_SCHEMA.empty_table()


@pytest.fixture(scope="module")
def reader():
    """It detects the face anew in each frame. ``tests/landmarks`` compares that with Google's package."""
    return FaceReader("mediapipe", "a test")


@pytest.fixture(scope="module")
def built(man, tmp_path_factory):
    """One sample of a rotated source with a variable rate, and its clip as it is cut from there."""
    folder, times = tmp_path_factory.mktemp("landmarks"), [at for at in range(78) if at % 7 != 3]
    source = videos.rotate(videos.write(folder / "man.mp4", np.rot90(man[times], axes=(1, 2)).copy(), times=times), 90)
    config, root = (
        BuildRecipe("musubi", {"frames": FRAMES, "size": "176x128"}, config="demo", overrides=CHEAP).make_config(),
        folder / "dataset",
    )
    early_extractor = EarlyExtractor(str(folder), TARGET, (FRAMES,), ExportCrops(config.export, config))
    with patch.object(early_extractor, "store", wraps=early_extractor.store) as storing:
        ((decision, draft),) = FaceWork(config, early_extractor=early_extractor).decide(Clip("set", "man", str(source)))
    decision, fields = FlowWork(config).finish(decision, draft)
    sample = {name: decode_field(name, data) for name, data in fields.items()}
    record = write_dataset(root, [[decision]], {decision.clip: sample})
    record.model_copy(update={"config": config.model_dump(mode="json")}).save(root)
    with patch.dict(TARGETS, musubi=with_reference()):
        plan = prepare(root, folder / "export", "musubi", ExportOptions(FRAMES))
        ((_, (kept,)),) = plan.blocks_left()

    def cut(out, target=TARGET, earlier=NONE):
        how = target, FRAMES, StorageConfig(), plan.shapes, earlier, plan.max_repeated_share
        return ClipExtractor(str(root), str(out), *how).extract(kept)[0]

    def locate(out=plan.out):
        return {part: out / TARGET.file(part, kept.clip_id) for part in ("video", *MEASURED)}

    return SimpleNamespace(
        plan=plan,
        kept=kept,
        cut=cut,
        locate=locate,
        written=cut(plan.out).checksums,
        read=lambda out=plan.out: {part: read_bytes(path) for part, path in locate(out).items()},
        early_clip=lambda root: replace(early_extractor, root=str(root)).store(*storing.call_args.args),
    )


def with_reference():
    return replace(TARGET, columns={**TARGET.columns, "reference": "reference"})


def decode(path):
    with av.open(str(path)) as container:
        assert (len(container.streams), container.streams.video[0].average_rate) == (1, 16)
        return np.stack(videos.to_arrays(container.decode(video=0)))


def test_the_arrays_are_those_of_the_exported_video(built, reader):
    ours, theirs = dict(np.load(built.locate()["landmarks"])), reader.moving(lambda: decode(built.locate()["video"]))
    figures = compare(ours["landmarks"][..., :2], theirs.points[..., :2] * SIZE)
    assert (figures["lag"], figures["range"]) == (0, pytest.approx(1, abs=0.1))
    assert max(figures["error"], figures["lips"]) < 1
    assert np.abs(ours["landmarks"][..., 2] - theirs.points[..., 2] * SIZE[0]).mean() < 0.5
    assert np.abs(ours["blendshapes"] - theirs.blendshapes).mean() < 0.02
    assert np.abs(ours["pose"] - theirs.pose).mean() < 0.1
    assert ours.pop("valid").tolist() == [True] * FRAMES
    assert {each.dtype.name for each in ours.values()} == {"float32"}


def test_drawings_keep_their_colours_and_masks_are_black_and_white(built):
    points = np.load(built.locate()["landmarks"])["landmarks"][..., :2]
    assert np.abs(decode(built.locate()["control"]).astype(int) - draw_clip(points, *SIZE[::-1])).max() <= 2
    x, y = points[:, [13, 14, 4, 152]].astype(int).T  # both lips, nose and chin
    for part, levels in (("face_mask", [255, 255, 255, 255]), ("lip_mask", [255, 255, 0, 0])):
        mask = decode(built.locate()[part])
        assert (mask.shape, np.unique(mask).tolist()) == ((FRAMES, *SIZE[::-1], 3), [0, 255])
        assert mask[np.arange(FRAMES), y, x, 0].mean(axis=1).tolist() == levels
        assert mask.mean() < 255 * np.ptp(points, axis=1).prod(axis=1).mean() / np.prod(SIZE)


def place(built, root, out):
    record = SimpleNamespace(target=TARGET, lengths=(FRAMES,))
    planner = SimpleNamespace(plan=lambda _: [built.kept], reader=SimpleNamespace(dataset=root))
    committer = SimpleNamespace(record=record, storage=StorageConfig(), out=out, commit=lambda *_: None)
    return EarlyClipPlacer(planner, committer, built.plan.shapes, built.plan.max_repeated_share).place(
        SimpleNamespace(block=0)
    )


@pytest.mark.parametrize("remote", [False, True])
def test_a_precut_has_all_files(built, tmp_path, s3, remote):
    root = location(s3.put_folder(built.plan.dataset, "build/dataset")) if remote else built.plan.dataset
    built.early_clip(root)
    assert place(built, root, out := root.with_name("export") if remote else tmp_path).outcomes == {"exported": 1}
    assert (built.read(out), files_below(root / "clips-in-progress")) == (built.read(), [])


def test_of_a_damaged_precut_nothing_is_taken(built, tmp_path):
    built.early_clip(root := built.plan.dataset)
    next(root.rglob("*.lip_mask")).write_bytes(b"?")
    assert (place(built, root, tmp_path), files_below(tmp_path)) == (None, [])


def test_a_worker_adds_only_the_reference_to_a_precut(built, tmp_path):
    built.early_clip(built.plan.dataset)
    with patch.object(ClipVideoWriter, "_write_videos", side_effect=AssertionError):
        assert built.cut(tmp_path, with_reference()).checksums == built.written
    assert (built.read(tmp_path), len(list(tmp_path.rglob("*.jpg")))) == (built.read(), 1)


def test_all_files_are_copied_from_an_earlier_export(built, tmp_path):
    rows = [
        {"key": built.written.key, "part": part, "path": str(built.locate()[part]), "sha256": sha256}
        for part, sha256 in built.written.sha256.items()
    ]
    assert built.cut(tmp_path, earlier=pa.Table.from_pylist(rows)).checksums.copied
    assert built.read(tmp_path) == built.read()


def test_a_clip_without_its_face_is_unfit_and_leaves_no_file(built, tmp_path):
    with patch.object(Landmarker, "follow", return_value=None):
        assert "face is not found" in built.cut(tmp_path).exclusion_reason
    assert not files_below(tmp_path)


def follow(reader, frames, sampled, alone, decision=None):
    """The record of ``frames`` at 16 fps. The sample has one of them, with the face that the picture ``alone`` shows."""
    size, shown = frames[0].shape[1::-1], np.arange(len(frames))
    take = SimpleNamespace(
        kept=SimpleNamespace(trim_id=decision),
        crop=SimpleNamespace(x=0, y=0, w=size[0], h=size[1], size=size),
        probed=SimpleNamespace(pts_s=shown / 16),
        frame_indices=shown,
        frames=len(frames),
        meta={"source_wh": size},
        landmarks=quantise(reader.still(alone).points),
        landmarks_s=np.array([sampled / 16]),
    )
    follower = ClipFaceTracker(take, 16, in_full=True)
    for number, frame in enumerate(frames):
        follower.add(number, frame)
    return follower.finish()


def test_beyond_the_sample_its_person_is_followed_and_not_who_takes_their_place(reader, man):
    face = man[0, :, 48:128]
    row, alone = (np.hstack([0 * face, other, face, other, 0 * face]) for other in (face, 0 * face))
    shifts = np.arange(-80, 81, 10)
    nose_px = follow(reader, [np.roll(row, shift, axis=1) for shift in shifts], 8, alone).points[:, 4, 0] * 400
    assert nose_px == pytest.approx(reader.still(alone).points[0, 4, 0] * 400 + shifts, abs=2)


def test_closed_full_lips_are_closed_before_and_after_the_sample(reader):
    frames = film_full_lips()
    assert measure_gaps(follow(reader, frames, 7, frames[7]).points, frames[0]).max() < OPEN


def test_a_short_gap_is_filled_and_a_long_one_is_black_only_in_a_reviewers_cut(reader, man, tmp_path):
    short, long = ([man[0], *[0 * man[0]] * gap, man[1]] for gap in (4, 5))
    record = follow(reader, short, 0, man[0])
    assert record.found.tolist() == [True, False, False, False, False, True]
    assert np.abs(record.points - record.points[0]).max() < 0.03
    with pytest.raises(UnfitError):
        follow(reader, long, 0, man[0])
    record = follow(reader, long, 0, man[0], "a decision")
    for part in MEASURED - {"keep_mask"}:
        write_landmark_file(path := tmp_path / part, part, record, 16, 0)
        values = np.load(path)["landmarks"] if part == "landmarks" else decode(path)
        assert [each.any() for each in values] == [True, *[False] * 5, True]
