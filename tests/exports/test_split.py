"""``--hold-out-people``: what the trainer's own files give to each side, on datasets whose people are set by hand."""

import hashlib
import json
import shutil
import tomllib
from pathlib import Path

import pyarrow as pa
import pyarrow.parquet as pq
import pytest

import faceloom
from faceloom.errors import UserError
from faceloom.exports.checks.folder_check import check
from faceloom.exports.files import find_exported_video
from faceloom.exports.options import ExportOptions
from faceloom.exports.plan import prepare
from faceloom.exports.record import read_record
from faceloom.exports.registry import TARGETS
from faceloom.exports.tars.check import check_shards
from faceloom.exports.updates.repair import repair_export
from faceloom.exports.updates.sync import sync_with_dataset
from faceloom.shards.dataset import DatasetRecord, ledger_path
from faceloom.shards.format.ledger_columns import SAMPLE_SPAN_COLUMN
from faceloom.shards.side_tables import people
from faceloom.splits.in_place import split_in_place
from faceloom.takedown.findings import Request
from tests.exports import export_updates
from tests.exports.coded_footage import Sample, _no_skeletons, dataset_of, export, footage, heard, write_people  # noqa: F401
from tests.exports.packed_exports import Follower
from tests.exports.writing import follow_takedowns
from tests.histories.studio import unpack
from tests.shards.decided import decide
from tests.takedown.datasets import take

# ruff: noqa: F811
OPTIONS = {"webdataset": {}, "ltx2": {"voice_references": True}}


@pytest.fixture(autouse=True)
def _no_faces(monkeypatch, task_file):
    monkeypatch.setattr("faceloom.exports.clips.videos.ClipFaceTracker", Follower)


def read_sides(out):
    """The ids of the clips for training and for validation, as the trainer finds them."""
    if (out / "shards").exists():
        return set(unpack(out)), set(unpack(out / "validation"))
    lists = (json.loads((out / name).read_text()) for name in ("dataset.json", "validation.json"))
    return tuple({Path(row["video"]).stem for row in rows} for rows in lists)


def ids(*samples):
    return {sample.id for sample in samples}


def find_lenders(rows):
    """The sample that provides the reference of each exported clip."""
    exported = (row for row in rows.values() if row["outcome"] == "exported")
    return {row["clip_id"]: row["reference_sample"] or row["voice_sample"] for row in exported}


def mark_as_lookalike(dataset, sample, person):
    rows = people.read_people(dataset).to_pylist()
    rows = [row | {"may_be": [person] * (row["track"] == sample.track)} for row in rows]
    people.write_people(dataset, pa.Table.from_pylist(rows, people.SCHEMA))


@pytest.fixture
def cast(tmp_path, footage):
    """Anna has five samples and Bob three, so that only Bob fits into a fraction of 0.4."""
    anna = [Sample("a", 0, (0, 9)), Sample("a", 4.5, (0, 9)), Sample("a", 8.75, (8.7, 13)), Sample("c"), Sample("c", 5)]
    bob = [Sample("b", start, (start, start + 4.2), person="bob") for start in (0, 4.25, 8.5)]
    return dataset_of(tmp_path, footage, [*anna[:3], bob[0]], [*bob[1:], *anna[3:]]), anna, bob


@pytest.mark.parametrize("trainer", OPTIONS)
def test_a_person_is_held_out_and_later_runs_keep_the_option(tmp_path, cast, trainer):
    dataset, anna, bob = cast
    _, printed = export(dataset, trainer, hold_out_people=0.4, **OPTIONS[trainer])
    out = tmp_path / "out"
    assert read_sides(out) == (ids(*anna), ids(*bob))
    assert f"5 clips for training, 3 for validation in {out / 'validation'}" in printed

    files = {path: path.stat().st_mtime_ns for path in out.rglob("*") if path.is_file()}
    export(dataset, trainer, **OPTIONS[trainer])
    assert {path: path.stat().st_mtime_ns for path in files} == files
    for fraction in (0, 0.3):
        with pytest.raises(UserError, match=r"with --hold-out-people 0\.4"):
            export(dataset, trainer, hold_out_people=fraction, **OPTIONS[trainer])


