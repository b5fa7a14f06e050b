"""Pair each held-out portrait with the motion of another person, as in §5.2 of SkyReels-A1.

A *sample* is a clip in the dataset, whose first frame serves as the portrait. Its *source* is the video that it was cut
from.
"""

from collections import Counter
from collections.abc import Callable, Mapping
from functools import cache
from itertools import chain
from pathlib import Path

from faceloom.errors import UserError
from faceloom.host.messages.commands import format_command
from faceloom.host.messages.plural import pluralize
from faceloom.people.sources import list_people_by_source
from faceloom.shards.reader import ShardedDataset


def choose_driving_samples(
    root: Path, samples: ShardedDataset, index_by_id: Mapping[str, int], num_portraits: int, say: Callable[[str], None]
) -> dict[str, str]:
    """Choose for each portrait a driving sample from another source, which shares no known person with the portrait's
    source.

    The portraits' own samples drive each other, the least used first. The remaining samples are a last resort.

    Args:
        root: The dataset's folder.
        index_by_id: Maps sample ids to their indices in ``samples``. The first ids are the portraits.
        num_portraits: How many ids become portraits.
        say: Receives notes about portraits that are left out, and about unidentified people.

    Returns:
        The id of the driving sample for each portrait's id. Portraits without a suitable sample are left out.

    Raises:
        UserError: If no portrait has a suitable driving sample.
    """
    people_by_source = list_people_by_source(root)

    @cache
    def get_identities(sample_id: str) -> set[str]:
        """Return the name of a sample's source, and the ids and names of all known people in that source."""
        source = "{dataset}/{source_key}".format_map(samples.read_file(index_by_id[sample_id], "meta.json"))
        return {source, *people_by_source[source]}

    portrait_ids = [*index_by_id][:num_portraits]
    spare_ids = [*index_by_id][num_portraits:]
    driver_by_portrait = dict[str, str]()
    use_counts = Counter[str]()
    for index, sample_id in enumerate(portrait_ids):
        # Start with the next portrait and wrap around. The sort is stable, so this order decides among equally used
        # samples.
        candidate_groups = portrait_ids[index + 1 :] + portrait_ids[:index], spare_ids
        candidates = chain.from_iterable(sorted(group, key=use_counts.__getitem__) for group in candidate_groups)
        if driver_id := next(
            (candidate for candidate in candidates if get_identities(sample_id).isdisjoint(get_identities(candidate))),
            None,
        ):
            driver_by_portrait[sample_id] = driver_id
            use_counts[driver_id] += 1

    if not driver_by_portrait:
        raise UserError(
            f"the held-out samples of {root} show only one person or one video, so no other person can drive them; "
            "hold out more people, or set held_out_motion=self"
        )
    if num_unpaired := len(portrait_ids) - len(driver_by_portrait):
        say(f"skipped {pluralize(num_unpaired, 'sample')} for which no driving video with only other people was found")

    # A set with one entry holds only the source's name, so nobody in that source has been identified.
    if any(len(get_identities(sample_id)) == 1 for sample_id in (*driver_by_portrait, *use_counts)):
        people_command = format_command("people", root)
        say(
            "some people have not been identified, so a portrait may be driven by the same person; "
            f"to identify them, run: {people_command}"
        )
    return driver_by_portrait
