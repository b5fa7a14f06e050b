"""Every kind of exclusion holds for every way out of a dataset."""

import ast
import inspect
import re
import shutil
from functools import partial
from itertools import count
from pathlib import Path

import pyarrow as pa
import pytest

import faceloom
from faceloom.curation.card.card import update_card
from faceloom.curation.config import CurationConfig
from faceloom.errors import UserError
from faceloom.exports.record import ExportRecord
from faceloom.exports.references.candidates import ReferenceChooser
from faceloom.exports.targets.target import CAPTION
from faceloom.exports.updates.planner import plan_changes
from faceloom.managing.repack import repack
from faceloom.reading.dataset import Dataset
from faceloom.shards.contents.columns import SideTableCache
from faceloom.shards.contents.table import SampleTable
from faceloom.shards.decisions import stills
from faceloom.shards.decisions.left_out import make_left_out_rows
from faceloom.shards.reader import ShardedDataset
from faceloom.shards.side_tables import worse_copies
from faceloom.shards.side_tables.people import mark_chosen_people, read_people, write_people
from faceloom.takedown.findings import Request
from faceloom.training.left_out import LeftOutSamples
from faceloom.usable.samples import find_usable_samples, find_usable_stills
from tests.shards.casts import Role, cast, in_file, scene
from tests.shards.decided import decide_person
from tests.splits.casts import make_job, read, sign
from tests.takedown.datasets import take

ROOT = Path(__file__).parents[2]
NAMES = ("anna", "bea", "carl")
"""Each person has one video of that name. Every exclusion removes bea."""
IDS = {name: scene(name, Role(name))[0][0].clip.clip_id for name in NAMES}
RECORD = ExportRecord(dataset="", trainer="musubi", frames=9, caption=CAPTION)


def film(root, **files):
    return cast(root, *(in_file(f"1:{file}", scene(name, Role(name))) for name, file in files.items()))


@pytest.fixture(scope="module")
def start(tmp_path_factory):
    """The dataset ``set``, with a still of each person, and ``other``, which has bea's video under another name."""
    folder = tmp_path_factory.mktemp("start")
    root = film(folder / "set", **{name: name for name in NAMES})
    film(folder / "other", again="bea", dee="dee")
    film(folder / "stranger", eve="eve")
    rows = [
        {"still_id": IDS[name], "lane_id": f"{name} 0", "dataset": "set", "source_key": name, "outcome": "kept"}
        for name in NAMES
    ]
    table = pa.Table.from_pylist(rows, stills.SCHEMA)
    stills.write_stills(root, table.replace_schema_metadata({stills.STILLS_PER_PERSON_KEY: "1"}))
    return folder


@pytest.fixture
def root(start, tmp_path):
    return shutil.copytree(start, tmp_path / "all") / "set"


def take_down(root, _):
    take([root], Request(sources=("bea",)))


def restore_backup(root, _):
    backup = shutil.copytree(root, root.with_name("backup"))
    take([root], Request(sources=("bea",)))
    shutil.copytree(backup, root, dirs_exist_ok=True)


def drop(root, _):
    decide_person(root, "drop", "bea")


def choose_others(root, _):
    write_people(root, mark_chosen_people(read_people(root), pa.array(["anna", "carl"])))


def mark_as_duplicate(root, _):
    rows = [
        {"clip_id": IDS[name], "part": part, "track": IDS[name], "source_key": name, "footage": 0}
        for part, name in enumerate(NAMES[:2])
    ]
    rows[1] |= {"better_source": "anna", "better_samples": [IDS["anna"]]}
    worse_copies.write_copies(root, pa.Table.from_pylist(rows, worse_copies.SCHEMA))


def add_new_rule(root, monkeypatch):
    """Only one place knows this rule, so a way out that works the others out for itself fails."""

    def find(sources):
        rows = pa.table({"clip_id": [IDS["bea"]], "part": pa.array([NAMES.index("bea")], pa.int32())})
        return make_left_out_rows(rows[: int(sources.root == root)], "breaks a new rule")

    monkeypatch.setattr(SideTableCache, "_put_back", property(find))


def keys(samples):
    return {sample["__key__"] for sample in samples}


def read_loader(opened, **options):
    with opened.loader(["meta.json"], 1, prefetch_mib=0, **options) as loader:
        return {next(loader)["__key__"][0] for _ in range(6)}


READERS = {
    "samples": lambda opened, **options: set(opened.samples(["clip_id"], **options)[0].to_pylist()),
    "batches": lambda opened, **options: set(opened.batches(["clip_id"], **options).read_all()[0].to_pylist()),
    "torch": lambda opened, **options: keys(opened.torch(["meta.json"], **options)),
    "webdataset": lambda opened, **options: keys(opened.webdataset([], **options)),
    "loader": read_loader,
}


