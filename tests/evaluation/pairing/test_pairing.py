"""A man's motion on a picture of somebody else, and what must not pass for such a pair."""

import json
import os
from collections.abc import Callable, Iterator
from pathlib import Path

import cv2
import numpy as np
import pyarrow.parquet as pq
import pytest
from scipy.ndimage import uniform_filter1d

from bench.filtering.wearing import worn_by
from faceloom.animation.batch.results import TABLE, write_results
from faceloom.errors import UserError
from faceloom.evaluation.footage import of_file, of_frames
from faceloom.evaluation.pairing import runner
from faceloom.evaluation.pairing.agreement import best_agreement, compare
from faceloom.evaluation.pairing.candidates import Candidate, read_candidates
from faceloom.evaluation.pairing.config import PairsConfig
from faceloom.evaluation.pairing.runner import RULES, decide
from faceloom.evaluation.pairing.view import EVERY, FPS, View, view
from faceloom.evaluation.track import FaceTrack, FaceTracker
from faceloom.landmarks.extract import extract
from faceloom.landmarks.geometry import read_geometry
from faceloom.landmarks.landmarker import Landmarker
from tests import fetched
from tests.conftest import Run
from tests.videos import write

RATE = int(FPS)
GOOD = {
    "seconds": 3.4,
    "face_share": 1.0,
    "likeness": 0.4,
    "motion": 0.6,
    "agreement": 0.6,
    "offset_ms": -4.0,
    "expression": 0.07,
    "relative_pose_deg": 2.0,
    "lip_gap_correlation": 0.9,
}


@pytest.fixture(scope="module")
def talking() -> np.ndarray:
    """uint8 ``[50, 144, 176, 3]``: a man talks in a car."""
    return fetched.frames("demo/carphone_pristine.mp4")[:50]


@pytest.fixture(scope="module")
def worn(talking: np.ndarray, task_file: Path) -> np.ndarray:
    """As many frames of a woman who moves as he does."""
    landmarker, canonical = Landmarker(task_file), read_geometry(task_file)
    (first,) = of_file(fetched.model("demo/woman.mp4"), 1, 1)
    woman = cv2.resize(first, (320, 180), interpolation=cv2.INTER_AREA)
    face, driving = extract([woman], landmarker, canonical), extract(talking, landmarker, canonical)
    return np.stack(list(worn_by(woman, face, driving, canonical)))


@pytest.fixture(scope="module")
def look(task_file: Path) -> Callable[[np.ndarray], View]:
    faces = FaceTracker(task_file)
    return lambda frames: view(of_frames(np.ascontiguousarray(frames), FPS), faces)


def verdict(one: View, other: View) -> str:
    found = decide(compare(one, other), PairsConfig())
    return found.get("rule") or found["outcome"]


