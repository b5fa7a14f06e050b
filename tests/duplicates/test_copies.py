"""Copies are found whatever was cut off them, and nothing else is taken for one."""

from collections.abc import Sequence

import numpy as np
import pytest

from faceloom.duplicates import copies
from faceloom.duplicates.copies import Link
from faceloom.shards.side_tables.signatures import LOST, Signature, Signatures
from tests.shards.footage import clip, copy


def together(signatures: Sequence[Signature]) -> Signatures:
    return Signatures(
        np.concatenate([each.faces for each in signatures]),
        np.concatenate([each.motion for each in signatures]),
        np.cumsum([0, *(len(each.faces) for each in signatures)]),
        {},
    )


def find_links(signatures: Signatures, *ours: np.ndarray) -> list[Link]:
    """Of clips that each have a source of their own."""
    return copies.find_links(signatures, np.arange(len(signatures.starts) - 1), *ours)


def pairs(links: Sequence[Link]) -> list[tuple[int, int]]:
    return [(link.a, link.b) for link in links]


def test_copies_are_found_among_others_with_the_share_that_they_have_in_common() -> None:
    random = np.random.default_rng(0)
    originals = [clip(random, 10) for _ in range(30)]
    changed = [
        copy(random, originals[3]),
        copy(random, originals[4], mirrored=True),
        copy(random, originals[5], 2.5, 8),
        copy(random, originals[6], 4, mirrored=True),
    ]
    links = find_links(together([*originals, *changed]))
    assert pairs(links) == [(3, 30), (4, 31), (5, 32), (6, 33)]
    assert links[0][2:] == links[1][2:] == (1, 1)
    assert links[2][2:] == (pytest.approx(0.55, abs=0.04), 1)
    assert links[3][2:] == (pytest.approx(0.6, abs=0.04), 1)


def test_faces_that_are_alike_but_move_otherwise_are_no_copies() -> None:
    random = np.random.default_rng(1)
    one, other = clip(random), clip(random)
    assert find_links(together([one, Signature(one.faces, other.motion)])) == []
    # Nor are 1.5 seconds in common enough to tell.
    assert find_links(together([one, copy(random, one, 8.5)])) == []
    lost = one.motion.copy()
    lost[10:50] = LOST
    assert find_links(together([one, Signature(one.faces, lost)])) == [(0, 1, 1, 1)]
    lost[50:] = LOST
    assert find_links(together([one, Signature(one.faces, lost)])) == []


def test_long_clips_have_an_excerpt_in_common_wherever_it_lies() -> None:
    random = np.random.default_rng(2)
    long, longer = clip(random, 300), clip(random, 600)
    longer.faces[2400:2520], longer.motion[2400:2520] = long.faces[300:420], long.motion[300:420]
    (link,) = find_links(together([long, longer]))
    assert link == (0, 1, pytest.approx(40 / 600, abs=0.02), pytest.approx(40 / 1200, abs=0.02))


def test_looks_are_sorted_in_portions(monkeypatch: pytest.MonkeyPatch) -> None:
    random = np.random.default_rng(3)
    originals = [clip(random) for _ in range(20)]
    signatures = together([*originals, *(copy(random, each) for each in originals)])
    whole = find_links(signatures)
    assert pairs(whole) == [(n, n + 20) for n in range(20)]
    monkeypatch.setattr(copies, "_PORTION", 70)
    assert find_links(signatures) == whole


def test_only_pairs_of_both_sides_are_looked_for() -> None:
    random = np.random.default_rng(4)
    one, other = clip(random), clip(random)
    signatures = together([one, other, copy(random, one), copy(random, other), copy(random, other)])
    assert pairs(find_links(signatures)) == [(0, 2), (1, 3), (1, 4), (3, 4)]
    ours = np.array([False, False, True, True, False])
    assert pairs(find_links(signatures, ours)) == [(0, 2), (1, 3), (3, 4)]


def test_clips_of_one_source_are_not_compared() -> None:
    random = np.random.default_rng(5)
    one = clip(random)
    signatures = together([one, copy(random, one), copy(random, one)])
    assert pairs(copies.find_links(signatures, np.array([7, 7, 8]))) == [(0, 2), (1, 2)]
