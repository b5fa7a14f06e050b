"""Every name that the user docs of the last release show still exists. ``documented.py`` records and checks the list."""

import pytest

from tests.documented.documented import CHECKS, holds, read_facts


@pytest.mark.parametrize("kind", CHECKS)
def test_the_documented_names_exist(kind):
    facts = [fact for fact in read_facts() if fact.split()[0] == kind]

    assert facts
    assert [fact for fact in facts if not holds(fact)] == []


def test_every_line_has_a_check():
    assert {fact.split()[0] for fact in read_facts()} == CHECKS.keys()


@pytest.mark.parametrize(
    "fact",
    [
        "python faceloom.missing Dataset",
        "python faceloom Missing",
        "python faceloom Dataset missing",
        "python faceloom Dataset.missing",
        "python faceloom BuildResult.missing",
        "run faceloom.missing",
        "command faceloom missing",
        "command faceloom shards missing",
        "command faceloom build --missing",
        "setting build motion.max_yaw",
        "config missing",
        "variable FACELOOM_MODEL",
    ],
)
def test_a_missing_name_is_noticed(fact):
    assert not holds(fact)
