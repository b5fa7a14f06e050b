"""A takedown finds a face in a cut with another census and other ids, as released versions made them, and no other face."""

import pytest

from faceloom.managing.repack import repack
from faceloom.shards.side_tables.receipts import read_receipts, write_receipt
from faceloom.takedown.findings import Request
from faceloom.takedown.plan import find
from tests.people.recut_builds import AGAIN, TALK, build, column, film, seen
from tests.takedown.datasets import take
from tests.takedown.recognised_people import crops  # noqa: F401
from tests.takedown.shared_shots import samples
from tests.takedown.two_cuts import CUTS, VLOG, fates


@pytest.mark.parametrize(
    ("case", "kind", "later"),
    [(case, "person", False) for case in CUTS]
    + [(case, "track", False) for case in ("more shots", "missed cut")]
    + [("other order", kind, True) for kind in ("person", "track")],
)
def test_the_cut_loses_her_and_nobody_else(tmp_path, case, kind, later):
    again, expected = CUTS[case]
    ben = film(seen("ben"), name="z", checksum="4:d")
    roots = old, cut = build(tmp_path / "old", TALK), build(tmp_path / "cut", again, VLOG, ben)
    request, tracks = Request(**{f"{kind}s": (column(old, kind)[0],)}), [column(each, "track") for each in roots]
    if later:
        take([old], request)

    take(roots, Request() if later else request)

    assert [*map(fates, roots, tracks, strict=False)] == [
        "x..",
        expected + "." if kind == "person" else expected[:-1] + "..",
    ]
    repeated = find(roots, request).found
    assert not any(each.changes for each in repeated)
    assert len(repeated[1].doubts) == fates(cut, tracks[1]).count("?")


def test_a_doubt_reaches_the_repack_and_the_other_origin_of_a_join_and_so_does_the_answer(tmp_path):
    jan, both = build(tmp_path / "jan", TALK), build(tmp_path / "both", film(*AGAIN), VLOG)
    feb = build(tmp_path / "feb", film(seen("anna", x=0.51), seen("dora", 6, 9, 0.5), name="vlog", checksum="2:b"))
    repack(both, packed := tmp_path / "packed", 9)
    roots, anna = [jan, both, packed, feb], (column(jan)[0],)
    tracks = [column(each, "track") for each in roots]

    take(roots[:3], Request(persons=anna))
    take(roots, Request(persons=anna))
    assert [*map(fates, roots, tracks, strict=False)] == ["x..", "x..?", "x..x", "?."]  # other programs read a repack
    take(roots, Request(persons=anna, tracks=(tracks[1][3],)))
    assert [*map(fates, roots, tracks, strict=False)] == ["x..", "x..x", "x..x", "x."]


def test_two_repacks_do_not_take_people_at_one_place_for_each_other(tmp_path):
    root = build(tmp_path / "set", film(seen("anna"), seen("ben", x=0.12, face_track=1)))
    for face_track, half in enumerate(halves := [tmp_path / "anna", tmp_path / "ben"]):
        repack(root, half, 9, where=f"lane = {face_track}")
    take(halves, Request(persons=(column(root)[0],)))
    assert [len(samples(half)) for half in halves] == [0, 1]


def test_the_receipt_of_a_released_version_puts_her_other_clips_in_doubt(tmp_path):
    old = build(tmp_path / "old", film(seen("anna")))
    cut = build(tmp_path / "cut", film(AGAIN[0]), VLOG, film(seen("ben"), name="z", checksum="4:d"))
    tracks = column(cut, "track")
    take([old], request := Request(persons=(column(old)[0],)))
    (receipt,) = read_receipts(old)
    write_receipt(old, receipt.model_copy(update={"keys": tuple(key for key in receipt.keys if "-at:" not in key)}))
    take([old, cut], request)
    assert fates(cut, tracks) == "x?."
