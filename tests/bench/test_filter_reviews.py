"""Reviewed clips as labels of the benchmark of the filters. What the face stage makes of a clip is made up here."""

from collections.abc import Sequence
from pathlib import Path

import pytest

from bench.filtering import filters
from bench.filtering.filter_labels import Result
from bench.filtering.filter_runs import Footage, digest
from faceloom.curation.measure import hands
from faceloom.errors import UserError
from tests.lean import lean

REVIEWS = """clip_id,source,start,end,outcome,reason,verdict,note
a1,a.mp4,0,,kept,,right,
a2,b/c.mp4,1.5,4,rejected,yaw,wrong,
a3,b/c.mp4,4,8,rejected,yaw,right,
a4,b/c.mp4,8,9,kept,,wrong,hand: at the mouth
a5,b/c.mp4,9,12,kept,,wrong,
"""


def test_the_clips_of_a_review_are_judged_by_what_was_said_of_them(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    labels = tmp_path / "reviews.csv"
    labels.write_text(REVIEWS, "utf-8")
    with pytest.raises(UserError, match=r"a\.mp4 does not exist; name the folder"):
        filters.look_at_reviews(labels, tmp_path, lean(), tmp_path, 1)
    (tmp_path / "b").mkdir()
    for name in ("a.mp4", "b/c.mp4"):
        (tmp_path / name).write_bytes(b"")

    def look(footage: Sequence[Footage], *_: object) -> tuple[dict[str, Result], dict[str, str]]:
        spans = [(Path(each.path).name, each.clip.t0_s, each.clip.t1_s) for each in footage]
        assert spans == [("a.mp4", 0, None), *(("c.mp4", *span) for span in ((1.5, 4), (4, 8), (8, 9), (9, 12)))]
        made = [("rejected", "yaw"), ("kept", ""), ("rejected", "roll"), ("rejected", "hand"), ("rejected", "roll")]
        results = [Result(outcome, because, None, None, {}, ()) for outcome, because in made]  # type: ignore[arg-type]
        return {each.name: result for each, result in zip(footage, results, strict=True)}, {}

    monkeypatch.setattr(filters, "look_at_videos", look)
    judged = filters.look_at_reviews(labels, tmp_path, lean(), tmp_path, 1)
    assert [each.finding for each in judged] == ["lost", "right", "another rule", "right", "right"]
    assert not filters.report(judged)


def test_verdicts_are_forgotten_when_the_code_that_decides_changes(tmp_path, monkeypatch):
    before = digest("a clip")
    (tmp_path / "hands.py").write_text("another rule")
    monkeypatch.setattr(hands, "__file__", str(tmp_path / "hands.py"))
    assert digest("a clip") != before
