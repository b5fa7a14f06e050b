"""Whatever takes an existing dataset also takes the folder of a build."""

import json
import re
from pathlib import Path
from typing import get_type_hints

import pytest
import typer

from faceloom.cli import make_app
from faceloom.errors import UserError
from faceloom.shards.cache import ShardCache
from faceloom.shards.format.dataset_path import find_dataset
from faceloom.shards.reader import ShardedDataset
from faceloom.storage.location import location
from faceloom.storage.transfers import StorageConfig, attempts
from tests.archives import unpack

FOUND_LATER = {
    "build reuse",
    "review folder",
    "export-clips dataset",
    "landmarks retarget like",
}
"""These commands need the folder as it was given, and look for the dataset or export themselves."""


@pytest.fixture
def _builds(tmp_path, monkeypatch):
    unpack(Path(__file__).parents[1] / "stored_data/c807b59b.tar.xz", tmp_path)
    monkeypatch.chdir(tmp_path)


@pytest.fixture
def remote(tmp_path):
    folder = location(f"memory://{tmp_path.name}")
    folder.mkdir()
    yield folder
    folder.fs.rm(folder.path, recursive=True)


def write_record(folder):
    folder.mkdir(parents=True, exist_ok=True)
    (folder / "dataset.json").write_text("{}")


def walk_parameters(command, words=()):
    for word, inner in getattr(command, "commands", {}).items():
        yield from walk_parameters(inner, (*words, word))
    hints = get_type_hints(command.callback.__wrapped__, include_extras=True) if command.callback else {}
    for name, hint in hints.items():
        yield " ".join((*words, name)), hint, getattr(hint, "__metadata__", [typer.Option()])[0]


def names_a_dataset(name, hint, declared):
    if re.search(r" (data|datasets?)$", name) or "DATASET" in (declared.metavar or ""):
        return True
    is_folder = "Path" in str(hint) and declared.metavar != "FILE"
    is_input = not name.endswith(" out") and not name.startswith("ingest ")
    return is_folder and is_input and re.search("dataset|build", declared.help or "", re.IGNORECASE)


def test_every_argument_that_names_a_dataset_takes_a_build_and_no_other_is_redirected(tmp_path):
    write_record(tmp_path / "dataset")
    parameters = list(walk_parameters(typer.main.get_command(make_app())))
    datasets = {each[0] for each in parameters if names_a_dataset(*each)}
    redirected = {
        name for name, _, each in parameters if each.parser and each.parser(str(tmp_path)) == tmp_path / "dataset"
    }
    assert {"verify dataset", "audit sql dataset", "train held_out", "takedown datasets"} <= datasets
    assert redirected == datasets - FOUND_LATER


@pytest.mark.parametrize("where", ["tmp_path", "remote"])
def test_a_dataset_wins_over_the_one_in_it_and_any_other_folder_stays(where, request):
    folder = request.getfixturevalue(where)
    assert find_dataset(str(folder)) == folder
    write_record(folder / "dataset")
    assert find_dataset(f"{folder}/") == find_dataset(folder / "dataset") == folder / "dataset"
    write_record(folder)
    assert find_dataset(folder) == folder


def test_a_storage_that_keeps_failing_is_not_taken_for_an_empty_folder(remote, monkeypatch):
    def fail(*_, **__):
        raise ConnectionResetError("reset")

    monkeypatch.setattr(remote.fs, "cat_file", fail)
    with attempts(StorageConfig(tries=1)), pytest.raises(UserError, match="unreachable or busy"):
        find_dataset(remote)


@pytest.mark.usefixtures("_builds")
@pytest.mark.parametrize(
    "command",
    [
        "verify reviewed{}",
        "status unfinished{} --json",
        "explain reviewed{} dropped",
        "shards stats reviewed{}",
        "people reviewed{} --json",
        "takedown reviewed{} --source dropped --plan",
    ],
)
def test_a_command_answers_for_a_build_as_for_its_dataset(command, run):
    answer = run(*command.format("").split())
    assert answer[0] == 0
    assert answer == run(*command.format("/dataset").split())


@pytest.mark.usefixtures("_builds")
def test_an_export_looks_into_the_build(run):
    assert "unfinished/dataset is not complete" in run("export-clips", "unfinished", "--for", "musubi", "--out", "x")[2]


@pytest.mark.usefixtures("_builds")
def test_a_build_is_read_in_its_folder_and_on_s3(s3, run, tmp_path):
    build = location("s3://footage/talks")
    build.fs.put("reviewed", build.path, recursive=True)
    cache = ShardCache(tmp_path / "cache", 1 << 30)
    expected = ShardedDataset("reviewed/dataset", ["meta.json"])[0]

    for root, through in (("reviewed", None), ("reviewed", cache), (str(build), cache)):
        dataset = ShardedDataset(root, ["meta.json"], cache=through)
        assert (dataset.root, dataset[0]) == (f"{root}/dataset", expected)
    assert json.loads(run("verify", build, "--json")[1]) == []
