"""Gives each portrait the motion of another person, as in §5.2 of SkyReels-A1."""

from collections import Counter
from collections.abc import Callable, Mapping
from functools import cache
from itertools import chain
from pathlib import Path

from faceloom.errors import UserError
from faceloom.host._commands import format_command
from faceloom.host._plural import pluralize
from faceloom.managing._people.sources import list_people_by_source
from faceloom.shards.reader import ShardedDataset


def choose_driving_samples(
    root: Path, samples: ShardedDataset, numbers: Mapping[str, int], most: int, say: Callable[[str], None]
) -> dict[str, str]:
    """For the first ``most`` ids of ``numbers``, the id of a sample whose source shares no known person with theirs.

    They drive each other, the least used first. The later ids are a last resort. Raises :class:`UserError` without any pair.
    """
    people = list_people_by_source(root)

    @cache
    def name_people(name: str) -> set[str]:
        source = "{dataset}/{source_key}".format_map(samples.read_file(numbers[name], "meta.json"))
        return {source, *people[source]}

    portraits = [*numbers][:most]
    spare = [*numbers][most:]
    drivers = dict[str, str]()
    uses = Counter[str]()
    for at, name in enumerate(portraits):
        groups = portraits[at + 1 :] + portraits[:at], spare
        others = chain.from_iterable(sorted(group, key=uses.__getitem__) for group in groups)
        if driver := next((other for other in others if name_people(name).isdisjoint(name_people(other))), None):
            drivers[name] = driver
            uses[driver] += 1
    if not drivers:
        raise UserError(
            f"the held-out samples of {root} show one person or one video, so nobody else can drive them; hold out more "
            "people, or set held_out_motion=self"
        )
    if alone := len(portraits) - len(drivers):
        say(f"left out: {pluralize(alone, 'sample')} for which no video shows only other people")
    if any(len(name_people(name)) == 1 for name in (*drivers, *uses)):
        find = format_command("people", root)
        say(f"some people are unknown, so a pair may show one person in two videos; find them with: {find}")
    return drivers
