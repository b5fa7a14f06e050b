import math
from typing import Any

import numpy as np
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from faceloom.curation.config import CurationConfig
from faceloom.curation.ledger import Decision
from faceloom.curation.manifest.clips import Clip
from faceloom.curation.rules.outcome import Failed, Kept
from faceloom.curation.rules.redecide import (
    FAILED,
    KEPT,
    NO_RULE,
    REJECTED,
    UNKNOWN,
    read_recorded_decisions,
    redecide,
    statistic_columns,
)
from faceloom.curation.rules.statistics import STATISTICS
from faceloom.curation.rules.table import RULES, first_failure
from tests.curation.ledgers import CONFIG, ledgers, table_of
from tests.curation.rules.example_statistics import GOOD
from tests.lean import lean


def strict(**motion: Any) -> CurationConfig:
    return lean({"motion": motion})


@settings(max_examples=50)
@given(ledgers)
def test_under_its_own_configuration_a_ledger_is_what_it_was(rows: list[Decision]) -> None:
    table = table_of(rows)
    before = read_recorded_decisions(table)
    now = redecide(statistic_columns(table), before.outcome, CONFIG)
    for name in ("outcome", "rule", "value", "threshold"):
        np.testing.assert_array_equal(getattr(now, name), getattr(before, name))


@settings(max_examples=50)
@given(ledgers, st.floats(5, 90), st.sampled_from(["any", "all"]))
def test_every_row_is_decided_as_a_worker_would_from_its_statistics(
    rows: list[Decision], max_yaw_deg: float, mode: str
) -> None:
    config = strict(max_yaw_deg=max_yaw_deg, mode=mode)
    table = table_of(rows)
    now = redecide(statistic_columns(table), read_recorded_decisions(table).outcome, config)
    for i, row in enumerate(rows):
        failure = first_failure(row.statistics, config)
        if isinstance(row.outcome, Failed):
            assert (now.outcome[i], now.rule[i]) == (FAILED, NO_RULE)
        elif failure is not None:
            assert (now.outcome[i], RULES[now.rule[i]].name) == (REJECTED, failure.rule)
            assert (now.value[i], now.threshold[i]) == (failure.value, failure.threshold)
        else:
            assert now.outcome[i] == (KEPT if row.outcome == Kept() else UNKNOWN)
            assert math.isnan(now.value[i])


def test_a_clip_that_was_never_measured_to_its_end_is_unknown_and_not_kept() -> None:
    clip = Clip("set", "a.mp4", "/a.mp4")
    known = {name: value for name, value in GOOD.items() if STATISTICS[name].scope in ("probe", "census")}
    known["face_height_px"] = 60.0
    rejected = first_failure(known, CONFIG)
    assert rejected is not None
    table = table_of([Decision(clip, rejected, known)])
    relaxed = lean({"character": {"min_face_px": 50}})
    now = redecide(statistic_columns(table), read_recorded_decisions(table).outcome, relaxed)
    assert now.outcome.tolist() == [UNKNOWN]


def test_a_ledger_from_before_a_statistic_was_known_passes_its_rules_over() -> None:
    table = table_of([Decision(Clip("set", "a.mp4", "/a.mp4"), Kept(), dict(GOOD))]).drop_columns(["yaw_p95_deg"])
    now = redecide(statistic_columns(table), read_recorded_decisions(table).outcome, strict(max_yaw_deg=1))
    assert now.outcome.tolist() == [KEPT]


@pytest.mark.parametrize("rows", [0, 3])
def test_a_ledger_of_any_length_is_decided(rows: int) -> None:
    table = table_of([Decision(Clip("set", f"{i}", "/a.mp4"), Kept(), dict(GOOD)) for i in range(rows)])
    now = redecide(statistic_columns(table), read_recorded_decisions(table).outcome, CONFIG)
    assert now.outcome.tolist() == [KEPT] * rows
