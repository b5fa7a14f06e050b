"""The search for overlays, in a drawn room with a camera that stands or sways."""

import cv2
import numpy as np
import pytest

from bench.fitting.overlay_weights import print_fit
from faceloom.curation.overlays.laid_text import TextOverlayFeatures
from faceloom.curation.overlays.lettering import box_to_slices
from faceloom.curation.overlays.overlay_search import OverlaySearch
from faceloom.curation.overlays.patches import PatchProbe
from faceloom.curation.overlays.text_networks import LineFinder
from faceloom.landmarks.landmarker import Box
from faceloom.weights.models import model_path
from faceloom.weights.own import WeightsConfig
from tests.curation.pipeline.edited_footage import write

FACE, STICKER = Box(210, 60, 270, 130), Box(330, 80, 370, 120)


@pytest.fixture(scope="module")
def search(task_file):
    found = OverlaySearch(
        *(model_path(name, "a test") for name in ("text_detection", "selfie_segmentation")), weights=WeightsConfig()
    )
    found._mask_people = lambda _: np.zeros((8, 8), np.float32)  # the room is empty

    def search(frames, *probe, separates_scene=True):
        times_s = np.arange(len(frames)) / 2
        return found.find(frames, times_s, [[FACE]] * len(frames), *probe, separates_scene=separates_scene)

    return search


def draw_room():
    spots = np.random.default_rng(0).integers(40, 140, (27, 48, 1), np.uint8).repeat(3, axis=2)
    return cv2.resize(spots, (480, 270), interpolation=cv2.INTER_CUBIC)


def film(room, sway_px, count=7):
    moves = (sway_px * np.array([np.sin(at), np.cos(1.7 * at)]) for at in range(count))
    return np.stack([np.roll(room, move.round().astype(int), (0, 1)) for move in moves])


def stick(frame, down=0):
    cv2.circle(frame, (350, 100 + down), 20, (255, 230, 0), -1)
    cv2.circle(frame, (350, 100 + down), 9, (0, 0, 0), -1)


def find_times(found, box):
    """From when to when ``box`` is among those that were ``found``."""
    own = [each for each in found if each.box.iou(box) > 0.3]
    return own and (min(each.t0_s for each in own), max(each.t1_s for each in own))


def test_the_detector_finds_a_line_where_it_was_written(task_file):
    room = draw_room()
    plain = room.copy()
    write(room, "Words on a wall", 40, 200)
    rows, columns = np.nonzero((room != plain).any(axis=2))
    (line,) = LineFinder(model_path("text_detection", "a test"))(room, 0.6)
    left, top, right, bottom = columns.min(), rows.min(), columns.max(), rows.max()
    np.testing.assert_allclose(line.corners, [(left, top), (right, top), (right, bottom), (left, bottom)], atol=8)


@pytest.mark.parametrize("sway_px", [0, 6])
def test_a_sign_and_a_picture_on_the_wall_are_never_sure(search, sway_px):
    room = draw_room()
    write(room, "GARAGE FLOORS", 150, 170)
    stick(room)
    found = search(film(room, sway_px))
    assert not found.sure
    assert bool(find_times(found.doubtful, STICKER)) == (not sway_px)


def test_a_sudden_zoom_makes_no_overlay_of_a_picture_on_the_wall(search):
    room = draw_room()
    stick(room)
    assert not search([room] * 4 + [cv2.resize(room[45:225, 80:400], (480, 270))] * 4).sure


def test_a_sticker_that_stands_while_the_room_sways_is_sure(search):
    frames = film(draw_room(), 6)
    for frame in frames:
        stick(frame)
    assert find_times(search(frames).sure, STICKER) == (0, 3)


def test_a_sticker_that_comes_and_goes_late_in_a_shot_is_sure_for_that_time(search):
    frames = film(draw_room(), 0, 26)
    for frame in frames[17:21]:
        stick(frame)
    assert find_times(search(frames).sure, STICKER) == (8, 10.5)