def read_everything(opened, **options):
    """What each method of an opened dataset or mix gives."""
    results = {name: reader(opened, **options) for name, reader in READERS.items()}
    return results if options else results | {"sample": keys(map(opened.sample, range(opened.count())))}


def read_repack(root, **options):
    repack(root, out := root.with_name("packed"), 9, scope="training", **options)
    return set(SampleTable(out).read(["clip_id"], "stored")[0].to_pylist())


def read_export(root):
    return list_stored(root) - set(plan_changes(root, root.with_name("export"), RECORD, "all").left_out)


def read_references(root):
    chooser = ReferenceChooser(root, len(NAMES), CurationConfig(), RECORD.target, None)
    return list_stored(root).difference(*map(chooser.list_barred_samples, range(len(NAMES))))


def list_stored(root):
    return set(SampleTable(root).read(["clip_id"], "stored")[0].to_pylist())


def read_training(root, *others, held_out=None):
    return read(root, LeftOutSamples.from_job(make_job([root, *others], held_out)).data)


def read_validation(root):
    return read(root, LeftOutSamples.from_job(make_job([root.with_name("stranger")], root)).held_out)


def count_on_card(root):
    update_card(root)
    match = re.search(r"Training uses (\d) of", (root / "README.md").read_text("utf-8"))
    return int(match[1]) if match else len(list_stored(root))


def assert_only_bea_is_missing(results):
    everybody = set(IDS.values())
    assert {way: ids & everybody for way, ids in results.items()} == dict.fromkeys(results, everybody - {IDS["bea"]})


@pytest.mark.parametrize("exclude", [take_down, restore_backup, drop, choose_others, mark_as_duplicate, add_new_rule])
def test_what_a_dataset_excludes_leaves_by_no_way(root, monkeypatch, exclude):
    exclude(root, monkeypatch)
    if exclude in (take_down, restore_backup):  # A mix needs the same takedowns in all its datasets.
        shutil.copytree(root / "takedowns", root.with_name("stranger") / "takedowns")
    mixed = read_everything(faceloom.open([root.with_name("stranger"), root]))
    results = read_everything(faceloom.open(root)) | {f"mix {name}": ids for name, ids in mixed.items()}
    results |= {
        "ShardedDataset": keys(ShardedDataset(root, ["meta.json"])),
        "export": read_export(root),
        "references": read_references(root),
        "train": read_training(root),
        "validation": read_validation(root),
        "repack": read_repack(root),
    }
    # Stills are compared with each other instead of inheriting their video's duplicates, and are no samples.
    if exclude not in (mark_as_duplicate, add_new_rule):
        results["stills"] = {row["still_id"] for row in find_usable_stills(root)}
    assert_only_bea_is_missing(results)

    assert count_on_card(root) == 2
    if exclude is not take_down:
        assert find_usable_samples([root])[0].left_out["clip_id"].to_pylist() == [IDS["bea"]]


def test_without_exclusions_everything_leaves_by_every_way(root):
    results = [*read_everything(faceloom.open(root)).values(), keys(ShardedDataset(root, ["meta.json"]))]
    results += [way(root) for way in (read_export, read_references, read_training, read_validation, read_repack)]
    results.append({row["still_id"] for row in find_usable_stills(root)})
    assert results == [set(IDS.values())] * len(results)


@pytest.mark.parametrize("is_encoded_again", [False, True])
@pytest.mark.parametrize("is_dropped", [False, True])
def test_what_another_dataset_drops_or_supplies_leaves_by_no_way(root, is_dropped, is_encoded_again):
    other = root.with_name("other")
    if is_encoded_again:
        # Of two equal copies, the one with the lower id stays.
        name = next(name for name in map(str, count()) if scene(name, Role(name))[0][0].clip.clip_id < IDS["bea"])
        other = sign(film(root.with_name("encoded"), **{name: "copy"}), [1])
        sign(root, [0, 1, 2])
    if is_dropped:
        decide_person(other, "drop", name if is_encoded_again else "again")
    mixed = [other, root, root.with_name("stranger")]
    results = read_everything(faceloom.open(mixed))
    results["train"] = read(root, LeftOutSamples.from_job(make_job(mixed)).data)
    assert_only_bea_is_missing(results)


def test_what_another_dataset_has_taken_down_leaves_by_no_way(root):
    take([other := root.with_name("other")], Request(sources=("again",)))
    mix = faceloom.open([other, root])
    ways = [partial(reader, mix) for reader in READERS.values()]
    ways += [mix.count, mix.sample, partial(mix.samples, scope="not_dropped"), partial(read_training, root, other)]
    for way in ways:
        with pytest.raises(UserError, match="has not had a takedown"):
            way()
    results = {
        "train beside validation": read_training(root, held_out=other),
        "validation": read(root, LeftOutSamples.from_job(make_job([other], root)).held_out),
    }
    take([other, root], Request())
    assert_only_bea_is_missing(results | read_everything(mix))


