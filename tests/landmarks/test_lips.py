"""The correction of the lips, with the real models."""

from contextlib import closing

import cv2
import numpy as np
import pytest

from faceloom.landmarks import topology
from faceloom.landmarks.extract import extract, faces_of
from faceloom.landmarks.face_reader import FaceReader
from faceloom.landmarks.geometry import read_geometry
from faceloom.landmarks.landmarker import Landmarker
from faceloom.landmarks.lips import (
    GAPS,
    INPUT_COLUMNS,
    INPUT_ROWS,
    ROWS_PER_UNIT,
    LipCorrector,
    crop_mouth,
    locate_mouth,
)
from tests import fetched
from tests.landmarks.full_lips import OPEN, film_full_lips, measure_gaps


def track(frames, task_file, runtime="litert"):
    """The record of the frames, and the mesh's own points and blendshapes in it."""
    faces = []
    with closing(Landmarker(task_file, runtime)) as landmarker:

        def note(_, frame, face):
            faces.append(face or faces_of(frame, landmarker)[0])
            return faces[-1]

        record = extract(frames, landmarker, read_geometry(task_file), correct=note)
    return record, np.stack([face.points for face in faces]), np.stack([face.blendshapes for face in faces])


@pytest.mark.parametrize("runtime", ["litert", "mediapipe"])
def test_closed_full_lips_are_closed_and_nothing_else_moves(task_file, runtime):
    frames = film_full_lips()
    record, mesh_points, mesh_blendshapes = track(frames, task_file, runtime)

    is_open = measure_gaps(mesh_points, frames[0]) > OPEN
    assert is_open.mean() > 0.5
    assert measure_gaps(record.points, frames[0]).max() < OPEN
    moved = np.flatnonzero((record.points != mesh_points).any(axis=(0, 2)))
    assert set(moved) <= {index for columns in topology.LIPS for column in columns for index in column[1:]}

    # These blendshapes say that a lip is drawn away from the teeth, or that the jaw is open.
    parting = topology.find_blendshapes("mouthLowerDown", "mouthUpperUp", "jawOpen")
    before, after = (values[is_open][:, parting].mean() for values in (mesh_blendshapes, record.blendshapes))
    assert after < before / 2


def test_a_portrait_is_narrowed_by_up_to_two_millimetres():
    frames = film_full_lips()[::2]
    with FaceReader("mediapipe", "this test") as reader:
        mesh_points = np.stack([faces_of(frame, reader.landmarker)[0].points for frame in frames])
        points = np.concatenate([reader.still(frame).points for frame in frames])
    narrowing = measure_gaps(mesh_points, frames[0]) - measure_gaps(points, frames[0])
    assert narrowing.min() >= 0
    assert narrowing.max() == pytest.approx(2 / 63, abs=0.005)


def test_an_upscaled_face_is_corrected_as_the_small_face_that_it_is(task_file):
    frames = film_full_lips()[::2]
    landmarker = Landmarker(task_file)

    def measure_narrowing(frame, scale, upscale):
        frame = cv2.resize(frame, None, fx=scale, fy=scale, interpolation=cv2.INTER_CUBIC)
        mesh_points = faces_of(frame, landmarker)[0].points[None]
        corrector = landmarker.create_lip_corrector(12, upscale=upscale)
        corrector.add(0, frame, mesh_points[0])
        corrector.correct(points := mesh_points.copy(), np.zeros((1, 52), np.float32))
        return (measure_gaps(mesh_points, frame) - measure_gaps(points, frame))[0]

    assert max(measure_narrowing(frame, 2, 2) for frame in frames) == pytest.approx(2 / 63, abs=0.005)
    assert max(measure_narrowing(frame, 2, 1) for frame in frames) == pytest.approx(1 / 63, abs=0.005)


def test_frames_without_a_face_stay_empty_and_do_not_stop_the_correction(task_file):
    frames = film_full_lips().copy()
    frames[[0, 5]] = 0
    record = extract(frames, Landmarker(task_file), read_geometry(task_file))
    assert np.flatnonzero(~record.found).tolist() == [0, 5]
    assert measure_gaps(record.points[record.found], frames[0]).max() < OPEN


def correct_scripted_track(gaps, logits, heights, fps=12, face_px=100, width=0.8, lift=0.0):
    """The corrected gaps of a face, given the mesh's gaps and outer heights, and the model's logits."""
    gaps, logits, heights = np.broadcast_arrays(gaps, logits, heights)
    frame = np.zeros((face_px, face_px, 3), np.uint8)
    points = np.zeros((len(gaps), 478, 3))
    points[:, [468, 473, 61, 291], :2] = [(-0.5, -1), (0.5, -1), (-width / 2, -lift), (width / 2, -lift)]
    points[:, [0, 13, 14, 17], 1] = np.column_stack([-heights, -gaps, gaps, heights]) / 2
    points = 0.4 * points + 0.5
    outputs = np.full((len(gaps), len(GAPS) + 1), -100.0)
    outputs[:, 0] = logits
    outputs[:, -2:] = 0
    corrector = LipCorrector(lambda _: [outputs[index]], None, fps)
    for index in np.flatnonzero(np.isfinite(gaps)):
        corrector.add(index, frame, points[index])
    corrector.correct(points, None)
    return measure_gaps(points, frame)


