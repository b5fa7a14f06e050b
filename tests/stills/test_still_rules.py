"""The crop and the rules of a still."""

from contextlib import closing
from dataclasses import replace
from types import SimpleNamespace

import cv2
import numpy as np
import pytest

from faceloom.config import load
from faceloom.curation.character.config import CensusConfig
from faceloom.curation.character.faces import FaceFinder
from faceloom.curation.config import CurationConfig
from faceloom.landmarks.landmarker import Box
from faceloom.stills.checks import StillChecker, Unfit, check_face
from faceloom.stills.cropping import choose_clear_region, choose_crop
from faceloom.stills.frames import StillCandidate
from faceloom.stills.loops import choose_loop_times, find_loops
from faceloom.stills.variety import StillCandidateQueue, are_near_duplicates, make_scene_thumbnail
from tests import fetched
from tests.lean import lean

FACE = Box(900, 300, 1060, 500)


def frame(face_track="a", **statistics):
    usual = dict.fromkeys(("yaw_deg", "pitch_deg", "roll_deg", "smile", "lip_gap", "blink"), 0.0)
    picture = SimpleNamespace(box=FACE), (1920, 1080), (0, 0, 1920, 1080)
    return StillCandidate(
        {"lane_id": face_track, "source_key": "x"}, 1.0, *picture, (), (), usual | {"face_height_px": 200} | statistics
    )


def test_a_crop_has_the_whole_face_and_none_of_the_boxes():
    found = 0
    for corners in np.random.default_rng(0).integers(0, (1920, 1080), (100, 4, 2)).tolist():
        boxes = [Box(x, y, x + 200, y + 80) for x, y in corners]
        room = choose_clear_region(Box(0, 0, 1920, 1080), FACE, boxes, 320)
        for turn in (None, 0, 1, 2) if room else ():
            x0, y0, x1, y1 = choose_crop(room, FACE, turn)
            assert (0 <= x0 < 900, 1060 < x1 <= 1920, 0 <= y0 < 300, 500 < y1 <= 1080) == (True,) * 4
            assert not any(map(Box(x0, y0, x1, y1).iou, boxes))
            found += 1
    assert found > 200


@pytest.mark.parametrize(
    ("rule", "unfit"),
    [
        ("eyes_closed", frame(blink=0.7)),
        ("face_too_small", frame(face_height_px=30)),
        ("head_cut_off", replace(frame(), content=(0, 320, 1920, 760))),
        ("other_face", replace(frame(), others=[Box(1070, 300, 1230, 500)])),
    ],
)
def test_an_unfit_frame_has_its_rule(rule, unfit):
    with pytest.raises(Unfit, match=rule):
        check_face(unfit, lean())


def test_the_most_different_frame_is_next_and_the_same_pose_never():
    first, _, turned, elsewhere = frames = frame(), frame(yaw_deg=3), frame(yaw_deg=30), frame("b", yaw_deg=-30)
    queue, order = StillCandidateQueue(frames), []
    while each := queue.pop():
        order.append(each)
        queue.record_attempt({**each.face_track, "outcome": "kept", "statistics": each.statistics})
    assert order == [first, elsewhere, turned]


def test_the_shoulder_of_a_neighbour_is_left_out():
    room = check_face(replace(frame(), others=[Box(1400, 300, 1560, 500)]), lean())
    assert room.x1 < 1400 - 160


def test_only_one_pose_in_one_scene_is_nearly_the_same():
    def still(grey, time_s=1.0, **pose):
        look = make_scene_thumbnail(np.full((1080, 1920, 3), grey, np.uint8), FACE)
        return {"look": look, "source_key": str(grey), "time_s": time_s, "statistics": frame(**pose).statistics}

    assert are_near_duplicates(still(100), still(103, yaw_deg=18))
    assert not are_near_duplicates(still(100), still(103, yaw_deg=30))
    assert not are_near_duplicates(still(100), still(160))
    close, wide = {"width": 512, "height": 512}, {"width": 1280, "height": 720}
    assert are_near_duplicates(still(100) | close, still(103, yaw_deg=30) | close)
    assert not are_near_duplicates(still(100) | close, still(103, yaw_deg=30) | wide)
    assert not are_near_duplicates(still(100, None), still(103, None, yaw_deg=18))


def test_a_caption_is_cropped_out_and_a_soft_or_covered_face_is_rejected(task_file):
    picture = fetched.frames("demo/woman.mp4")[290]
    with closing(FaceFinder(task_file, CensusConfig())) as finder:
        picture = np.pad(picture, ((0, 160), (0, 0), (0, 0)), "edge")
        (face,) = finder.census(picture)
        (smile,) = finder.census(smiling := fetched.frames("demo/woman.mp4")[408])
    height, width = picture.shape[:2]
    photo = replace(frame(), time_s=None, face=face, size=(width, height), content=(0, 0, width, height))
    checker = StillChecker(load(CurationConfig, "build"))

    def crop(shown, *stickers):
        return checker.crop(photo, shown, checker.find_clear_region(photo, [shown], {}, *stickers), 0, {})

    assert crop(picture)[3] == height
    assert crop(picture, lambda: [Box(0, height - 90, width, height)])[3] == height - 90

    assert checker.find_clear_region(
        replace(frame(), face=smile, size=(640, 360), content=(0, 0, 640, 360)), [smiling], {}
    )

    captioned, covered = picture.copy(), picture.copy()
    for colour, thickness in (((0, 0, 0), 9), ((255, 255, 255), 3)):
        cv2.putText(captioned, "and then I told them", (width // 5, height - 30), 0, width / 550, colour, thickness)
    assert crop(captioned)[3] < height - 50
    mouth = (face.points[13, :2] * photo.size).astype(int).tolist()
    cv2.circle(covered, mouth, int(0.3 * face.box.width), (20, 20, 20), -1)
    soft = cv2.GaussianBlur(picture, None, face.box.height / 50)
    for rule, spoilt in {"cover_on_face": covered, "blurred|detail": soft}.items():
        with pytest.raises(Unfit, match=rule):
            crop(spoilt)


@pytest.mark.parametrize("period", [13, 48])
def test_a_sticker_is_known_by_its_loop_unless_the_whole_video_loops(period):
    real = [cv2.resize(each, (400, 400)) for each in fetched.frames("demo/woman.mp4")[:117]]
    face, stuck = Box(150, 120, 250, 260), np.stack(real)
    for at, picture in enumerate(stuck):
        picture[20:80, 310:380] = 128 + 100 * np.sin(np.arange(70) / 3 + 2 * np.pi * at / period)[:, None]
    (found,) = find_loops(stuck, face)
    assert all(map(found.holds, [(310, 20), (379, 79)]))
    assert found.area < 3 * 60 * 70
    assert find_loops(real, face) == []
    assert find_loops([np.roll(real[0], 8 * (at % period), 1) for at in range(117)], face) == []


@pytest.mark.parametrize(("time_s", "t1_s", "start_s"), [(10.5, 11, 10), (15, 30, 14), (19, 20, 16)])
def test_loops_are_looked_for_within_the_shot(time_s, t1_s, start_s):
    times_s = choose_loop_times(time_s, 10, t1_s)
    assert start_s == times_s[0] < time_s < times_s[-1] < t1_s
