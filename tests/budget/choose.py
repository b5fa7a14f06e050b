"""Chooses the tests of ``make test`` from a recorded run, and writes the others into ``deferred.txt``.

    PYTEST_ADDOPTS=--record=FOLDER make test-all && .venv/bin/python -m tests.budget.choose FOLDER

It takes ``ALWAYS`` and the cheap tests. Then it takes the test that adds most per second, until the budget is spent.
A test that came with a recent fix counts for more.
"""

import json
import sys
from collections.abc import Collection, Iterable, Mapping, Sequence
from pathlib import Path
from typing import NamedTuple

import numpy as np
from scipy.sparse import csr_array

from tests.budget.deferring import write_deferred
from tests.budget.regressions import find_regression_tests

ALWAYS = (
    # The steps of the paper.
    *(f"tests/curation/{step}/" for step in ("character", "motion", "crop", "flow", "face_tokens")),
    *(f"tests/landmarks/test_{name}.py::" for name in ("extract", "landmarker", "geometry", "angles", "mouth")),
    *(f"tests/landmarks/test_{name}.py::" for name in ("record", "retarget", "drawing", "smirk_backend")),
    "tests/landmarks/test_flame.py::test_landmarks_equal_the_papers_equations",
    "tests/landmarks/test_smirk_encoder.py::test_parameters_equal_a_forward_pass",
    "tests/builder/test_samples.py::",
    "tests/e2e/test_steps.py::",
    "tests/shards/test_writer.py::",
    # The order of samples.
    "tests/shards/test_plan.py::",
    "tests/shards/test_loader.py::test_batches_hold_the_samples_of_the_plan",
    "tests/training/batches/test_datasets.py::test_any_number_of_ranks_takes_the_same_samples",
    # The loss and the stages.
    "tests/shards/test_motion_weight.py::",
    "tests/training/batches/test_loss_weight.py::",
    "tests/training/batches/test_datasets.py::test_each_sample_has_its_own_weight",
    "tests/training/diffusion/",
    "tests/training/test_stage.py::",
    # Imports go one way, and the list of deferred tests is right.
    "tests/test_layers.py::",
    "tests/budget/test_list.py::",
    # The main jobs, on Ray and real video.
    "tests/e2e/test_lora.py::",  # build with flow and tokens, encode, train, animate
    "tests/e2e/test_resume.py::test_a_build_is_killed",
    "tests/e2e/test_build.py::test_added_footage_reaches_dataset_and_export",
    "tests/e2e/test_review.py::test_clips_and_rejected_stretches_play",
    "tests/e2e/test_review.py::test_decisions_outlast_another_cut_and_go_with_a_takedown",
    # Programs keep running.
    "tests/documented/",
    "tests/stored_data/test_weights.py::",
    "tests/stored_data/test_extended.py::",
    # Data stays readable.
    "tests/stored_data/test_builds.py::test_a_finished_build_is_intact",
    "tests/stored_data/test_builds.py::test_an_unfinished_build_keeps_its_block_and_finishes[70fac04]",
    "tests/stored_data/test_revised.py::test_it_is_read_as",
    "tests/stored_data/test_derived.py::test_it_is_read_as",
    *(f"tests/stored_data/test_lineage.py::test_{name}" for name in ("it_is_read_as", "its_")),
    "tests/stored_data/test_paper.py::",
    "tests/stored_data/test_set_aside.py::",
)
"""The starts of ids."""
_SHARE = 0.18
"""Of the whole run. On their own, the chosen tests take about a fifth longer: no others warm their caches."""
_CHEAP_S = 0.1
# In new statements. A test asserts something of its own, even if it reaches nothing new.
_FUNCTION_WORTH, _CASE_WORTH = 1.0, 0.1
_REGRESSION_FACTOR = 150


class Entry(NamedTuple):
    """A test or a shared fixture, without the time and the statements of its ``fixtures``."""

    seconds: float
    statements: Collection[int]
    fixtures: Sequence[str] = ()


Entries = Mapping[str, Entry]


