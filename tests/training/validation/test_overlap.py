import itertools
from pathlib import Path

import numpy as np

from faceloom.curation.ledger import Decision, write_fragment
from faceloom.curation.manifest.clips import Clip
from faceloom.curation.rules.outcome import Kept, Rejected
from faceloom.shards.side_tables.signatures import Signature, write_signatures
from tests.shards.footage import clip, copy
from tests.training.overlaps import overlap_note


def dataset(root: Path, *clips: tuple[str, str, str | None, bool]) -> Path:
    """A ledger of clips: dataset, source, person, and whether the clip was kept; two clips per fragment."""
    decisions = [
        Decision(Clip(name, source, f"/{source}", person_id=person), Kept() if kept else Rejected("blurred", 1, 30))
        for name, source, person, kept in clips
    ]
    for block in range(0, len(decisions), 2):
        write_fragment(root, block // 2, decisions[block : block + 2], "run")
    return root


def test_held_out_people_and_sources_that_are_trained_on_are_counted(tmp_path: Path) -> None:
    first = dataset(
        tmp_path / "first", ("a", "1.mp4", "Ann", True), ("a", "2.mp4", None, True), ("a", "3.mp4", "Bo", False)
    )
    second = dataset(tmp_path / "second", ("b", "1.mp4", "Cy", True), ("b", "9.mp4", "", True))
    held_out = dataset(
        tmp_path / "held",
        ("a", "7.mp4", "Ann", True),
        ("a", "8.mp4", "Ann", True),
        ("a", "2.mp4", None, True),
        ("b", "1.mp4", "Cy", True),
        ("a", "3.mp4", "Bo", True),  # not kept for training
    )
    note = overlap_note([first, second], held_out)
    assert note is not None
    assert "shares 2 people and 2 source videos with" in note


def test_people_of_the_same_name_in_two_datasets_are_different_ones(tmp_path: Path) -> None:
    training = dataset(tmp_path / "training", ("a", "1.mp4", "id1", True), ("a", "2.mp4", "", True))
    note = overlap_note([training], dataset(tmp_path / "held", ("b", "1.mp4", "id1", True), ("b", "4.mp4", "", True)))
    assert "shares" not in note
    assert "their faces could not be compared" in note


def test_copies_and_like_faces_are_counted_whatever_their_names(tmp_path: Path) -> None:
    random = np.random.default_rng(0)
    ann, bo, cy = np.eye(3, dtype=np.float16)
    footage = clip(random, person=ann)
    training = dataset(tmp_path / "training", ("a", "1.mp4", None, True), ("a", "2.mp4", None, True))
    held_out = dataset(
        tmp_path / "held", ("b", "1.mp4", None, True), ("b", "2.mp4", None, True), ("b", "3.mp4", None, True)
    )
    sign(training, "a", [footage, clip(random, person=bo)])
    sign(held_out, "b", [copy(random, footage, mirrored=True), clip(random, person=cy), clip(random, person=bo)])
    note = overlap_note([training], held_out)
    assert note is not None
    assert "shares 1 duplicate segment and 2 segments with similar faces with" in note


def sign(root: Path, name: str, signatures: list[Signature]) -> None:
    clips = (Clip(name, f"{number}.mp4", f"/{number}.mp4").clip_id for number in itertools.count(1))
    write_signatures(root, 0, list(zip(clips, signatures, strict=False)))
