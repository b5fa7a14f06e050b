"""What a face worker makes of the windows of a clip; reading, models and encoding stand aside."""

from collections.abc import Callable
from types import SimpleNamespace
from typing import Any

import pytest

from faceloom.curation.execution import workers
from faceloom.curation.execution.workers import FaceWork
from faceloom.curation.extraction.drafts import Draft
from faceloom.curation.ledger import Decision
from faceloom.curation.rules.outcome import Failed, Kept, Rejected
from faceloom.curation.selection.selection import ChosenWindow, WindowSelection
from tests.curation.execution.candidates import CLIP, OF_CLIP, candidate, passed
from tests.curation.rules.example_statistics import GOOD
from tests.lean import lean


@pytest.fixture
def decide(monkeypatch: pytest.MonkeyPatch) -> Callable[..., FaceWork]:
    """A face stage that finds what it is told to find, and whose drafts of windows starting at ``broken`` fail."""

    def stage(found: WindowSelection | Rejected | Exception, broken: int | None = None, most: int = 4) -> FaceWork:
        class Pipeline:
            selection, decoder = WindowSelection(OF_CLIP), None

            def __init__(self, *_: object) -> None: ...

            def select_windows(self, *_: object) -> WindowSelection:
                if isinstance(found, Exception):
                    raise found
                return WindowSelection(OF_CLIP, found) if isinstance(found, Rejected) else found

            def extract(self, chosen: ChosenWindow, clock: Any) -> Draft:
                with clock.step("crop"):
                    if chosen.window.start == broken:
                        raise ValueError("a frame is missing")
                return Draft({}, {"clip_id": chosen.clip.clip_id})

        monkeypatch.setattr(workers, "VideoPipeline", Pipeline)
        monkeypatch.setattr(workers.LastSourceCache, "probe", lambda *_, **__: SimpleNamespace(photo=None))
        monkeypatch.setattr(workers.LocalSource, "read_checksum", lambda *_: "1:00000000")
        made = object.__new__(FaceWork)
        made._config = lean({"window": {"most": most}})
        made._tools = None  # type: ignore[assignment]
        return made

    return stage


def test_the_first_window_is_the_clip_of_the_manifest_and_each_other_a_clip_of_its_own_span(
    decide: Callable[..., FaceWork],
) -> None:
    found = passed(candidate(48, motion_score=2.0), candidate(0, motion_score=1.5), candidate(120, motion_score=1.0))

    decided = decide(found).decide(CLIP)

    first, second, third = (decision for decision, _ in decided)
    assert (first.clip, first.of_clip, first.window) == (CLIP, None, 0)
    # The source's first frame is time 0, so the span starts at 10 s and its 49 frames end 4 s and a frame later.
    assert (second.clip.t0_s, second.clip.t1_s) == pytest.approx((10.0, 14 + 1 / 12), abs=1e-6)
    assert (third.clip.t0_s, third.clip.t1_s) == pytest.approx((20.0, 24 + 1 / 12), abs=1e-6)
    assert [(d.of_clip, d.window) for d in (second, third)] == [(CLIP.clip_id, 1), (CLIP.clip_id, 2)]
    assert {d.clip.person_id for d in (second, third)} == {"ann"}
    assert [draft.meta["clip_id"] for _, draft in decided if draft] == [d.clip.clip_id for d, _ in decided]
    assert len({d.clip.clip_id for d, _ in decided}) == 3
    assert [d.statistics["motion_score"] for d, _ in decided] == [2.0, 1.5, 1.0]
    assert all(d.statistics["face_height_px"] == GOOD["face_height_px"] for d, _ in decided)


@pytest.mark.parametrize("number", [0, 1, 2])
def test_a_window_whose_sample_cannot_be_made_fails_alone(decide: Callable[..., FaceWork], number: int) -> None:
    found = passed(candidate(48), candidate(0), candidate(120))

    decided = decide(found, broken=found.chosen[number].window.start).decide(CLIP)

    outcome = decided[number][0].outcome
    assert isinstance(outcome, Failed)
    assert (outcome.stage, outcome.error) == ("crop", "ValueError")
    assert [(d.outcome, draft is not None, d.traceback) for i, (d, draft) in enumerate(decided) if i != number] == [
        (Kept(), True, None)
    ] * 2


def test_each_draft_is_handed_to_ray_by_itself_and_there_are_as_many_as_there_may_be(
    decide: Callable[..., FaceWork],
) -> None:
    decisions, *drafts = decide(passed(candidate(48), candidate(0)), most=3).decide_as_objects(CLIP)
    assert [draft and draft.meta["clip_id"] for draft in drafts] == [*(d.clip.clip_id for d in decisions), None]


@pytest.mark.parametrize("found", [Rejected("motion", 0.5, 1.0), ValueError("no moov atom")])
def test_a_clip_without_a_window_is_one_decision(decide: Callable[..., FaceWork], found: Rejected | Exception) -> None:
    (decisions, *drafts) = decide(found).decide_as_objects(CLIP)
    (decision,) = decisions
    assert isinstance(decision, Decision)
    assert (decision.clip, decision.of_clip, decision.window) == (CLIP, None, 0)
    assert decision.outcome == found if isinstance(found, Rejected) else isinstance(decision.outcome, Failed)
    assert (decision.traceback is None) == isinstance(found, Rejected)
    assert decision.traceback is None or decision.traceback.endswith("ValueError: no moov atom\n")
    assert drafts == [None] * 4
