"""What recognition networks see of large faces."""

import cv2
import numpy as np
import pytest

from faceloom.curation.character.recognition import TEMPLATE, align
from faceloom.curation.face_tokens.encoder import NOSE
from faceloom.evaluation.config import EvaluateConfig
from faceloom.evaluation.footage import of_frames
from faceloom.evaluation.networks.loader import Networks
from faceloom.evaluation.video import Measurer, shrunk
from faceloom.landmarks.topology import EYES, MOUTH_CORNERS


def with_five_points(five):
    """Landmarks whose eyes, nose and corners of the mouth are at ``five`` [5, 2], in px."""
    points = np.zeros((478, 2))
    for eye, place in zip(EYES, five[:2], strict=True):
        points[list(eye.contour)] = place
    points[[NOSE, *MOUTH_CORNERS]] = five[2:]
    return points


def test_fine_stripes_of_a_large_face_become_grey_and_no_pattern():
    rows, columns = np.mgrid[:1500, :1500]
    coarse = 60 + 60 * np.sin(columns / 300) * np.cos(rows / 400)
    picture = np.repeat((coarse + 60 * ((columns + rows) % 2))[..., None], 3, axis=-1).astype(np.uint8)
    points = with_five_points(TEMPLATE * 10.5 + 100)
    seen = align(*shrunk(picture, points, TEMPLATE))
    # The same place in a picture that has no stripes, but their mean.
    plain = np.repeat((coarse + 30)[..., None], 3, axis=-1).astype(np.uint8)
    assert np.abs(seen.astype(int) - align(plain, points)).max() <= 3
    assert np.abs(align(picture, points).astype(int) - align(plain, points)).max() > 20


@pytest.mark.parametrize(
    ("shown", "total", "setting", "used"),
    [(24, 24, 16, 16), (8, 8, 16, 8), (8, 98, 16, 8), (24, 24, 2, 8), (7, 98, 16, 7)],
)
def test_identity_is_scored_whenever_eight_frames_show_the_face(man, seen, faces, shown, total, setting, used):
    result = of_frames(man[np.arange(total) % len(man)], 10)
    measurer = Measurer(faces, Networks(dlib=lambda _: np.ones(2)), ["v2"], EvaluateConfig(similarity_frames=setting))
    (distance,) = measurer.measure_similarities(result, seen.read(0, shown).read(0, total), man[0]).values()
    assert (distance.value, distance.frames) == (0 if used >= 8 else None, used)
    assert distance.coverage == pytest.approx(shown / total, abs=0.02)


def test_an_ordinary_face_is_seen_as_it_is(man):
    points = with_five_points(TEMPLATE * 1.2)
    frame = cv2.resize(man[0], (240, 240))
    same, its_points = shrunk(frame, points, TEMPLATE)
    assert same is frame
    assert its_points is points
