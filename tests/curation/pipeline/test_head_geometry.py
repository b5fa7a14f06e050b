"""A head's angles and identity under a moving camera, with the real landmark model and the settings of a new build."""

from unittest.mock import patch

import cv2
import numpy as np
import pytest

from faceloom import config
from faceloom.audit.page.rules.moments import MomentFinder
from faceloom.curation.analysis.store.cache import AnalysisStore, iter_stored_results
from faceloom.curation.analysis.store.tables import FACE_TRACK_EMBEDDINGS_TABLE
from faceloom.curation.analysis.tools import FaceTools
from faceloom.curation.clock import StepClock
from faceloom.curation.config import CurationConfig, with_measures
from faceloom.curation.manifest.clips import Clip
from faceloom.curation.pipeline.clip import VideoPipeline
from faceloom.curation.rules.table import RULES
from faceloom.landmarks.angles import head_pose_deg
from faceloom.landmarks.geometry import metric_landmarks
from faceloom.shards.schema import decode_field
from faceloom.video.probe import probe
from tests import fetched, videos

FPS = 12
FRAMES = 36
SIZE = (960, 540)
SETTINGS = [
    *(f"window.frames={FRAMES}", f"window.min_frames={FRAMES - 6}", "crop.max_upscale=3", "crop.max_above_head=null"),
    *(
        "overlays.find=false",
        "character.silhouettes=false",
        "character.max_passer_share=null",
        "motion.max_roll_deg=45",
    ),
    *(f"measures.{name}=false" for name in ("backlight", "company", "cover", "picture")),
]
RAMP = np.linspace(-1, 1, FRAMES)
SHAKE = np.sin(8 * RAMP + 3 * RAMP**2)  # A regular one would be taken for a loop.
CAMERA_MOVES = {
    "pan": {"x": 170 * RAMP},
    "tilt": {"y": 110 * RAMP},
    "shake": {"x": 25 * SHAKE, "y": 15 * np.roll(SHAKE, 2), "roll_deg": 2 * np.roll(SHAKE, 4)},
    "zoom": {"x": 120 * (1 + RAMP), "zoom": 1.25 + 0.25 * RAMP},
}


def settings(*more):
    return with_measures(config.load(CurationConfig, "build", [*SETTINGS, *more]))


@pytest.fixture(scope="module")
def tools(task_file):
    return FaceTools.load(task_file, settings())


