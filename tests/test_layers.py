"""Imports go one way, and docs/architecture.md shows the tree as it is."""

import ast
import re
from graphlib import TopologicalSorter
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[1]
PAGE = (ROOT / "docs/architecture.md").read_text("utf-8")
ROOMS = ("landmarks", "shards", "curation", "training", "evaluation", "animation")
LAYERS = """
host
_text
_arrow
storage
runtime: _nodes _dealing
weights
page
inputs
landmarks
shards: _format _side_tables _decisions _contents _reading _deriving _selecting _repairing
curation: footage manifest _planning _networks _frames face_tokens flow character motion crop _quality _shots _overlays
curation: _audio measure rules _analyse _select _best _cut _pipeline _time _card _running _repair
managing: _table_rows _copies _people _lineage _splitting _amending _stills captions adding
exports
audit
_takedown
_opening
building: _forecast _sources _person _overview _neighbours _prompts _stills _decisions _finishing _reporting
_review
evaluation
training: encoding _stand_ins networks batches diffusion ranks _lora _steering _hosts _validating estimates
animation
cli
_compat
"""
"""Each package imports only the packages above it, and each listed folder only the folders before it."""
FOLDERS = {}
for _package, *_folders in map(str.split, LAYERS.replace(":", "").strip().splitlines()):
    FOLDERS.setdefault(_package, []).extend(_folders)


def points_up(importer, imported):
    """A module directly in a package, such as ``config.py``, may import its folders, and be imported by them."""
    (_, package, folder, *_), (_, other, its_folder, *_) = (f"{name}..".split(".") for name in (importer, imported))
    if other not in FOLDERS:
        return False
    if package != other:  # the modules directly in faceloom/ are part of the base
        return [*FOLDERS].index(package if package in FOLDERS else "inputs") < [*FOLDERS].index(other)
    order = FOLDERS[package]
    return folder in order and its_folder in order[order.index(folder) + 1 :]


def test_one_module_writes_the_outcomes_and_the_record_of_an_export():
    writes = re.compile(r"(write\w*|remove_files)\(\[?(fragment_path|[\w.]+ / RECORD\b)")
    files = [*(ROOT / "faceloom/exports").rglob("*.py"), *(ROOT / "faceloom/building").rglob("*.py")]
    assert [file.name for file in files if writes.search(file.read_text("utf-8"))] == ["outcomes.py"]


@pytest.fixture(scope="module")
def graph():
    """Module → the modules that it imports, in any package and also within functions, but not for annotations."""

    def find(node):
        if isinstance(node, ast.ImportFrom):
            inner = (f"{node.module}.{each.name}" for each in node.names)
            yield from (name if name in names else node.module for name in inner)
        elif isinstance(node, ast.Import):
            yield from (each.name for each in node.names)
        elif not isinstance(node, ast.expr) and getattr(getattr(node, "test", None), "id", "") != "TYPE_CHECKING":
            for child in ast.iter_child_nodes(node):
                yield from find(child)

    files = {file.resolve().relative_to(ROOT) for room in ("faceloom", *ROOMS) for file in (ROOT / room).rglob("*.py")}
    names = {"faceloom." + ".".join(file.with_suffix("").parts).removeprefix("faceloom."): file for file in files}
    names = {name.removesuffix(".__init__"): file for name, file in names.items()}
    return {name: set(find(ast.parse((ROOT / file).read_text("utf-8")))) & names.keys() for name, file in names.items()}


def test_imports_go_one_way(graph):
    assert points_up("faceloom.shards.reader", "faceloom.curation.flow")
    assert points_up("faceloom.curation.flow.estimator", "faceloom.curation.cutting.finish")
    # These two kinds start a command, and install the former names.
    pairs = [
        (name, each)
        for name in graph
        if not name.endswith(".__main__")
        for each in graph[name] - {"faceloom._compat.names"}
    ]
    assert [pair for pair in pairs if points_up(*pair)] == []


def test_every_folder_has_its_place_in_the_order_and_on_the_page():
    def list_folders(path):
        return {file.parent.name for file in path.glob("*/__init__.py")}

    assert list_folders(ROOT / "faceloom") | {*ROOMS} == FOLDERS.keys()
    for package, folders in FOLDERS.items():
        assert f"{package}/`" in PAGE
        assert not folders or list_folders(ROOT / "faceloom" / package) == {*folders}
        assert package not in ROOMS or [name for name in folders if f"{name}/`" not in PAGE] == []


def test_no_modules_import_each_other(graph):
    assert graph["faceloom.storage.location"]
    TopologicalSorter(graph).prepare()  # raises for a cycle


def test_the_page_names_files_that_exist():
    """A bare name is of a file in the folder that was last named."""
    named, folder = re.findall(r"`([\w/]+\.py)`", PAGE.partition("## Folders")[0]), ROOT
    assert len(named) > 40
    for name in named:
        file = (ROOT if "/" in name else folder) / name
        assert file.is_file(), name
        folder = file.parent


def test_shared_code_imports_no_trainer(graph):
    trainers = {name for name in graph if "._trainers." in name and not name.endswith((".table", ".models"))}
    assert [name for name in graph if graph[name] & trainers] == ["faceloom._compat.loaders"]  # public names


def test_few_modules_outside_shards_touch_the_ledger():
    """The others ask ``SampleTable`` or ``ClipTable``, which know which rows count."""
    doors = {
        "iter_ledger_fragments",
        "ledger_fragments",
        "read_fragments",
        "read_ledger",
        "iter_current_rows",
        "ledger_path",
    }
    doors |= {
        "LEDGER_CATALOGUE_TABLE",
        "LEDGER_FOLDER",
        "read_ledger_parts",
        "read_ledger_files",
        "read_verified_fragment",
    }
    files = {file.resolve() for room in ("faceloom", *ROOMS) for file in (ROOT / room).rglob("*.py")}
    users = {
        file
        for file in files
        for node in ast.walk(ast.parse(file.read_text("utf-8")))
        if isinstance(node, ast.ImportFrom) and doors & {each.name for each in node.names}
    }
    users -= {ROOT / "curation/manifest/folders/photos.py"}  # it recognises a dataset by the name of that folder
    # These jobs rewrite the ledger, or make the tables that say which rows count.
    inside = (
        r"shards/|curation/card/|faceloom/(_takedown/|managing/(_amending|_copies|_people|_splitting|relations|repack))"
    )
    outside = sorted(name for file in users if not re.match(inside, name := str(file.relative_to(ROOT))))
    assert 0 < len(outside) <= 15, " ".join(outside)