def draw_beside_sticker(frame, colour):
    """Draw a grid that touches the sticker, and is several times larger."""
    frame[122:215, 315:410] = 90
    frame[122:215:10, 315:410] = frame[123:215:10, 315:410] = colour
    frame[122:215, 315:410:10] = frame[122:215, 316:410:10] = colour


def draw_crisp_sticker(frame):
    for radius in range(20, 0, -4):
        cv2.circle(frame, (350, 100), radius, (255, 255, 255) if radius % 8 else (0, 0, 0), -1)


def find_lowest_edge(found):
    return max(overlay.box.y1 for overlay in found if overlay.box.holds(STICKER.centre) or overlay.box.y0 > 100)


@pytest.mark.parametrize("sticker_frames", [20, 10])
def test_a_faint_thing_that_rests_beside_a_sticker_stays_out_of_its_box(search, sticker_frames):
    room = draw_room()
    draw_beside_sticker(room, 160)
    frames = film(room, 6, 20)
    frames[4:7, 116:222, 308:417] = room[116:222, 308:417]
    for frame in frames[:sticker_frames]:
        draw_crisp_sticker(frame)
    assert find_lowest_edge(search(frames, separates_scene=False).sure) > 200
    sure = search(frames).sure
    assert find_lowest_edge(sure) < 130
    assert find_times(sure, STICKER) == (0, min(9.5, sticker_frames / 2))


def test_a_crisp_graphic_that_appears_beside_a_sticker_is_sure(search):
    frames = film(draw_room(), 6, 20)
    for frame in frames[4:7]:
        draw_beside_sticker(frame, 255)
    for frame in frames:
        draw_crisp_sticker(frame)
    assert find_times(search(frames).sure, Box(315, 80, 410, 215)) == (1.5, 3.5)


def test_a_sticker_that_bounces_is_doubtful_or_left_to_the_probe(search):
    frames = film(draw_room(), 6)
    for at in (2, 3):
        stick(frames[at], 4 * at - 10)
    assert find_times(search(frames).doubtful, STICKER) == (0.5, 2)
    assert not find_times(search(frames, PatchProbe(WeightsConfig())).doubtful, STICKER)


def test_a_brief_caption_is_sure_and_its_place_stays_doubtful(search):
    frames = film(draw_room(), 6)
    caption = write(frames[3], "JUST ONE WORD", 155, 220)
    assert [find_times(each, caption) for each in search(frames)] == [(1, 2), (0, 3)]


@pytest.mark.parametrize(
    ("part", "box"), [(np.s_[:, -3:], Box(0, 267, 480, 270)), (np.s_[:, :, :2], Box(0, 0, 2, 270))]
)
def test_a_thin_strip_at_the_edge_is_doubtful(search, part, box):
    frames = film(draw_room(), 0, 2)
    assert search(frames) == ([], [])
    frames[part] = 240
    assert find_times(search(frames).doubtful, box)


def test_the_fit_finds_the_cue_that_decides(capsys):
    blank = TextOverlayFeatures(*[0.0] * len(TextOverlayFeatures._fields))
    print_fit([(maker, laid, blank._replace(moved=1 - laid)) for maker in "abc" for laid in (True, False) * 20])
    assert capsys.readouterr().out.count("1.00 of the overlays, 0.00 of the other lines") == 2


@pytest.mark.parametrize(
    ("box", "place"),
    [
        (Box(9, 11, 20.8, 21.2), np.s_[4:12, 4:11]),
        (Box(-9, -9, -5, 99), np.s_[0:20, 0:1]),
        (Box(70, 50, 80, 60), np.s_[19:20, 29:30]),
    ],
)
def test_a_box_has_at_least_one_px_inside_the_picture(box, place):
    assert box_to_slices(box, 0.5, (20, 30), margin=1) == place


@pytest.mark.parametrize("shape", [(16, 16), (21, 641), (641, 21)])
def test_black_frames_of_any_shape_have_no_overlays(search, shape):
    assert search(np.zeros((4, *shape, 3), np.uint8)) == ([], [])