def test_musubi_reads_lists_and_finds_no_video_in_the_folder(tmp_path, cast):
    dataset, anna, bob = cast
    export(dataset, "musubi", hold_out_people=0.4)
    out = tmp_path / "out"
    lists = [Path(each["video_jsonl_file"]) for each in tomllib.loads((out / "dataset.toml").read_text())["datasets"]]
    training, validation = (
        [out / json.loads(line)["video_path"] for path in paths for line in path.read_text().splitlines()]
        for paths in (lists, [out / "validation.jsonl"])
    )
    assert ({path.stem for path in training}, {path.stem for path in validation}) == (ids(*anna), ids(*bob))
    assert all(path.is_file() for path in training + validation)
    assert not list(out.glob("videos/*.mp4"))
    assert [row.faults for row in check(out, TARGETS["musubi"], None)] == [()] * 5

    # Unedited lists are not mistaken for edited ones, and an edited validation list is saved.
    decide(dataset, "drop", "b", sample=bob[0].id)
    export(dataset, "musubi")
    assert not list(out.glob("*.edited-*"))
    (out / "validation.jsonl").write_text("")
    decide(dataset, "drop", "b", sample=bob[1].id)
    export(dataset, "musubi")
    assert (out / "validation.jsonl.edited-1").is_file()


def test_each_reader_of_tars_gets_the_training_clips_unless_it_asks_for_the_others(tmp_path, cast):
    dataset, anna, bob = cast
    export(dataset, "webdataset", hold_out_people=0.4)
    out = tmp_path / "out"
    for folder, samples in ((out, anna), (out / "validation", bob)):
        opened = faceloom.open(folder)
        assert set(opened.samples(["clip_id"])["clip_id"].to_pylist()) == ids(*samples)
        assert {opened.sample(row)["meta.json"]["clip_id"] for row in range(opened.count())} == ids(*samples)
    assert find_exported_video(out, bob[0].id, 0).read_bytes() == unpack(out / "validation")[bob[0].id]["video.mp4"]

    datasets = pytest.importorskip("datasets", minversion="5")
    splits = datasets.load_dataset(str(out), cache_dir=str(tmp_path / "cache"))
    assert {name: set(rows["__key__"]) for name, rows in splits.items()} == {
        "train": ids(*anna),
        "validation": ids(*bob),
    }


def test_the_card_counts_a_clip_that_only_validation_gains(tmp_path, cast):
    dataset, _, bob = cast
    card = tmp_path / "out/README.md"
    # A clip that has never had a shard is packed last, after the training set is finished.
    drop = export_updates.decide(dataset, "drop", bob[0].id)
    export(dataset, "webdataset", hold_out_people=0.4)
    assert "2 clips" in card.read_text()
    assert "3 clips" not in card.read_text()

    export_updates.undo(dataset, drop)
    export(dataset, "webdataset")
    assert "3 clips" in card.read_text()


def test_damage_to_a_validation_tar_is_found_and_repaired(tmp_path, cast):
    dataset, anna, bob = cast
    export(dataset, "webdataset", hold_out_people=0.4)
    out = tmp_path / "out"
    (tar,) = out.glob("validation/shards/*.tar")
    intact = tar.read_bytes()
    tar.write_bytes(intact[:600] + bytes(8) + intact[608:])
    assert [row.name for row in check_shards(out) if row.faults] == [f"validation/shards/{tar.name}"]
    repair_export(dataset, out)
    export(dataset, "webdataset")
    assert (read_sides(out), tar.read_bytes()) == ((ids(*anna), ids(*bob)), intact)


@pytest.mark.parametrize("trainer", OPTIONS)
@pytest.mark.parametrize("is_review", [False, True])
def test_a_face_that_turns_out_to_be_trained_on_moves_without_its_reference(tmp_path, cast, trainer, is_review):
    dataset, anna, bob = cast
    out = tmp_path / "out"
    lenders = find_lenders(export(dataset, trainer, hold_out_people=0.4, **OPTIONS[trainer])[0])
    mistaken = next(sample for sample in bob if sample.id in lenders.values())
    assert lenders[mistaken.id] in ids(*bob) - ids(mistaken)
    others = [sample for sample in bob if sample is not mistaken]

    mistaken.person = "anna"
    write_people(dataset, [anna[0], anna[2], anna[3], *bob])
    if is_review:  # This update cuts nothing, so the clips that need another reference wait.
        sync_with_dataset(dataset, out, "review")
        assert read_sides(out) == (ids(*anna), {each.id for each in others if lenders[each.id] != mistaken.id})
    rows, _ = export(dataset, trainer, **OPTIONS[trainer])
    training, validation = read_sides(out)
    assert (training, validation) == (ids(*anna, mistaken), ids(*others))
    assert all((clip in training) == (lender in training) for clip, lender in find_lenders(rows).items())


