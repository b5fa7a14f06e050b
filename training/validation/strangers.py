"""Pair held-out samples with samples of other people, to test the model with another person's face or motion."""

from collections.abc import Sequence
from functools import cache
from pathlib import Path

from faceloom.people.sources import list_people_by_source
from faceloom.training.batches.datasets import HeldOut

_MAX_EXTRA_CANDIDATES = 64
"""The most samples that are tried from across the dataset, in case its first samples all show one person."""


def pair_with_other_people(root: Path, held_out: HeldOut, indices: Sequence[int]) -> dict[int, int]:
    """Map each of these indices of held-out samples to the index of a sample of somebody else.

    The partner comes from another source video that shares no known person with the sample's own. A sample for which
    none is found is left out.

    Args:
        root: The held-out dataset.
    """
    people = list_people_by_source(root)

    @cache
    def name_people(clip_index: int) -> set[str]:
        """Return the source video of a sample, and the ids and names of all known people in that source."""
        # The landmark fields are read only for the sample's metadata. The source is in the set, so that two samples of
        # one video never count as different people, even if nobody in it is known.
        source = "{dataset}/{source_key}".format_map(held_out.read_landmarks(clip_index)["meta.json"])
        return {source, *people[source]}

    partners = {}

    # Try the other validated samples first, starting with the next one, and then evenly spaced samples from the rest of
    # the dataset.
    extra_candidates = range(len(indices), len(held_out), 1 + len(held_out) // _MAX_EXTRA_CANDIDATES)
    for position, sample_index in enumerate(indices):
        for other_index in (*indices[position + 1 :], *indices[:position], *extra_candidates):
            if name_people(sample_index).isdisjoint(name_people(other_index)):
                partners[sample_index] = other_index
                break
    return partners
