"""Which measures still see a window that has broken a rule."""

from unittest.mock import MagicMock

import pytest

from faceloom import Measure
from faceloom.curation.clock import StepClock
from faceloom.curation.config import with_measures
from faceloom.curation.selection import window_judge
from tests.lean import lean


class Cover(Measure):
    statistics = {"time_s": ("s", "time in which a book's cover is shown")}

    def __call__(self, window):
        return {"time_s": 0.0}


@pytest.mark.parametrize(("given", "light", "seen"), [("cover", 200, True), ("cover", 1, False), (Cover, 1, True)])
def test_only_the_packaged_cover_skips_a_dark_window(monkeypatch, given, light, seen):
    for name in ("ShotViews", "replace", "get_audio_delay_ms"):
        monkeypatch.setattr(window_judge, name, MagicMock())
    cover, picture = MagicMock(return_value={"cover_time_s": 0}), MagicMock(return_value={"picture_light": light})
    cover.name, picture.name = "cover", "picture"
    config = with_measures(lean(), [given, "picture"])
    judge = window_judge.WindowJudge(None, None, None, {}, [cover, picture], config, StepClock())
    assert ("cover_time_s" in judge.run_measures(MagicMock())) == seen
