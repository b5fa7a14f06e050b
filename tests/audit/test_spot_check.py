"""Spot checks of made-up datasets whose true shares are known."""

import re
from collections import Counter
from functools import cache
from math import comb

import numpy as np
import pyarrow.parquet as pq
import pytest

from faceloom.curation.card.card import update_card
from faceloom.curation.manifest.clips import Clip
from faceloom.curation.rules.outcome import Kept
from faceloom.shards.contents.table import SampleTable
from faceloom.shards.decisions.decisions import ReviewDecision, append_decisions, read_decisions
from faceloom.shards.decisions.spot_checks import compute_confidence_interval, describe_spot_check, list_spot_checks
from tests.audit.reviews import answer, draw
from tests.curation.datasets import blank_sample, write_dataset
from tests.curation.large_ledgers import as_built, in_fragments, write_fragments
from tests.curation.shows import show
from tests.takedown.datasets import take
from tests.takedown.recognised_people import crops, make  # noqa: F401 - a fixture


def read_card(root):
    update_card(root)
    return (root / "README.md").read_text("utf-8")


def measure_coverage(root, clips, draws):
    """For several shares of bad sources: how often the printed interval holds the share of fit clips."""
    write_fragments(root, in_fragments(as_built(2000, clips_per_source=6), 2000), {"character": {"each": True}})
    kept = pq.read_table(root / "ledger", columns=["clip_id", "source_key"], filters=[("outcome", "=", "kept")])
    source, rng = np.unique(kept["source_key"], return_inverse=True)[1], np.random.default_rng(0)
    worlds = [rng.random(len(kept)) < np.where(source < bad * source.max(), 0.1, 0.99) for bad in (0.02, 0.1, 0.5)]
    rows, held = {clip: row for row, clip in enumerate(kept["clip_id"].to_pylist())}, np.zeros(len(worlds))
    for seed in range(draws):
        lines = draw(root, clips, seed)
        asked = [each for each in lines if each.of == "clip"]
        for at, is_fit in enumerate(worlds):
            marks = answer(asked, lambda each, is_fit=is_fit: "fit" if is_fit[rows[each.places[0].sample]] else "unfit")
            told = next(describe_spot_check(*list_spot_checks(lines + marks), str))
            low, high = map(int, re.search(r"\((\d+) to (\d+) %\)", told).groups())
            held[at] += low <= 100 * is_fit.mean() <= high
    return held / draws


def test_the_interval_holds_the_true_share_although_faults_cluster_by_source(tmp_path):
    assert measure_coverage(tmp_path, 20, 80).min() >= 0.93


@pytest.mark.parametrize(("population", "drawn"), [(12, 10), (300, 40), (5_000_000, 100)])
def test_the_interval_holds_any_true_share_in_95_of_100_draws(population, drawn):
    bounds = cache(lambda fit: compute_confidence_interval(fit, drawn - fit, 0, population))
    for good in {round(share * population) for share in np.linspace(0, 1, 101)}:
        holding = (fit for fit in range(drawn + 1) if bounds(fit)[0] <= good / population <= bounds(fit)[1] + 1e-12)
        ways = sum(comb(good, fit) * comb(population - good, drawn - fit) for fit in holding)
        assert ways / comb(population, drawn) >= 0.95


def test_in_a_large_dataset_it_is_no_wider_than_that_of_clopper_and_pearson():
    for population in (None, 5_000_000):
        assert compute_confidence_interval(91, 9, 0, population) == pytest.approx((0.8360, 0.9580), abs=1e-4)