@pytest.mark.parametrize("fps", [12, 30])
def test_a_rest_stays_closed_through_jitter_a_doubtful_frame_and_lost_frames(fps):
    jitter = np.resize([-1, 1], 6 * fps)
    gaps = 0.1 + 0.04 * jitter
    gaps[[fps, fps + 5]] = np.nan
    logits = np.full(len(gaps), 4.0)
    logits[3 * fps] = -3
    corrected = correct_scripted_track(gaps, logits, 0.4 + 0.025 * jitter, fps)
    assert np.flatnonzero(corrected > OPEN).tolist() == [3 * fps]


@pytest.mark.parametrize("num_frames", [1, 36])
@pytest.mark.parametrize(("width", "lift", "is_smile"), [(1.02, 0.11, True), (0.8, 0.11, False), (1.02, 0.0, False)])
def test_a_smile_stays_parted_although_its_teeth_are_blurred_but_a_tilted_head_is_no_smile(
    num_frames, width, lift, is_smile
):
    corrected = correct_scripted_track(np.full(num_frames, 0.054), 4, 0.32, width=width, lift=lift)
    assert (corrected > OPEN).tolist() == [is_smile] * num_frames


def test_a_rest_is_closed_up_to_the_speech_around_it():
    speech = np.resize([0.2, 0.08], 24)
    gaps = np.concatenate([speech, np.full(30, 0.08), speech])
    is_rest = np.repeat([False, True, False], [24, 30, 24])
    corrected = correct_scripted_track(gaps, np.where(is_rest, 4, -4), np.where(is_rest, 0.38, gaps + 0.3))
    assert corrected[is_rest].max() < OPEN
    assert corrected[~is_rest] == pytest.approx(gaps[~is_rest])


@pytest.mark.parametrize(("logits", "height"), [((-0.2, 2), 0.36), ((1.5, 2.5), 0.27)])
def test_a_faint_smile_that_only_just_looks_closed_is_left_alone(logits, height):
    assert correct_scripted_track(0.05, np.resize(logits, 36), height) == pytest.approx([0.05] * 36)


def test_speech_is_left_alone_even_if_some_frames_look_closed():
    gaps = np.resize([0.2, 0.12, 0.05, 0.12], 36)
    assert correct_scripted_track(gaps, np.where(gaps < 0.1, 3, -3), gaps + 0.3) == pytest.approx(gaps)


def test_brief_openings_of_lips_that_the_mesh_otherwise_closes_are_kept():
    gaps = np.resize([0.005] * 11 + [0.06], 36)
    assert correct_scripted_track(gaps, 3, gaps + 0.38) == pytest.approx(gaps)


def test_motion_that_is_jitter_in_a_small_face_is_speech_in_a_large_one():
    gaps = np.resize([0.02, 0.07], 36)
    assert correct_scripted_track(gaps, 3, gaps + 0.35).max() < OPEN
    assert correct_scripted_track(gaps, 3, gaps + 0.35, face_px=200) == pytest.approx(gaps)


@pytest.mark.parametrize(("video", "step"), [("demo/carphone_pristine.mp4", 3), ("demo/man.mp4", 3)])
def test_speech_and_smiles_stay_open(task_file, video, step):
    frames = fetched.frames(video)[::step]
    record, mesh_points, _ = track(frames, task_file)
    mesh_gaps, gaps = (measure_gaps(points, frames[0]) for points in (mesh_points, record.points))

    is_parted = mesh_gaps > 0.05
    assert is_parted.sum() > 5
    assert gaps[is_parted].min() > OPEN
    assert (gaps <= mesh_gaps + 1e-6).all()
    assert np.abs(gaps - mesh_gaps).mean() < 0.005


@pytest.mark.parametrize("pupils_px", [30, 400])
@pytest.mark.parametrize("roll_deg", [0, 35])
def test_the_input_is_upright_and_centred_on_a_seam_of_any_thinness(pupils_px, roll_deg):
    roll = cv2.getRotationMatrix2D((0, 0), roll_deg, 1)[:, :2]
    points_px = np.zeros((478, 3))
    upright = {468: (-0.5, -1), 473: (0.5, -1), 61: (-0.4, 0), 291: (0.4, 0), 13: (0, -0.05), 14: (0, 0.05)}
    points_px[[*upright], :2] = pupils_px * np.array([*upright.values()]) @ roll.T + 300

    # Draw a line, 1 px wide, through the middle of the gap.
    y, x = np.mgrid[:600, :600] + 0.5 - 300
    brightness = 255 * np.clip(1 - np.abs(x * roll[0, 1] + y * roll[1, 1]), 0, 1)
    to_frame, gap = locate_mouth(points_px)
    mouth = crop_mouth(np.repeat(brightness.astype(np.uint8)[..., None], 3, axis=2), to_frame)[..., 0].astype(float)

    assert gap == pytest.approx(0.1)
    middles = (np.arange(INPUT_ROWS) + 0.5) @ mouth / mouth.sum(axis=0)
    assert middles == pytest.approx([INPUT_ROWS / 2] * INPUT_COLUMNS, abs=0.25)
    assert mouth.sum(axis=0).mean() == pytest.approx(255 * ROWS_PER_UNIT / pupils_px, rel=0.15)
