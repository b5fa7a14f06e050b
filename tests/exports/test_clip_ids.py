"""The compact set of clip ids answers as Python's does."""

from itertools import product

from faceloom.exports.clip_ids import ClipIds


def test_it_answers_as_a_set():
    ids = [digit * 16 for digit in "f07a3"]
    for one, other in product(([], ids[:2], ids[2:], ids), repeat=2):
        assert [clip for clip in ids if clip in ClipIds(iter(one))] == one
        assert ClipIds(one).count_outside(ClipIds(other)) == len({*one} - {*other})
