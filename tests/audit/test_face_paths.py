"""Boxes and portraits are where the face is in the frame that is shown, for a man who walks through the image."""

import base64
import json
import re

import cv2
import numpy as np
import pytest

from faceloom.audit.page.page import write_page
from faceloom.audit.page.people import add_fallback_portraits
from faceloom.audit.page.timelines import build as _timelines
from faceloom.audit.page.timelines import thumbnails
from faceloom.audit.sheets.face_paths import FacePath, look_up_face_paths
from faceloom.review.media import renderer
from faceloom.review.media.jobs import MediaItem, MediaRequest
from tests.audit.curated_frames import CONFIG, curate_frames
from tests.curation.pipeline.edited_footage import FACE, FPS, HEIGHT, WIDTH, talk  # noqa: F401

FRAMES, ROOM_WIDTH = 120, 1100


def shift_px(time_s):
    """He waits for 2.4 s, and then walks off, so his median position is far from where he is at the end."""
    return 250 * max(0.0, time_s - 2.4)


@pytest.fixture(scope="module", params=[400, 130], ids=["skipped", "analysed"])
def walk(request, talk, task_file, tmp_path_factory):  # noqa: F811
    """A dataset without samples. His face is so small that the analysis is skipped, or only a little too small."""
    frames = np.full((FRAMES, HEIGHT, ROOM_WIDTH, 3), talk[0, 5, 5], np.uint8)
    for index, frame in enumerate(frames):
        left = round(shift_px(index / FPS))
        frame[:, left : left + WIDTH] = talk[0]
    character = CONFIG.character.model_copy(update={"min_face_px": request.param})
    return curate_frames(frames, tmp_path_factory.mktemp("walk"), CONFIG.model_copy(update={"character": character}))


def is_on_face(box, time_s):
    """Whether the centre of a box, in fractions of the frame, is in the middle half of his face."""
    return abs((box[0] + box[2]) / 2 * ROOM_WIDTH - FACE.centre[0] - shift_px(time_s)) < FACE.width / 4


def test_the_box_follows_the_face(walk):
    clip, root = walk
    paths = look_up_face_paths(root, 0, clip.clip_id)
    spans = [path.find_visible_span(*path.span_s) for path in paths]
    assert spans[-1][1] > 3
    for path, (t0_s, t1_s) in zip(paths, spans, strict=True):
        for time_s in np.linspace(t0_s + 0.05, t1_s - 0.05, 5):
            assert is_on_face(path.locate_face(time_s), time_s), time_s


def test_the_page_draws_the_box_and_cuts_the_portrait_for_the_frame_that_it_shows(walk, tmp_path, monkeypatch):
    monkeypatch.setattr("faceloom.audit.sources._map_in_readers", lambda work, items, *_: map(work, items))
    monkeypatch.setattr(thumbnails, "choose_frame_times", lambda rows, _: [min(3.3, row["t1_s"] - 0.1) for row in rows])
    pictured = []
    merge = _timelines.merge_thumbnails
    pack = _timelines.pack_timelines
    monkeypatch.setattr(_timelines, "merge_thumbnails", lambda *args: pictured.append(args[0]) or merge(*args))
    monkeypatch.setattr(_timelines, "pack_timelines", lambda *args: pictured.extend(args[:2]) or pack(*args))
    write_page(walk[1], tmp_path / "audit.html")

    example = re.search(r'"stretch":(\[.*?\])}', (tmp_path / "audit.html").read_text())[1]
    *_, face, is_located, time_s, _ = json.loads(example)
    assert is_located
    assert is_on_face(np.divide(face, 1000), time_s)

    pictures, sources, table = pictured
    assert max(time_s for time_s, _ in sources[0].frames.values()) > 3
    people = {"shown": [{"person": "man", "picture": None}]}
    stretches = thumbnails.iter_pictured_stretches(sources, table, pictures)
    add_fallback_portraits(people, ((row | {"person": "man"}, jpeg) for row, jpeg in stretches))
    portrait = cv2.imdecode(np.frombuffer(base64.b64decode(people["shown"][0]["picture"]), np.uint8), cv2.IMREAD_COLOR)
    blue, _, red = portrait[48:80, 48:80].mean(axis=(0, 1))
    assert red > blue + 15  # skin, and not the grey wall


def test_the_box_in_a_reviews_thumbnail_is_on_the_face(walk, tmp_path):
    clip, root = walk
    path = look_up_face_paths(root, 0, clip.clip_id)[-1]
    t0_s, t1_s = path.find_visible_span(3.0, 4.0)
    item = MediaItem(0, clip.clip_id, t0_s, t1_s, path.face)
    frame = cv2.imread(
        str(renderer.make_media_file(MediaRequest(root, tmp_path / "export", "still", item, tmp_path)).path)
    )
    _, columns = np.nonzero(np.abs(frame.astype(int) - renderer._FACE_BOX_RGB[::-1]).max(axis=2) < 60)
    assert is_on_face(np.array([columns.min(), 0, columns.max()]) / frame.shape[1], (t0_s + t1_s) / 2)


def test_there_is_no_box_while_the_face_is_lost():
    path = FacePath((0, 0, 1, 1), (0, 9), np.array([1.0, 2.0, 6.0]), np.array([[0.0] * 4, [0.5] * 4, [0.9] * 4]))
    assert [path.locate_face(time_s) for time_s in (0.5, 1.5, 4.0, 6.05)] == [None, (0.25,) * 4, None, (0.9,) * 4]
    assert [path.find_visible_span(*span) for span in ((0, 9), (3, 5), (3, 6.1))] == [(0.9, 2.1), None, (5.9, 6.1)]
