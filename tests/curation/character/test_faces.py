from collections.abc import Callable
from dataclasses import replace
from pathlib import Path
from unittest.mock import Mock

import cv2
import numpy as np
import pytest
from pydantic import ValidationError

from faceloom.config import load
from faceloom.curation.analysis.census_scan import scan_census_frames
from faceloom.curation.character.config import CensusConfig, CharacterConfig
from faceloom.curation.character.faces import FaceFinder
from faceloom.curation.character.main_person import (
    face_height_px,
    find_cast,
    find_contested_frames,
    is_second_character_tolerated,
)
from faceloom.curation.config import CurationConfig
from faceloom.landmarks.landmarker import Box, Face, Region
from tests.curation.conftest import Place


def backdrop(seed: int, height: int = 720, width: int = 1280) -> np.ndarray:
    """Texture of several sizes, as busy as a street and without a face."""
    rng = np.random.default_rng(seed)
    noise = sum(
        cv2.resize(
            rng.random((height // size, width // size, 3), np.float32), (width, height), interpolation=cv2.INTER_CUBIC
        )
        for size in (4, 12, 40)
    )
    return cv2.normalize(noise, None, 40, 215, cv2.NORM_MINMAX).astype(np.uint8)


@pytest.mark.parametrize("bad", [{"fps": 0}, {"tiles": -1}, {"overlap": 1.0}])
def test_settings_that_look_at_nothing_are_refused(bad: dict[str, float]) -> None:
    with pytest.raises(ValidationError):
        CensusConfig.model_validate(bad)


def test_an_overlap_alone_means_the_tiles_of_the_first_release() -> None:
    assert load(CurationConfig, "cpu", ["census.overlap=0.5"]).census == CensusConfig(tiles=4, overlap=0.5)
    assert CensusConfig(tiles=3, overlap=0.5).tiles == 3
    assert CensusConfig.model_validate(CensusConfig().model_dump()).searches_squares
    with pytest.raises(ValidationError, match="overlap has no effect with tiles: 0"):
        CensusConfig(tiles=0, overlap=0.5)


# The census, on real models.


@pytest.mark.parametrize("share", [0.10, 0.15, 0.30])
@pytest.mark.parametrize("tiles", [0, 4])
def test_a_face_is_found_wherever_it_is_from_a_tenth_of_the_height(
    tiles: int, share: float, task_file: Path, place: Place
) -> None:
    finder = FaceFinder(task_file, CensusConfig(tiles=tiles))
    for seed, (x, y) in enumerate([(230, 230), (640, 360), (1030, 490), (425, 250), (855, 480)]):
        frame = backdrop(seed)
        place(frame, x, y, share * 720)
        (face,) = finder.census(frame)
        assert face_height_px(face.points, 1280, 720) == pytest.approx(share * 720, rel=0.06)
        assert face.box.holds((x, y))
        assert face.blendshapes.shape == (52,)


def test_a_head_on_a_full_body_in_a_tall_frame_is_found(finder: FaceFinder, place: Place) -> None:
    frame = backdrop(3, 1920, 1080)
    cv2.rectangle(frame, (380, 420), (700, 1800), (60, 70, 110), -1)
    place(frame, 540, 330, 192)
    (face,) = finder.census(frame)
    assert face_height_px(face.points, 1080, 1920) == pytest.approx(192, rel=0.06)


def test_small_and_large_faces_are_counted_once_each_largest_first(finder: FaceFinder, place: Place) -> None:
    frame = backdrop(5)
    place(frame, 300, 330, 300)
    place(frame, 800, 200, 110)
    place(frame, 1100, 500, 80)
    faces = finder.census(frame)
    heights = [float(face_height_px(face.points, 1280, 720)) for face in faces]
    assert heights == pytest.approx([300, 110, 80], rel=0.06)


def upside_down(face: Face) -> Face:
    """As a hand may be seen in the mirror image of one that was taken for a face: at the same place, but another."""
    points = face.points.copy()
    points[:, 1] = points[:, 1].min() + points[:, 1].max() - points[:, 1]
    return replace(face, points=points)


@pytest.mark.parametrize("seen", [lambda faces: [], lambda faces: [upside_down(face) for face in faces]])
def test_beside_a_face_only_what_is_the_same_one_in_its_mirror_image_is_another(
    seen: Callable[[list[Face]], list[Face]], finder: FaceFinder, place: Place, monkeypatch: pytest.MonkeyPatch
) -> None:
    frame = backdrop(5)
    place(frame, 300, 330, 300)
    place(frame, 800, 200, 110)
    assert len(finder.census(frame)) == 2
    faces = finder.landmarker.faces

    def of_mirror_images(picture: np.ndarray, region: Region, min_px: int = 0) -> list[Face]:
        found = faces(picture, region, min_px)
        return seen(found) if picture.strides[1] < 0 else found

    monkeypatch.setattr(finder.landmarker, "faces", of_mirror_images)
    (face,) = finder.census(frame)
    assert face.box.holds((300, 330))


def test_no_face_is_invented(finder: FaceFinder, street: np.ndarray) -> None:
    assert [finder.census(backdrop(seed)) for seed in range(3)] == [[], [], []]
    looks = {i: len(finder.census(street[i])) for i in range(0, 250, 12)}
    assert {i for i, faces in looks.items() if faces} <= {36}  # where a man does look out of the picture


def test_two_faces_side_by_side_are_contested_in_every_look(finder: FaceFinder, man: np.ndarray) -> None:
    both = np.concatenate([man, man[:, :, ::-1]], axis=2)[::15]
    census = find_cast(np.arange(len(both)) / 2, [finder.census(frame) for frame in both])
    contest = find_contested_frames(census, both.shape[1] * both.shape[2], CharacterConfig())
    assert contest.all()
    assert not is_second_character_tolerated(contest, CharacterConfig())


def test_a_result_does_not_depend_on_what_was_seen_before(finder: FaceFinder, man: np.ndarray) -> None:
    (first,) = finder.census(man[0])
    for frame in man[10:40:10]:
        finder.census(frame)
    (again,) = finder.census(man[0])
    np.testing.assert_array_equal(first.points, again.points)


def test_following_finds_the_face_that_is_expected_and_no_other(
    finder: FaceFinder, place: Place, man: np.ndarray
) -> None:
    frame = backdrop(8)
    place(frame, 400, 360, 200)
    place(frame, 800, 360, 200)
    left, right = sorted(finder.census(frame), key=lambda face: face.box.x0)
    for face in (left, right):
        moved = Box(face.box.x0 + 30, face.box.y0 - 20, face.box.x1 + 30, face.box.y1 - 20)
        followed = finder.follow(frame, moved)
        assert followed is not None
        assert followed.box.iou(face.box) > 0.9
    assert finder.follow(frame, Box(550, 30, 650, 130)) is None
    assert finder.follow(frame, Box(-400, -400, -300, -300)) is None


@pytest.mark.parametrize(
    ("counts", "searches", "mirrors"), [("11111", 3, 0), ("1112211", 6, 2), ("12", 2, 1), ("2222", 4, 2)]
)
def test_skimming_finds_the_same_faces_with_less_work(counts, searches, mirrors, finder, place, monkeypatch):
    shown = {"1": np.full((720, 1280, 3), 120, np.uint8)}
    place(shown["1"], 400, 330, 300)
    shown["2"] = shown["1"].copy()
    place(shown["2"], 1000, 200, 90)
    expected = {count: [face.box for face in finder.census(frame)] for count, frame in shown.items()}
    assert [*map(len, expected.values())] == [1, 2]
    for name in ("_detect_in_squares", "_same_in_mirror_image"):
        monkeypatch.setattr(finder, name, Mock(wraps=getattr(finder, name)))

    looks = scan_census_frames(
        map(shown.get, counts), np.arange(len(counts)), finder, None, CharacterConfig(), skim=True
    )

    assert [[face.box for face in faces] for faces in looks.faces] == [expected[count] for count in counts]
    assert (finder._detect_in_squares.call_count, finder._same_in_mirror_image.call_count) == (searches, mirrors)


def test_skimming_goes_back_for_a_silhouette(finder, man):
    frames, back = [*man[:7]], Box(0, 0, 9, 9)
    shown = {id(frame): [back] for frame in frames[3:5]}
    silhouettes = Mock(find_other_people=Mock(wraps=lambda frame, faces: {id(faces[0]): shown.get(id(frame), [])}))

    looks = scan_census_frames(frames, np.arange(7), finder, silhouettes, CharacterConfig(), skim=True)

    assert [len(looks.silhouettes[id(face)]) for (face,) in looks.faces] == [0, 0, 0, 1, 1, 0, 0]
    assert silhouettes.find_other_people.call_count == 6
