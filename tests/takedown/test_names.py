"""A name alone never removes another file or another person, and still removes what it does stand for."""

import json
import shutil
import zipfile

import pyarrow as pa
import pytest

from faceloom.curation.additions import additions
from faceloom.curation.manifest.clips import Clip, open_manifest, write_manifest
from faceloom.errors import UserError
from faceloom.managing.repack import repack
from faceloom.people.step import find_people
from faceloom.shards.dataset import DatasetRecord
from faceloom.shards.side_tables.derivative_kinds import REBUILD
from faceloom.shards.side_tables.derivatives import Derivative, register_derivative
from faceloom.shards.side_tables.people import read_people, write_people
from faceloom.shards.side_tables.receipts import read_receipts, read_takedown_keys, write_receipt
from faceloom.shards.verify import verify
from faceloom.takedown.findings import Request
from faceloom.takedown.plan import find
from tests.duplicates.copied_videos import trained_on
from tests.shards.embedded import Seen, embedded_dataset, face, video
from tests.takedown.datasets import files, members, take
from tests.takedown.doubtful_people import press
from tests.takedown.recognised_people import crops, face_tracks  # noqa: F401 - a fixture


def make(root, *videos):
    """Each video is a name, a checksum, the face that it shows, and optionally its list and its person's name there."""
    made = [
        video(name, Seen(face(who)), checksum=checksum, **dict(zip(("dataset", "person_id"), more, strict=False)))
        for name, checksum, who, *more in videos
    ]
    find_people(embedded_dataset(root, *made))
    return root


def list_sources(root):
    assert verify(root) == []
    names = {name for name, _, _ in face_tracks(root)}
    assert len(trained_on(root)) == len(names) == len({name.partition(".")[0] for name in members(root)})
    return sorted(names)


def forget_checksums(root):
    """Make the receipts what the first releases wrote."""
    for receipt in read_receipts(root):
        keys = tuple(key for key in receipt.keys if not key.startswith(("content", "size")))
        write_receipt(root, receipt.model_copy(update={"keys": keys, "complete": None}))


@pytest.fixture
def jan(tmp_path):
    return make(tmp_path / "jan", ("01.mp4", "1:a", "anna"), ("02.mp4", "2:a", "bob"))


@pytest.fixture
def feb(tmp_path):
    """Its first video has the name, the ids and the face box of January's. Its last one has that one's bytes."""
    root = make(tmp_path / "feb", ("01.mp4", "1:b", "carl"), ("02.mp4", "2:b", "dora"), ("03.mp4", "1:a", "anna"))
    # A person's id is made from an exact face box, which real videos do not share.
    people = read_people(root)
    renamed = [row | {"person": "q" + row["person"]} for row in people.to_pylist()]
    write_people(root, pa.Table.from_pylist(renamed, people.schema), DatasetRecord.load(root).checksum)
    return root


@pytest.mark.parametrize(("option", "repeats_request"), [("--person", False), ("--source", True), ("--track", False)])
def test_a_repeat_spares_a_namesake_and_cleans_a_backup(jan, feb, tmp_path, run, option, repeats_request):
    backup = shutil.copytree(jan, tmp_path / "backup")
    repack(feb, packed := tmp_path / "packed", 9)
    name = "01.mp4" if option == "--source" else face_tracks(jan, option[2:])["01.mp4", 0, 0]
    assert run("takedown", jan, option, name)[0] == 0

    for _ in range(2):
        code, told, error = run("takedown", jan, feb, backup, *[option, name] * repeats_request)
        assert (code, "set/01.mp4 stays" in told) == (0, True), told + error
        assert run("takedown", feb)[0] == 0
        assert [list_sources(root) for root in (jan, backup)] == [["02.mp4"]] * 2
        assert [list_sources(root) for root in (feb, packed)] == [["01.mp4", "02.mp4"]] * 2
    assert not read_takedown_keys(feb).has(vars(Clip("set", "01.mp4", "/01.mp4", 60, 70)))

    assert run("takedown", feb, "--source", "01.mp4")[0] == 0
    assert list_sources(feb) == list_sources(packed) == ["02.mp4"]