def test_a_condition_and_held_out_footage_hold_wherever_they_can_be_passed(root):
    other = root.with_name("other")
    where = "source_key <> 'bea'"
    mixed = read_everything(faceloom.open([root, other]), where="source_key <> 'again'")
    results = read_everything(faceloom.open(root), where=where) | {f"mix {name}": ids for name, ids in mixed.items()}
    assert_only_bea_is_missing(
        results | {"train": read_training(root, held_out=other), "repack": read_repack(root, where=where)}
    )
    assert find_usable_samples([root], where=where)[0].left_out["reason"].to_pylist() == ["does not meet the condition"]


def test_no_new_reader_opens_a_repack_that_is_out_of_date(root):
    repack(root, packed := root.with_name("old"), 9)
    decide_person(root, "drop", "bea")
    mix = faceloom.open([root.with_name("stranger"), packed])
    ways = [(reader, opened) for reader in READERS.values() for opened in (faceloom.open(packed), mix)]
    ways += [(way, packed) for way in (read, read_repack, read_training, read_validation)]
    for way, argument in ways:
        with pytest.raises(UserError, match="is out of date"):
            way(argument)


def test_every_method_that_takes_a_scope_is_tested_here():
    methods = {name for name, method in inspect.getmembers(Dataset, inspect.isfunction) if not name.startswith("_")}
    scoped = {name for name in methods if "scope" in inspect.signature(getattr(Dataset, name)).parameters}
    behind_the_readers = {"find_usable", "select_samples", "open_sample_dataset"}
    assert scoped - behind_the_readers == {*READERS, "sample", "count", "search"}  # `search` needs a model.
    assert methods - scoped == {"sql", "read_sample_by_id", "read_checksum", "read_vocabulary"}


DOORS = {"ShardedDataset", "SelectedSamples", "StoredLayer", "KeptSampleReader", "filled_tars", "read_field"}
DOORS |= {"read_still_image"}
"""The names through which a module gets the contents of stored samples and stills."""
WAYS_OUT = {
    "faceloom/reading/dataset.py": """
        faceloom/reading/dataset.py faceloom/reading/labelled_samples.py faceloom/reading/loader.py
        faceloom/reading/sample_dataset.py faceloom/reading/streaming.py
    """,
    "faceloom/reading/mix/mix.py": "faceloom/reading/mix/mix.py faceloom/reading/mix/selection.py",
    "faceloom/managing/repack.py": "faceloom/managing/repack.py",
    "faceloom/exports/references/candidates.py": "faceloom/exports/references/extractor.py",
    "faceloom/exports/updates/still_files.py": "faceloom/exports/updates/still_files.py",
    "faceloom/exports/updates/wanted_clips.py": """
        faceloom/exports/plan.py faceloom/exports/tars/tars.py faceloom/exports/clips/remaining.py
        faceloom/exports/clips/speech.py faceloom/exports/clips/takes.py faceloom/reading/export_reader.py
        faceloom/reading/export_table.py
    """,
    "shards/reader.py": "faceloom/evaluation/held_out/inputs.py",
    "training/left_out.py": "training/batches/dataset_reader.py training/batches/datasets.py",
}
"""Each module that asks which samples may be used, with the modules that hand out these samples."""
STAY_INSIDE = ("shards/", "curation/", "faceloom/audit/", "faceloom/review/", "faceloom/takedown/", "faceloom/stills/")
STAY_INSIDE += ("faceloom/duplicates/",)
"""These make, repair or show a dataset, and hand nothing to a trainer."""


def list_imported_names(file):
    nodes = ast.walk(ast.parse(file.read_text("utf-8")))
    return {alias.name for node in nodes if isinstance(node, ast.ImportFrom) for alias in node.names}


def test_a_new_way_out_must_ask_which_samples_may_be_used():
    files = {file.resolve() for folder in ("faceloom", "training") for file in (ROOT / folder).rglob("*.py")}
    files = [file for file in files if any(door in file.read_text("utf-8") for door in DOORS)]
    users = {file.relative_to(ROOT).as_posix() for file in files if DOORS & list_imported_names(file)}
    unknown = {name for name in users if not name.startswith(STAY_INSIDE)} - {*" ".join(WAYS_OUT.values()).split()}
    assert not unknown, "get the samples from find_usable_samples, and add this way out to the tests above"
    assert "faceloom/managing/repack.py" in users
    for module in WAYS_OUT:
        assert {"find_usable_samples", "find_usable_stills"} & list_imported_names(ROOT / module), module
