"""Pairs held-out clips with clips of other people."""

from functools import cache
from pathlib import Path

from faceloom.managing._people.sources import list_people_by_source
from faceloom.training.batches.datasets import HeldOut

_FURTHER = 64
"""Clips that are tried across the dataset, in case its first clips all show one person."""


def pair_with_other_people(root: Path, held_out: HeldOut, count: int) -> dict[int, int]:
    """For each of the first ``count`` clips, a clip whose source shares no known person with it, if there is one."""
    people = list_people_by_source(root)

    @cache
    def name_people(number: int) -> set[str]:
        source = "{dataset}/{source_key}".format_map(held_out._read_landmarks(number)["meta.json"])
        return {source, *people[source]}

    count = min(count, len(held_out))
    strangers = {}
    further = range(count, len(held_out), 1 + len(held_out) // _FURTHER)
    for number in range(count):
        for other in (*range(number + 1, count), *range(number), *further):
            if name_people(number).isdisjoint(name_people(other)):
                strangers[number] = other
                break
    return strangers
