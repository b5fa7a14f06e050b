"""The gains on the audit page of a real build, compared with what a build with the suggested setting keeps."""

import re
import shlex
from collections import Counter

import numpy as np
import pytest

from faceloom.curation.ledger import read_ledger
from tests import videos
from tests.demo_man import man
from tests.e2e.command import BARE, CHEAP_SETTINGS, SMALL_FACES, faceloom
from tests.e2e.takedown_traces import sets

pytestmark = pytest.mark.e2e

# The long video runs forth and back, which would otherwise be rejected as a replay.
OPTIONS = ("--for", "musubi", *sets(*CHEAP_SETTINGS, *SMALL_FACES, "edits.replays=false"), *BARE)


def write_footage(folder):
    """Write videos that each lose time for one reason if a clip lasts 5.1 s. With ``--frames auto``, 2.6 s are enough."""
    frames, _ = man()  # 4 s
    wall = np.broadcast_to(np.array([40, 90, 200], np.uint8), frames.shape)
    parts_by_name = {
        "long.mp4": (frames, frames[::-1]),
        "short.mp4": (frames[:105],),
        "still_too_short.mp4": (frames[:45],),
        "two_shots.mp4": (frames, wall[:45]),
        "nobody.mp4": (wall, wall),
    }
    folder.mkdir()
    for name, parts in parts_by_name.items():
        videos.write(folder / name, list(np.concatenate(parts)), rate=30)
    return folder


def sum_kept_s(build):
    """Return the kept seconds of each video."""
    kept_s = Counter()
    for row in read_ledger(build / "dataset").to_pylist():
        for stretch in row["stretches"] or ():
            if stretch["outcome"] == "kept":
                kept_s[row["source_key"]] += stretch["t1_s"] - stretch["t0_s"]
    return kept_s


def read_gain_s(card, claim):
    (seconds,) = re.findall(rf"try: --frames auto {claim} ([\d.]+) s", card.inner_text())
    return float(seconds)


def test_each_card_shows_what_a_second_build_gains_from_its_footage(visit, tmp_path):
    first = tmp_path / "first"
    faceloom("build", write_footage(tmp_path / "footage"), "--out", first, *OPTIONS)
    visit.open(first / "audit.html")
    leftover = visit.page.locator(".reasons li:has(h3[title=leftover])")
    cards = {
        rule: visit.page.locator(f".card[data-rule={rule}]") for rule in ("too_short", "shot_too_short", "no_face")
    }

    _, *arguments = shlex.split(cards["too_short"].locator(".advice code").inner_text())
    assert arguments[0] == "build", "what-if cannot tell what footage without an analysis would give"
    faceloom(*arguments)
    gained_s = sum_kept_s(tmp_path / arguments[arguments.index("--out") + 1]) - sum_kept_s(first)
    assert gained_s.keys() == {"long.mp4", "short.mp4", "two_shots.mp4"}

    # The page rounds to a tenth of a second.
    assert read_gain_s(leftover, "would add about") == pytest.approx(gained_s["long.mp4"], abs=0.05)

    # The first build did not analyse these, so it knows only an upper bound. Clip lengths are 0.25 s apart.
    for rule, video in (("too_short", "short.mp4"), ("shot_too_short", "two_shots.mp4")):
        assert 0 <= read_gain_s(cards[rule], "may add at most") - gained_s[video] < 0.25, rule
        assert "would add" not in cards[rule].inner_text()
    assert "--frames" not in cards["no_face"].inner_text()