def taken(seen: View, frames: np.ndarray) -> View:
    """A video of these frames of another."""
    face = FaceTrack(**{name: values[frames] for name, values in vars(seen.face).items()})
    return View(face, seen.thumbnails[: -(-len(frames) // EVERY)])


def test_one_motion_on_two_faces_is_kept_but_not_if_one_is_late_nor_a_copy_however_it_was_changed(
    talking: np.ndarray, worn: np.ndarray, look: Callable[[np.ndarray], View]
):
    his, hers = look(talking), look(worn)
    assert verdict(hers, his) == verdict(his, hers) == "kept"
    frames = np.arange(len(his))
    late = taken(his, frames[3:])
    assert compare(hers, late)["offset_ms"] == pytest.approx(-125, abs=20)
    assert compare(late, hers)["offset_ms"] == pytest.approx(125, abs=20)
    config = PairsConfig(min_seconds=1.9)
    assert decide(compare(hers, late), config)["rule"] == "out_of_step"
    assert verdict(taken(hers, frames[::-1]), his) == "other_motion"
    assert verdict(taken(hers, 0 * frames), his) == "still"
    assert verdict(taken(hers, frames[:40]), his) == "too_short"
    changed = np.clip(talking[:, 4:, -6:4:-1] * [0.9, 0.75, 0.7] + 20, 0, 255).astype(np.uint8)
    assert verdict(look(changed), his) == "same_look"
    assert verdict(look(np.zeros((len(his), 64, 64, 3), np.uint8)), his) == "no_face"


@pytest.mark.parametrize("offset", [0, 2, -3, 7])
def test_an_offset_is_found_between_frames(offset: int):
    random = np.random.default_rng(0)
    fine = uniform_filter1d(random.normal(size=(900, 30)), 40, axis=0)  # ten values a frame
    shift = 10 * offset + 4
    one, other = fine[200:700:10], 3 * fine[200 - shift : 700 - shift : 10]
    agreement, found = best_agreement(one, other)
    assert found == pytest.approx(offset + 0.4, abs=0.2)
    assert agreement > 0.6


@pytest.mark.parametrize(
    ("rule", "change"),
    [
        ("too_short", {"seconds": 1.9}),
        ("no_face", {"face_share": 0.5}),
        ("same_look", {"likeness": 0.95}),
        ("still", {"motion": 0.01}),
        ("other_motion", {"agreement": -0.2}),
        ("out_of_step", {"offset_ms": -125.0}),
        ("other_lips", {"lip_gap_correlation": 0.1}),
        ("other_turns", {"relative_pose_deg": 20.0}),
    ],
)
def test_each_rule_rejects_with_its_value_and_its_limit(rule: str, change: dict[str, float]):
    assert decide(GOOD, PairsConfig())["outcome"] == "kept"
    assert decide(GOOD | {"lip_gap_correlation": None}, PairsConfig())["outcome"] == "kept"
    found = decide(GOOD | change, PairsConfig())
    (setting,) = (each.setting for each in RULES if each.name == rule)
    assert (found["outcome"], found["rule"], found["value"]) == ("rejected", rule, *change.values())
    assert found["threshold"] == getattr(PairsConfig(), setting)


# --- the command -----------------------------------------------------------------------------------------------------


def test_the_command_decides_each_pair_and_goes_on_where_it_ended(
    talking: np.ndarray, worn: np.ndarray, tmp_path: Path, run: Run, monkeypatch: pytest.MonkeyPatch
):
    write(tmp_path / "his.mp4", list(talking), rate=RATE)
    write(tmp_path / "hers.mp4", list(worn), rate=RATE)
    (tmp_path / "bad.mp4").write_bytes((tmp_path / "his.mp4").read_bytes()[:3000])
    (tmp_path / "table.csv").write_text(
        "target;driver\nhis.mp4;hers.mp4\nbad.mp4;his.mp4\nhis.mp4;his.mp4\nhis.mp4;hers.mp4\n"
    )
    out = tmp_path / "pairs.parquet"
    command = ("pairs", tmp_path / "table.csv", "--out", out, "--json", "--set", "workers=1")
    code, told, _ = run(*command)
    assert (code, json.loads(told)) == (
        0,
        {"pairs": 3, "kept": 1, "rejected": 1, "failed": 1, "rules": {"same_look": 1}},
    )
    rows = pq.read_table(out).to_pylist()
    assert [row["outcome"] for row in rows] == ["kept", "failed", "rejected"]
    assert (rows[0]["video"], rows[0]["driving"]) == (str(tmp_path / "his.mp4"), str(tmp_path / "hers.mp4"))
    assert "is truncated" in rows[1]["message"]
    assert all(fact in rows[2]["message"] for fact in ("look the same", "1.00", "maximum 0.87"))
    boxes = np.reshape(rows[0]["video_boxes"], (-1, 4))
    assert len(boxes) == 7
    assert ((boxes[:, 2:] - boxes[:, :2]) > 30).all()

    measured: list[Candidate] = []

    def apart(_work: object, items: list[Candidate], *_: object) -> list[None]:
        measured.extend(items)
        return [None] * len(items)

    monkeypatch.setattr(runner, "map_in_subprocesses", apart)
    # Only what failed is measured again, and another limit needs no measuring.
    code, told, _ = run(*command, "--set", "min_seconds=2.5")
    assert [each.video.name for each in measured] == ["bad.mp4"]
    assert json.loads(told)["rules"] == {"too_short": 2}
    assert "its process crashed" in pq.read_table(out)["message"][1].as_py()

    def interrupted(*_: object) -> Iterator[None]:
        yield None
        raise KeyboardInterrupt

    os.utime(tmp_path / "his.mp4", (0, 0))
    with monkeypatch.context() as patch:
        patch.setattr(runner, "map_in_subprocesses", interrupted)
        with pytest.raises(KeyboardInterrupt):
            runner.judge(read_candidates(tmp_path / "table.csv"), out, PairsConfig())
    assert len(pq.read_table(out)) == 1
    measured.clear()
    os.utime(tmp_path / "hers.mp4", (0, 0))
    run(*command)
    assert [each.video.name for each in measured] == ["his.mp4", "bad.mp4", "his.mp4"]


def test_the_videos_of_animate_are_found_by_name(tmp_path: Path):
    row = {"name": "her", "portrait": "b.png", "driving": "/talks/a.mp4", "seed": 0, "outcome": "animated"}
    write_results(tmp_path, [row], {})
    assert read_candidates(tmp_path / TABLE) == [Candidate(tmp_path / "her.mp4", Path("/talks/a.mp4"))]


@pytest.mark.parametrize(
    ("text", "told"),
    [
        ("video,driving\na.mp4,\n", "line 2, column driving is empty"),
        ("driving,seed\na.mp4,1\n", "has no column video"),
        ("video,driving\n", "has no pairs"),
    ],
)
def test_a_table_that_names_no_pairs_is_refused(tmp_path: Path, text: str, told: str):
    (tmp_path / "a.csv").write_text(text)
    with pytest.raises(UserError, match=told):
        read_candidates(tmp_path / "a.csv")