@pytest.fixture
def dataset(tmp_path):
    """Four clips. The yaw costs 3,000 s, the roll 1,000 s in short stretches, and the blur 2 s beside the clips."""
    told = {
        "a.mp4": [*((0, t, t + 3, "kept") for t in (0, 3, 6, 9)), (1, 0, 14, "blurred"), (0, 14, 3014, "yaw")],
        "b.mp4": [*((0, t, t + 2, "roll") for t in range(0, 1000, 2)), (0, 1000, 2000, "limit")],
    }
    blocks = [show(Clip("set", name, f"/nowhere/{name}"), *stretches) for name, stretches in told.items()]
    files = {"video.mp4": b"\0\0\0\x18ftyp", "face.jpg": b"\xff\xd8\xff", "reference.jpg": b"\xff\xd8\xff"}
    samples = {row.clip: blank_sample(row.clip) | files for row in blocks[0] if row.outcome == Kept()}
    write_dataset(tmp_path, blocks, samples)
    return tmp_path


def test_rejected_seconds_are_drawn_by_length_and_look_like_clips(dataset, monkeypatch):
    monkeypatch.setattr("faceloom.shards.contents.ledger_table.BATCH_ROWS", 1)
    first, *lines = draw(dataset, 600)
    rules = Counter(each.rule for each in lines)
    assert (first.check.of_seconds, rules[None], rules.total()) == (4002, 4, 304)
    assert (rules["yaw"], rules["roll"]) == pytest.approx((225, 75), abs=20)
    shown = np.array([each.check.shown_s for each in lines])
    assert np.diff(shown) == pytest.approx(3)
    assert np.median(shown[[each.rule == "yaw" for each in lines]]) == pytest.approx(1500, abs=300)
    assert any(each.rule for each in lines[:4])
    append_decisions(dataset, [first, *lines, *answer(lines, lambda each: "fit" if each.rule == "roll" else "unfit")])
    lost_min = 4002 * rules["roll"] / 300 / 60
    assert f"about {lost_min:.0f} min of usable footage was rejected, by these filters: head tilted (" in read_card(
        dataset
    )


def test_browsing_leaves_the_figure_and_a_second_check_hides_no_finished_one(dataset):
    first, *lines = draw(dataset, 5)
    bad = next(each for each in lines if each.of == "clip")
    append_decisions(dataset, [first, *lines, *answer(lines, lambda each: "unfit" if each is bad else "fit")])
    append_decisions(dataset, [ReviewDecision(action="keep", of="clip", places=bad.places)])
    figure = "75 % usable, based on 4 samples drawn at random from the 4 used for training."
    assert (figure in read_card(dataset), "has changed" in read_card(dataset)) == (True, False)
    append_decisions(dataset, [ReviewDecision(action="drop", of="clip", places=bad.places)])
    assert (figure in read_card(dataset), "has changed" in read_card(dataset)) == (True, True)

    first, *lines = draw(dataset, 5)
    skipped = next(each for each in lines if each.of == "clip")
    assert bad.places not in [each.places for each in lines]
    marks = answer(lines, lambda each: "skip" if each is skipped else "fit")
    append_decisions(dataset, [first, *lines, *marks[:-1]])
    assert (figure in read_card(dataset), "unfinished: 5 of 6" in read_card(dataset)) == (True, True)
    append_decisions(dataset, marks[-1:])
    assert figure not in read_card(dataset)
    assert re.search(
        r"100 % usable \(66 to 100 %\), based on 2 samples.*spot check 2 of 2", read_card(dataset), re.DOTALL
    )


def test_a_takedown_removes_the_persons_items_and_does_not_raise_the_lower_bound(tmp_path):
    root = make(tmp_path / "dataset")
    first, *lines = draw(root, 100)
    marks = answer(lines, lambda each: "unfit" if each.places[0].source == "named.mp4" else "fit")
    append_decisions(root, [first, *lines, *marks])
    before = int(re.search(r"(\d+) % usable, based on", read_card(root))[1])
    take([root])
    staying = set(SampleTable(root).read(["clip_id"], scope="stored")["clip_id"].to_pylist())
    assert {each.places[0].sample for each in read_decisions(root) if each.of == "clip"} == staying
    assert "named.mp4" not in (root / "decisions.jsonl").read_text()
    card = (root / "README.md").read_text("utf-8")
    assert int(re.search(r"usable \((\d+) to", card)[1]) <= before < 100
    assert "has changed" in card
