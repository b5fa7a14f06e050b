"""Suggestions select again in few clips, and scale up by what the ledger says was lost."""

from dataclasses import replace

import pytest

from faceloom.audit.prediction.block import count_covered_seconds
from faceloom.audit.prediction.query import ReselectionQuery
from faceloom.audit.prediction.records import ReselectionTotals
from faceloom.builder.summary import gains
from faceloom.curation.manifest.clips import Clip
from faceloom.curation.reconfiguration import reconfigured
from tests.curation.ledgers import CONFIG, write_whole_dataset
from tests.curation.shows import show


@pytest.mark.parametrize(
    ("limit", "work_s", "clips", "gain"),
    [(50, 900, 6, [24, 0, 0]), (70, 200, 2, [24, 0, 0]), (70, 80, 0, [0, 0, 120]), (50, 80, 0, [0, 0, 0])],
)
def test_the_work_is_limited_and_goes_to_clips_that_lost_time(tmp_path, monkeypatch, limit, work_s, clips, gain):
    """Six clips take 90 s of work each, lose 20 s of a second person to a turn of 61°, and would win 4 s back."""
    told = {"turns": [(0, 0, 10, "kept"), (1, 0, 20, "yaw")], "tilts": [(0, 0, 20, "roll")]}
    blocks = [show(Clip("set", f"{name}{n}", "/nowhere.mp4"), *told[name]) for name in told for n in range(6)]
    write_whole_dataset(tmp_path / "set", blocks)
    tried = []

    def reselect(_dataset, block, questions, _taken_down):
        assert questions[0].each_person
        tried.extend(key[:-1] for key in block.clips["source_key"].to_pylist())
        return [(ReselectionTotals(seconds_after=4 * len(block.clips)), [])]

    monkeypatch.setattr(gains, "reselect_block", reselect)
    config = reconfigured(CONFIG, None, [f"motion.max_yaw_deg={limit}"])
    found = gains.estimate_gains(tmp_path / "set", [ReselectionQuery(config, frozenset({"yaw"}))], 240, work_s)
    assert (tried, found["gains"]) == (["turns"] * clips, [gain])


def test_a_part_of_the_ledger_stands_for_all_the_footage_of_its_clips(tmp_path, monkeypatch):
    """Six clips of 20 s would each win 4 s back. They change their size, so their durations say only 12 s."""
    rows = [show(Clip("set", f"clip{n}", "/nowhere.mp4"), (0, 0, 20, "yaw"))[0] for n in range(6)]
    write_whole_dataset(tmp_path / "set", [[replace(row, statistics={"duration_s": 12.0})] for row in rows])
    monkeypatch.setattr(gains, "_LEDGER_S", 20)
    monkeypatch.setattr(gains, "reselect_block", lambda *_: [(ReselectionTotals(seconds_after=4), [])])
    question = ReselectionQuery(reconfigured(CONFIG, None, ["motion.max_yaw_deg=70"]), frozenset({"yaw"}))
    assert gains.estimate_gains(tmp_path / "set", [question], 120, 900)["gains"] == [[24, 0, 0]]


def test_each_person_counts_in_full_and_time_without_anybody_once():
    spans = [(0, 4, 0), (3, 5, 0), (2, 6, 1), (0, 8, None)]
    assert [count_covered_seconds(spans, each_person=each) for each in (False, True)] == pytest.approx([8, 5 + 4 + 2])


def test_shots_that_were_too_short_to_be_analysed_give_no_sure_gain():
    leftover, short = (gains._RecoverableLoss(0, 0, 0, 10, 10, unseen_s, 1) for unseen_s in (0, 10))
    assert gains._extrapolate_gain(
        ReselectionTotals(seconds_after=8), [leftover], [leftover, leftover, short]
    ).seconds == (
        16,
        10,
        0,
    )
    assert gains._extrapolate_gain(ReselectionTotals(), [short], [short]).seconds == (0, 0, 0)
