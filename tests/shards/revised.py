"""A dataset whose sources are curated again."""

from dataclasses import replace

import pytest

from faceloom.curation.ledger import Decision
from faceloom.curation.rules.outcome import Failed
from faceloom.people.step import find_people
from faceloom.shards.dataset import DatasetRecord, Revision
from tests.duplicates.copied_videos import ids
from tests.shards.embedded import Seen, embedded_dataset, face, video

OLD = video("talk.mp4", Seen(face("anna")), Seen(face("ghost"), 6))
MENDED, OTHER = video("bad.mp4", Seen(face("bo"))), video("other.mp4", Seen(face("dee")))
BAD = [Decision(MENDED[0][0].clip, Failed("face", "VideoError", "cut off"))], MENDED[1][:0]


def again(made):
    """The same video in the first revision."""
    rows, beside = made
    new = {row.clip.clip_id: replace(row.clip, revision=1).clip_id for row in rows}
    if hasattr(beside, "set_column"):
        beside = beside.set_column(0, "clip_id", [[new[each] for each in beside["clip_id"].to_pylist()]])
    return [
        replace(
            row,
            clip=replace(row.clip, revision=1),
            of_clip=new.get(row.of_clip),
            track=new.get(row.track),
            stretches=row.stretches and [replace(each, sample=new.get(each.sample)) for each in row.stretches],
        )
        for row in rows
    ], beside


def revise(root, before, *old):
    """Record that the dataset has grown from the record ``before``, and that its first videos are ``old``."""
    revision = Revision(replaced=tuple(ids(*old)), parts=tuple(range(len(old))))
    update = {"revisions": (revision,), "grown_from": {before.checksum: before.manifest.blocks}}
    DatasetRecord.load(root).model_copy(update=update).save(root)


NEW_TALK = again(video("talk.mp4", Seen(face("anna", 1)), Seen(face("cy"), 6.5)))
NOW = OTHER, NEW_TALK, again(MENDED)


@pytest.fixture
def root(tmp_path):
    find_people(embedded_dataset(tmp_path / "set", OLD, BAD, OTHER))
    return tmp_path / "set"


def grow(root, now=NOW):
    before = DatasetRecord.load(root)
    revise(embedded_dataset(root, OLD, BAD, *now), before, OLD, BAD)
    find_people(root)
    return root