@pytest.fixture(scope="module")
def talker(man):
    """Three seconds of a man who talks and turns his head, with a face of about 140 px."""
    frames = man[np.arange(FRAMES) * 5 // 2, :, :174]
    return [cv2.resize(frame, None, fx=2.5, fy=2.5, interpolation=cv2.INTER_CUBIC) for frame in frames]


@pytest.fixture(scope="module")
def film(tmp_path_factory):
    def film(pictures, x=0, y=0, zoom=1, roll_deg=0, walks=False):
        """Film the pictures in a room, so far from the middle of the frame. The room moves too, unless the person walks."""
        noise = np.random.default_rng(0)
        room = cv2.resize(noise.integers(70, 150, (24, 40, 3), np.uint8), SIZE, interpolation=cv2.INTER_CUBIC)
        frames = []
        for picture, *shift, scale, angle in zip(
            pictures, *np.broadcast_arrays(x, y, zoom, roll_deg, RAMP)[:4], strict=True
        ):
            middles = [np.divide(image.shape[1::-1], 2) for image in (room, picture)]
            room_matrix, matrix = (cv2.getRotationMatrix2D(middle, float(angle), float(scale)) for middle in middles)
            room_matrix[:, 2] += shift
            matrix[:, 2] += middles[0] - middles[1] + shift
            frame = room.copy() if walks else cv2.warpAffine(room, room_matrix, SIZE, borderMode=cv2.BORDER_REFLECT)
            frames.append(cv2.warpAffine(picture, matrix, SIZE, frame, borderMode=cv2.BORDER_TRANSPARENT))
        path = videos.write(tmp_path_factory.mktemp("filmed") / "a.mp4", frames, rate=FPS)
        return Clip("set", "a.mp4", str(path))

    return film


def select(clip, tools, *more, earlier=None):
    store = AnalysisStore(clip.clip_id, "source", earlier and earlier.get_analysis_tables())
    pipeline = VideoPipeline(clip, tools, settings(*more), StepClock(), store)
    pipeline.select_windows(probe(clip.path))
    return pipeline


def get_rules(pipeline):
    return {stretch.rule for stretch in pipeline.selection.stretches} - {None, "leftover"}


def get_statistics(pipeline):
    (chosen,) = pipeline.selection.chosen
    return chosen.window.statistics


def cut_sample(pipeline):
    draft = pipeline.extract(pipeline.selection.chosen[0], StepClock())
    return {name: decode_field(name, data) for name, data in draft.fields.items()} | {"meta.json": draft.meta}


@pytest.fixture(scope="module")
def fixed(film, talker, tools):
    return select(film(talker), tools)


@pytest.fixture(scope="module")
def at_the_side(film, talker, tools):
    """The talker near the frame's upper left corner, as a build sees him, and with an analysis in MediaPipe's own poses."""
    clip = film(talker, x=-280, y=-60)
    with (
        patch("faceloom.curation.analysis.segment_reader.POSE_TAGS", {}),
        patch("faceloom.curation.analysis.segment_reader.get_lip_tags", return_value={}),
        patch("faceloom.curation.analysis.track.fit_as_seen", metric_landmarks),
    ):
        begun = select(clip, tools)
    return clip, select(clip, tools), begun


@pytest.mark.parametrize("move", CAMERA_MOVES)
def test_a_frozen_frame_under_a_moving_camera_gives_no_sample(film, talker, tools, move):
    pipeline = select(film([talker[0]] * FRAMES, **CAMERA_MOVES[move]), tools)
    assert not pipeline.selection.chosen
    assert get_rules(pipeline) == {"motion"}


@pytest.mark.parametrize("walks", [False, True], ids=["pan", "walk"])
def test_a_talker_who_crosses_the_frame_is_kept_with_the_same_head_motion(film, talker, tools, fixed, walks):
    crossing = get_statistics(select(film(talker, walks=walks, **CAMERA_MOVES["pan"]), tools))
    for name in ("head_range_deg", "yaw_range_deg", "pitch_range_deg"):
        assert crossing[name] == pytest.approx(get_statistics(fixed)[name], abs=1.5)


def test_a_turning_head_is_enough_without_lips_and_expression(fixed, tools):
    minimums = ("mouth_aspect_range", "lip_gap_range_cm", "jaw_open_range", "expression_activity")

    # Count his lips as still, so that his turns must also exceed the noise of the landmarks, as a silent person's must.
    with patch("faceloom.curation.motion.statistics._STILL_LIPS_CM", 9):
        silent = select(fixed._clip, tools, *(f"motion.min_{name}=9" for name in minimums), earlier=fixed)
    assert get_statistics(silent)["head_range_deg"] > 8


def test_position_changes_neither_the_ledgers_yaw_nor_the_samples(fixed, at_the_side):
    _, new, _ = at_the_side
    for name in ("yaw_p95_deg", "yaw_p10_deg"):
        assert get_statistics(new)[name] == pytest.approx(get_statistics(fixed)[name], abs=1)

    middle_deg, new_deg = (head_pose_deg(cut_sample(each)["pose.npy"]) for each in (fixed, new))
    assert np.abs(new_deg - middle_deg).mean(axis=0).max() < 1.5

    middle_face_track, new_face_track = (each.selection.chosen[0].face_track for each in (fixed, new))
    assert new_face_track.embedding.turn_deg == pytest.approx(middle_face_track.embedding.turn_deg, abs=1.5)


def test_the_audit_traces_the_yaw_of_census_frames_as_the_track_has_it(at_the_side, tmp_path):
    face_track = at_the_side[1].selection.chosen[0].face_track
    rule = next(rule for rule in RULES if rule.name == "yaw")
    evidence = MomentFinder(tmp_path, settings())._trace_census(rule, face_track)
    tracked_deg = head_pose_deg(face_track.followed.track.record.pose)[evidence.frames, 0]
    assert evidence.values == pytest.approx(np.abs(tracked_deg), abs=1)


def test_a_sample_names_its_pose_convention(fixed):
    assert cut_sample(fixed)["meta.json"]["pose_convention"] == "as_seen"


def test_a_former_analysis_gives_new_poses_without_another_census(at_the_side, tools):
    clip, new, begun = at_the_side
    with patch("faceloom.curation.analysis.segment_reader.scan_census_frames", side_effect=AssertionError):
        reused = select(clip, tools, earlier=begun)
    assert len(new.get_analysis_tables()["measures"])
    for name in ("tracks", "measures", "embeddings"):
        assert reused.get_analysis_tables()[name] == new.get_analysis_tables()[name]
    assert get_statistics(reused) == get_statistics(new)


def test_a_former_analysis_gives_new_poses_without_the_footage(at_the_side, tools):
    clip, new, begun = at_the_side
    store = AnalysisStore(clip.clip_id, "source", begun.get_analysis_tables(), footage=False)
    pipeline = VideoPipeline(clip, tools.canonical, settings(), StepClock(), store)
    (chosen,) = pipeline.select_from_segments([begun.selection.chosen[0].face_track.segment]).chosen
    np.testing.assert_array_equal(chosen.window.record.pose, new.selection.chosen[0].window.record.pose)
    assert not chosen.guessed_measures
    assert np.abs(chosen.window.record.pose - begun.selection.chosen[0].window.record.pose).max() > 0.05


def test_a_face_that_becomes_another_within_half_a_second_is_rejected(film, talker, tools):
    other = fetched.frames("demo/two_men.mp4")[48]
    (first_face,), (*_, second_face) = (
        sorted(tools.finder.census(image), key=lambda face: face.box.centre) for image in (talker[0], other)
    )
    size = talker[0].shape[1::-1]
    matrix, _ = cv2.estimateAffinePartial2D(
        second_face.points[:, :2] * other.shape[1::-1], first_face.points[:, :2] * size
    )
    other = cv2.warpAffine(other, matrix, size, borderMode=cv2.BORDER_REPLICATE)
    mask = np.zeros(size[::-1], np.float32)
    cv2.fillConvexPoly(mask, cv2.convexHull((first_face.points[:, :2] * size).astype(np.int32)), 1.0)
    mask = cv2.blur(mask, (9, 9))
    weights = ((np.arange(FRAMES) - 18) / 6).clip(0, 1).astype(np.float32)
    pictures = [cv2.blendLinear(other, talker[0], weight * mask, 1 - weight * mask) for weight in weights]

    pipeline = select(film(pictures, x=60 * RAMP), tools)
    assert get_rules(pipeline) == {"identity_looks"}

    # In a span that covers only half of the face track, the second face may lie beyond a cut.
    (embedding,) = iter_stored_results(pipeline.get_analysis_tables(), FACE_TRACK_EMBEDDINGS_TABLE)
    assert embedding.measure_stranger_similarity(0.5) is None
