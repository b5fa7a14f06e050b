"""The named landmarks lie where their names say on MediaPipe's canonical face, and the blendshapes have its names."""

import numpy as np
import pytest

from faceloom.landmarks import topology
from faceloom.landmarks.geometry import read_geometry

MIRROR = np.array([-1, 1, 1])


@pytest.fixture(scope="module")
def face(task_file):
    """``[468, 3]`` in cm, with x towards the person's left, y up and z forward."""
    return read_geometry(task_file).vertices


def is_ascending(values):
    return bool((np.diff(values) > 0).all())


def test_the_extremes_of_the_face(face):
    x, y, z = face.T
    assert (y.argmin(), y.argmax(), z.argmax()) == (topology.CHIN, topology.FOREHEAD, topology.NOSE_TIP)
    ears = [topology.RIGHT_EAR, topology.LEFT_EAR]
    assert z[ears] == pytest.approx([z.min()] * 2)
    assert x[ears] == pytest.approx([x.min(), x.max()], abs=0.2)


def test_the_midline_runs_from_the_chin_up_to_the_forehead(face):
    outer_upper, outer_lower = topology.OUTER_LIP_MIDDLES
    inner_upper, inner_lower = topology.INNER_LIP_MIDDLES
    nose = [topology.NOSE_BASE, topology.BELOW_NOSE_TIP, topology.NOSE_TIP]
    x, y, _ = face[[topology.CHIN, outer_lower, inner_lower, inner_upper, outer_upper, *nose, topology.FOREHEAD]].T
    assert x == pytest.approx(0, abs=1e-3)
    assert is_ascending(y)


@pytest.mark.parametrize(
    "row",
    [
        (
            topology.RIGHT_EYE_OUTER_CORNER,
            topology.RIGHT_EYE_INNER_CORNER,
            topology.LEFT_EYE_INNER_CORNER,
            topology.LEFT_EYE_OUTER_CORNER,
        ),
        (topology.MOUTH_CORNERS[0], *topology.INNER_MOUTH_CORNERS, topology.MOUTH_CORNERS[1]),
        (
            topology.CHEEKBONES[0],
            topology.CHEEK_CENTRES[0],
            *topology.NOSE_WINGS,
            topology.CHEEK_CENTRES[1],
            topology.CHEEKBONES[1],
        ),
        topology.OUTER_EYE_CORNERS,
        topology.BROWS,
        topology.JAWLINE,
        topology.OUTER_UPPER_LIP,
        topology.OUTER_LOWER_LIP,
        *zip(*topology.INNER_LIP_PAIRS, strict=True),
    ],
)
def test_rows_are_symmetric_and_run_from_right_to_left(face, row):
    points = face[list(row)]
    assert is_ascending(points[:, 0])
    np.testing.assert_allclose(points[::-1] * MIRROR, points, atol=1e-3)


@pytest.mark.parametrize(("right", "left"), [topology.EYE_HEXAGONS, topology.CHEEK_PATCHES])
def test_right_outlines_lie_on_the_right_and_mirror_the_left_ones(face, right, left):
    assert (face[list(right), 0] < 0).all()
    np.testing.assert_allclose(face[list(right)] * MIRROR, face[list(left)], atol=1e-3)


@pytest.mark.parametrize(
    ("outline", "is_clockwise"),
    [
        (topology.MOUTH_OUTLINE, False),
        (topology.MOUTH_HEXAGON, True),
        (topology.EYE_HEXAGONS[0], True),
        (topology.CHEEK_PATCHES[0], True),
        (topology.FOREHEAD_PATCH, True),
    ],
)
def test_outlines_go_once_around_their_centre(face, outline, is_clockwise):
    points = face[list(outline), :2] @ [1, 1j]
    spokes = points - points.mean()
    turns = np.angle(np.roll(spokes, -1) / spokes) * (-1 if is_clockwise else 1)
    assert (turns > 0).all()
    assert turns.sum() == pytest.approx(2 * np.pi)


def test_the_features_lie_above_each_other(face):
    features = (
        topology.MOUTH_OUTLINE,
        topology.NOSE_WINGS,
        topology.CHEEKBONES,
        topology.EYE_HEXAGONS[0],
        topology.BROWS,
    )
    heights = [face[list(feature), 1] for feature in features]
    assert is_ascending([bound for y in heights for bound in (y.min() - 1e-3, y.max() + 1e-3)])
    assert face[list(topology.FOREHEAD_PATCH), 1].min() > heights[-1].mean()


def test_each_pupil_lies_between_the_corners_of_its_eye(detected):
    """The canonical face has no irises, so this uses a real one."""
    right = [topology.RIGHT_EYE_OUTER_CORNER, topology.RIGHT_PUPIL, topology.RIGHT_EYE_INNER_CORNER]
    left = [topology.LEFT_EYE_INNER_CORNER, topology.LEFT_PUPIL, topology.LEFT_EYE_OUTER_CORNER]
    assert is_ascending(detected.points[:, [*right, *left], 0].mean(axis=0))


def test_the_blendshapes_have_the_names_that_mediapipe_reports(detected):
    names = np.array(detected.blendshape_names)
    assert tuple(names) == topology.BLENDSHAPE_NAMES
    assert names[list(topology.BLINK_BLENDSHAPES)].tolist() == ["eyeBlinkLeft", "eyeBlinkRight"]
    assert names[topology.find_blendshapes("nose", "jawOpen")].tolist() == [
        "jawOpen",
        "noseSneerLeft",
        "noseSneerRight",
    ]


def test_a_misspelt_blendshape_is_an_error():
    with pytest.raises(ValueError, match="eyeblink"):
        topology.find_blendshapes("jaw", "eyeblink")