@pytest.mark.parametrize("trainer", OPTIONS)
def test_merged_people_are_on_one_side_without_being_cut_again(tmp_path, cast, trainer):
    dataset, anna, bob = cast
    export(dataset, trainer, hold_out_people=0.4, **OPTIONS[trainer])
    shutil.rmtree(tmp_path / "footage")
    for sample in bob:
        sample.person = "anna"
    write_people(dataset, [anna[0], anna[2], anna[3], *bob])
    _, printed = export(dataset, trainer, **OPTIONS[trainer])
    assert read_sides(tmp_path / "out") == (ids(*anna, *bob), set())
    assert "3 clips moved between validation and training" in printed
    assert "no sample is left for validation" in printed
    assert not list(tmp_path.glob("out/unpacked/*"))


@pytest.mark.parametrize("trainer", OPTIONS)
@pytest.mark.parametrize("is_training_removed", [False, True])
def test_nobody_changes_sides_when_the_other_side_is_taken_down(tmp_path, cast, trainer, is_training_removed):
    dataset, anna, bob = cast
    export(dataset, trainer, hold_out_people=0.4, **OPTIONS[trainer])
    take([dataset], Request(sources=("a", "c") if is_training_removed else ("b", "c")))
    follow_takedowns(dataset, out := tmp_path / "out")
    expected = (set(), ids(*bob)) if is_training_removed else (ids(*anna[:3]), set())
    assert all(map(set.issubset, read_sides(out), expected, strict=True))  # Some clips wait for other references.
    assert "no sample is left for" in export(dataset, trainer, **OPTIONS[trainer])[1]
    assert read_sides(out) == expected


@pytest.mark.parametrize("trainer", OPTIONS)
def test_a_lookalike_stays_out_of_training_through_a_takedown_and_drops(tmp_path, cast, trainer):
    dataset, anna, bob = cast
    out = tmp_path / "out"
    export(dataset, trainer, hold_out_people=0.4, **OPTIONS[trainer])
    anna[2].person = "carl"
    write_people(dataset, [anna[0], anna[2], anna[3], *bob])
    mark_as_lookalike(dataset, anna[2], "bob")
    sync_with_dataset(dataset, out, "review")
    follow_takedowns(dataset, out)  # It does not split the people, and must not take the clip for a wanted one.
    assert anna[2].id not in set.union(*read_sides(out))

    take([dataset], Request(sources=("c",)))
    follow_takedowns(dataset, out)
    assert anna[2].id not in set.union(*read_sides(out))
    for sample in bob:
        decide(dataset, "drop", "b", sample=sample.id)
    rows, printed = export(dataset, trainer, **OPTIONS[trainer])
    assert read_sides(out) == (ids(*anna[:2]), set())
    assert set(find_lenders(rows).values()) <= ids(*anna[:2])
    assert "1 × is too similar to held-out footage" in printed


def test_one_person_is_split_by_video_and_so_are_the_voices(tmp_path, footage):
    samples = [Sample(source, start) for source in "ab" for start in (0, 6)]
    export(dataset_of(tmp_path, footage, samples), "ltx2", voice_references=True, hold_out_people=0.5)
    out = tmp_path / "out"
    lists = (json.loads((out / name).read_text()) for name in ("dataset.json", "validation.json"))
    source_by_id = {sample.id: sample.source for sample in samples}
    sources = [
        [(source_by_id[Path(row["video"]).stem], heard(out / row["reference_audio"])[3]) for row in rows]
        for rows in lists
    ]
    assert sorted(sources) == [[("a", "a")] * 2, [("b", "b")] * 2]