def test_a_namesake_that_has_lost_a_track_keeps_the_other_one(jan, tmp_path):
    both = video("01.mp4", Seen(face("carl")), Seen(face("dora"), lane=1), checksum="1:b")
    find_people(feb := embedded_dataset(tmp_path / "feb", both))
    tracks = face_tracks(feb, "track")
    take([feb], Request(tracks=(tracks["01.mp4", 0, 1],)))
    take([jan], Request(sources=("01.mp4",)))

    for _ in range(2):
        take([jan, feb], Request())
        assert trained_on(feb) == [tracks["01.mp4", 0, 0]]


@pytest.mark.parametrize("request_", [Request(sources=("01.mp4",)), Request(persons=("anna",))])
def test_a_build_that_reuses_the_dataset_keeps_its_own_video_of_that_name(feb, tmp_path, run, request_):
    jan = make(tmp_path / "jan", ("01.mp4", "1:a", "anna", "set", "anna"), ("02.mp4", "2:a", "bob"))
    register_derivative(jan, Derivative.from_output(jan, REBUILD, feb))
    register_derivative(feb, Derivative.from_output(feb, "origin", jan))
    arguments = ("--source", *request_.sources) if request_.sources else ("--person", *request_.persons)

    for _ in range(2):
        assert run("takedown", jan, *arguments)[0] == 0
        assert (list_sources(jan), list_sources(feb)) == (["02.mp4"], ["01.mp4", "02.mp4"])


def test_a_copied_receipt_does_not_delete_a_namesake(jan, feb):
    take([jan], Request(sources=("01.mp4",)))
    shutil.copytree(jan / "takedowns", feb / "takedowns")
    before = files(feb)
    with pytest.raises(UserError, match=r"set/01\.mp4 in .*feb is not the file .* --source set/01\.mp4"):
        take([feb], Request())
    assert files(feb) == before


def test_a_video_that_was_never_read_is_still_removed_by_its_name(tmp_path):
    one = make(tmp_path / "one", ("01.mp4", None, "anna"), ("02.mp4", "2:a", "bob"), ("03.mp4", "3:a", "carl"))
    other = make(tmp_path / "other", ("01.mp4", "1:a", "anna"), ("02.mp4", "2:b", "dora"))
    take([one], Request(sources=("01.mp4", "02.mp4")))
    take([one, other], Request())
    assert list_sources(other) == ["02.mp4"]


def test_a_receipt_without_checksums_blocks_its_name_after_it_was_merged_with_others(jan, tmp_path):
    def list_admitted(root):
        with zipfile.ZipFile(tmp_path / "all.zip", "w") as archive:
            for name in ("01.mp4", "02.mp4"):
                archive.writestr(name, "another video")
        clips = [Clip("set", f"all/{name}", f"{tmp_path}/all.zip!/{name}") for name in ("01.mp4", "02.mp4")]
        write_manifest(clips, manifest := tmp_path / "next.parquet")
        added = additions(open_manifest(manifest), None, root, None)
        return [clip.source_key for block in added.blocks(9) for clip in block]

    other = make(tmp_path / "other", ("05.mp4", "5:a", "eve"))
    take([jan], Request(sources=("01.mp4",)))
    forget_checksums(jan)
    take([jan], Request(sources=("02.mp4",)))

    take([jan, other], Request())

    assert len(read_receipts(other)) == 1
    assert list_admitted(jan) == list_admitted(other) == ["all/02.mp4"]
    assert take([jan, other], Request()) == {}


def test_a_name_from_two_lists_is_refused_unless_it_is_one_person(tmp_path, run):
    root = make(
        tmp_path / "actors",
        ("a.mp4", "1:a", "anna", "jan", "Actor_01"),
        ("b.mp4", "2:a", "bob", "feb", "Actor_01"),
        ("c.mp4", "3:a", "carl", "feb", "Actor_02"),
    )
    before = files(root)
    code, _, error = run("takedown", root, "--person", "Actor_01")
    assert (code, "feb/Actor_01, jan/Actor_01" in " ".join(error.split()), files(root)) == (2, True, before)
    for name, source in (("jan/Actor_01", "jan/a.mp4"), ("Actor_02", "feb/c.mp4")):
        (found,) = json.loads(run("takedown", root, "--person", name, "--plan", "--json")[1])
        assert [each["source"] for each in found["sources"]] == [source]

    people = face_tracks(root)
    press(root, "merge", "person", people["a.mp4", 0, 0], other=people["b.mp4", 0, 0], confirmed=True)
    (found,) = find([root], Request(persons=("Actor_01",))).found
    assert found.rows["source_key"].to_pylist() == ["a.mp4", "b.mp4"]