def read_record(folder: Path) -> tuple[Entries, Entries]:
    """Tests and fixtures by name. A fixture that several processes have made has the time of all."""
    tests, fixtures = {}, {}
    for log in sorted(folder.glob("*.jsonl")):
        for row in map(json.loads, log.read_text().splitlines()):
            name = row.pop("name")
            if "fixtures" in row:
                tests[name] = Entry(**row)
            else:
                seconds, statements, _ = fixtures.get(name, Entry(0, ()))
                fixtures[name] = Entry(seconds + row["seconds"], sorted({*statements, *row["statements"]}))
    return tests, fixtures


def add_up(names: Collection[str], tests: Entries, fixtures: Entries) -> Entry:
    """These tests together, with each of their fixtures once."""
    needed = {fixture for name in names for fixture in tests[name].fixtures}
    entries = [*(tests[name] for name in names), *(fixtures[name] for name in needed)]
    return Entry(sum(each.seconds for each in entries), set().union(*(each.statements for each in entries)))


def choose_tests(
    tests: Entries, fixtures: Entries, always: Sequence[str], budget_s: float, regressions: Collection[str] = ()
) -> set[str]:
    names, numbers = sorted(tests), {name: number for number, name in enumerate(fixtures)}
    reaches = _tabulate(add_up([name], tests, fixtures).statements for name in names).tocsc()
    needs = _tabulate(([numbers[each] for each in tests[name].fixtures] for name in names), len(numbers))
    functions = np.unique([name.partition("[")[0] for name in names], return_inverse=True)[1]
    factors = np.array([_REGRESSION_FACTOR if name.partition("[")[0] in regressions else 1 for name in names])
    own_s = np.array([tests[name].seconds for name in names])
    unpaid_s = np.array([each.seconds for each in fixtures.values()], float)
    chosen, taken = np.zeros(len(names), bool), np.array([name.startswith(tuple(always)) for name in names])
    while True:
        chosen |= taken
        paid = taken @ needs > 0
        budget_s -= own_s[taken].sum() + unpaid_s[paid].sum()
        unpaid_s[paid] = 0
        reaches = reaches[:, taken @ reaches == 0]
        cost_s = own_s + needs @ unpaid_s
        if not (fits := ~chosen & (cost_s <= budget_s)).any():
            return {names[at] for at in np.flatnonzero(chosen)}
        if not (taken := fits & (cost_s < _CHEAP_S)).any():
            worth = reaches.sum(axis=1) + factors * np.where(
                np.isin(functions, functions[chosen]), _CASE_WORTH, _FUNCTION_WORTH
            )
            # A fixture may pay only because many tests share it.
            shared_s = own_s + needs @ (unpaid_s / np.sqrt(np.maximum(needs.sum(axis=0), 1)))
            taken[np.argmax(fits * worth / shared_s)] = True


def _tabulate(rows: Iterable[Collection[int]], columns: int | None = None) -> csr_array:
    """A matrix with ones in the given columns of each row."""
    arrays = [np.fromiter(row, int) for row in rows]
    places, starts = np.concatenate(arrays), np.cumsum([0, *map(len, arrays)])
    return csr_array((np.ones(len(places)), places, starts), shape=columns and (len(arrays), columns))


def main() -> None:
    tests, fixtures = read_record(Path(sys.argv[1]))
    whole = add_up(tests, tests, fixtures)
    root = Path(__file__).parents[2]
    chosen = choose_tests(tests, fixtures, ALWAYS, _SHARE * whole.seconds, find_regression_tests(root))
    write_deferred(root, tests.keys() - chosen)
    part = add_up(chosen, tests, fixtures)
    for unit, some, every in (
        ("tests", len(chosen), len(tests)),
        ("seconds", part.seconds, whole.seconds),
        ("statements", len(part.statements), len(whole.statements)),
    ):
        sys.stdout.write(f"{some:.0f} of {every:.0f} {unit}: {some / every:.1%}\n")


if __name__ == "__main__":
    main()
