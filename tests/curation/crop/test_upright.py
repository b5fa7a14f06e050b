"""Close-ups in upright pictures, of which the whole head would leave mostly bars."""

import numpy as np
import pytest

from faceloom.curation.crop.export_crop import CropSubject
from faceloom.curation.crop.neighbours import choose_sample_crop
from faceloom.curation.crop.surroundings import Surroundings
from faceloom.curation.selection.crop_size import choose_subject_crop
from tests.lean import lean

CONFIG = lean()
NOBODY = Surroundings({"poster": [], "mirror": []}, large=[])


def film_face(size, face_px, moves_px):
    """A face that nods up and down by ``moves_px``, a little below the middle."""
    x = size[0] / 2
    ys = 0.55 * size[1] + moves_px / 2 * np.sin(np.linspace(0, 2 * np.pi, 49))
    boxes = np.array([[x - 0.4 * face_px, y - face_px / 2, x + 0.4 * face_px, y + face_px / 2] for y in ys])
    return CropSubject(boxes, face_px, (0, 0, *size))


def crop(subject):
    return choose_subject_crop("clip", subject, NOBODY, CONFIG.export, CONFIG)


def crop_whole_head(subject):
    """The crop before its bars are narrowed."""
    return choose_sample_crop(subject, "clip", CONFIG.crop, CONFIG.character.min_face_window_share, balanced=True)


@pytest.mark.parametrize("size", [(2200, 3208), (2150, 3208), (550, 802), (1080, 1920), (1080, 2340), (406, 720)])
@pytest.mark.parametrize(("face", "moves"), [(0.8, 0.0), (0.75, 0.1), (0.7, 0.4), (1.0, 0.15)])
def test_a_moving_face_stays_whole_within_half_bars(size, face, moves):
    subject = film_face(size, face * size[0], moves * size[0])
    assert crop_whole_head(subject).pad_share > 0.5
    new = crop(subject)
    assert (new.w / new.h, new.shown) == (1.5, (0, size[0]))
    assert 0.49 < 1 - size[0] / new.w <= 0.5
    assert 0 <= new.y < subject.boxes[:, 1].min()
    assert subject.boxes[:, 3].max() < new.y + new.h <= size[1]


@pytest.mark.parametrize(
    ("size", "face_px", "moves_px"),
    [((2200, 3208), 1500, 100), ((1920, 1080), 700, 50), ((1080, 1920), 900, 600), ((200, 400), 180, 0)],
    ids=["fewer bars", "no bars", "the face would be cut", "too much enlargement"],
)
def test_other_crops_stay(size, face_px, moves_px):
    subject = film_face(size, face_px, moves_px)
    assert crop(subject) == crop_whole_head(subject)