def test_the_end_of_a_single_shot_gives_no_image_to_its_start(tmp_path, footage):
    first, between, last = (Sample("a", start) for start in (0, 4.25, 8.5))
    rows, _ = export(dataset_of(tmp_path, footage, [first, between, last]), "webdataset", hold_out_people=0.2)
    assert read_sides(tmp_path / "out") == (ids(first), ids(last))
    assert find_lenders(rows) == {first.id: first.id, last.id: last.id}


def test_training_continues_the_split_of_an_export_and_a_condition_spends_nobody_else(tmp_path, footage):
    samples = [
        Sample(source, start, (start, start + 4), person=f"{source}{start}") for source in "abc" for start in (0, 6)
    ]
    dataset = dataset_of(tmp_path, footage, samples)
    export(dataset, "webdataset", hold_out_people=0.5, where="source_key = 'c'")
    training, validation = read_sides(tmp_path / "out")
    split = split_in_place(dataset, tmp_path / "run", 0.5)
    (skipped_by_block,) = split.data.values()
    held_out = set(" ".join(skipped_by_block.values()).split())
    assert (len(training), len(validation), len(held_out)) == (1, 1, 3)
    assert held_out & (training | validation) == validation


@pytest.mark.parametrize(
    ("trainer", "fraction", "cause"),
    [
        *((name, 0.1, "whole folder") for name in ("folder", "ai-toolkit", "diffusion-pipe", "nemo")),
        *(("ltx2", fraction, "from 0 to 0.5") for fraction in (-0.1, 0.6, float("nan"))),
        ("ltx2", 0.1, "too little footage"),
    ],
)
def test_a_split_that_would_not_hold_is_refused_before_anything_is_written(tmp_path, footage, trainer, fraction, cause):
    with pytest.raises(UserError, match=f"--hold-out-people.*{cause}"):
        export(dataset_of(tmp_path, footage, [Sample("a")]), trainer, hold_out_people=fraction)
    assert not (tmp_path / "out").exists()


def test_an_export_without_the_option_stores_nothing_of_it(tmp_path, cast):
    rows, _ = export(cast[0], "ltx2")
    assert not any("side" in row for row in rows.values())
    assert "held_out" not in (tmp_path / "out/export.json").read_text()
    assert (read_record(tmp_path / "out").hold_out_people, list(tmp_path.glob("out/validation*"))) == (None, [])


def spoil(dataset, samples, column, value):
    """Set a column of the ledger for some samples, in a dataset whose clips cannot outlast their samples."""
    record = DatasetRecord.load(dataset)
    rows = pq.read_table(path := ledger_path(dataset, 0))
    rows = rows.append_column(SAMPLE_SPAN_COLUMN, pa.nulls(len(rows), pa.list_(pa.float64())))
    changed = [row | {column: value} if row["clip_id"] in ids(*samples) else row for row in rows.to_pylist()]
    pq.write_table(pa.Table.from_pylist(changed, rows.schema), path)
    digest = hashlib.sha256(path.read_bytes()).hexdigest()
    record.model_copy(update={"config": record.config | {"window": {}}, "ledger": (digest,)}).save(dataset)


def plan_held_out(dataset):
    options = ExportOptions(9, hold_out_people=0.2)
    return prepare(dataset, dataset.with_name("out"), "ltx2", options).split.held_out_ids


@pytest.mark.parametrize(("column", "value"), [(SAMPLE_SPAN_COLUMN, [0, 0.2]), ("speaker_overlap_s", 3.0)])
@pytest.mark.parametrize("has_third_person", [True, False])
def test_nobody_is_held_out_whose_samples_give_no_clip(tmp_path, footage, column, value, has_third_person):
    anna = [Sample("a", start) for start in (0, 4.25, 8.5)]
    bob = [Sample("b", person="bob")]
    cleo = [Sample("c", start, person="cleo") for start in (0, 5)] * has_third_person
    dataset = dataset_of(tmp_path, footage, anna + bob + cleo)
    spoil(dataset, bob, column, value)  # He has the fewest samples, and would be held out.
    if has_third_person:
        assert plan_held_out(dataset) == ids(*cleo)
    else:
        with pytest.raises(UserError, match="no sample that this trainer can use"):
            plan_held_out(dataset)
        assert not (tmp_path / "out").exists()
