"""Documented functions take a ``str`` wherever they take a path. The annotations say so, and mypy holds the code to them."""

import inspect
import pickle
import re
from dataclasses import replace
from pathlib import Path
from pkgutil import resolve_name

import pytest

from faceloom.animation.animate import Pair
from faceloom.audit.explain import explain
from faceloom.audit.what_if import what_if_of
from faceloom.config import load
from faceloom.curation.ledger import read_ledger
from faceloom.curation.manifest.clips import open_manifest
from faceloom.curation.samples import kept_sample
from faceloom.curation.status import status_of
from faceloom.errors import UserError
from faceloom.exports.outcomes import committed_blocks
from faceloom.shards.dataset import DatasetRecord
from faceloom.shards.layers import filled_tars
from faceloom.storage.location import location
from faceloom.training.checkpoint_files import latest_checkpoint
from faceloom.training.config import TrainConfig
from faceloom.training.job import Job
from tests.archives import unpack

ROOT = Path(__file__).parents[1]


def iter_documented_functions():
    """Yield the name and function of each documented function, method and constructor."""
    for line in (ROOT / "tests/documented/documented-names.txt").read_text().splitlines():
        if line.startswith("python ") and len(words := line.split()) > 3:  # The rest of the line lists parameters.
            name = f"{words[1]}:{words[2]}"
            yield name, resolve_name(name)


def test_no_documented_function_takes_only_a_path():
    hints = {
        f"{name}({parameter.name})": str(parameter.annotation)
        for name, function in iter_documented_functions()
        for parameter in inspect.signature(function).parameters.values()
    }
    path_hints = {name: hint for name, hint in hints.items() if re.search(r"\b(Any|Pure)?Path(Like)?\b", hint)}
    assert path_hints
    path_only = [name for name, hint in path_hints.items() if not re.search(r"\bstr\b|AnyPath|Callable", hint)]
    # Only Faceloom calls this constructor, which also needs a stored record.
    assert path_only == ["faceloom:Measured.of(root)"], "take AnyPath, and convert it with location"


@pytest.fixture
def _builds(tmp_path, monkeypatch):
    unpack(ROOT / "tests/stored_data/c807b59b.tar.xz", tmp_path)
    monkeypatch.chdir(tmp_path)


@pytest.mark.usefixtures("_builds")
@pytest.mark.parametrize(
    "read",
    [
        lambda root: status_of(root).blocks,
        lambda root: read_ledger(root, ["clip_id"]),
        lambda root: repr(explain(root, "captioned").rules),
        lambda root: (result := what_if_of(root)).funnel(result.now),
        lambda root: kept_sample(root, "captioned")["meta.json"],
        lambda root: [tar.name for tar in filled_tars(root)],
    ],
)
def test_an_entry_point_takes_a_dataset_a_build_and_a_url_as_str(read, s3):
    location("s3://footage").fs.put("reviewed", "footage/talks", recursive=True)
    expected = read(Path("reviewed/dataset"))
    assert expected
    assert read("reviewed/dataset") == read("reviewed") == read("s3://footage/talks") == expected


@pytest.mark.usefixtures("_builds")
def test_records_manifests_exports_and_checkpoints_open_by_str():
    assert DatasetRecord.load("reviewed/dataset").complete
    assert open_manifest("reviewed.parquet").path.name == "reviewed.parquet"
    assert committed_blocks("reviewed/export", 1) == [0]
    assert latest_checkpoint("lora/checkpoints").path == Path("lora/checkpoints/step-00000002")
    with pytest.raises(UserError, match="no readable dataset at absent"):
        status_of("absent")


@pytest.mark.usefixtures("_builds")
def test_requests_hold_paths_and_can_be_sent_to_workers():
    job = Job(load(TrainConfig, "demo"), ["reviewed"], "memory://run", "finished")
    pair = Pair("a.jpg", "b.mp4", "c.mp4")
    assert (*job.data, job.held_out) == (Path("reviewed/dataset"), Path("finished/dataset"))
    assert (job.out, pair.out, pair.side_by_side) == (location("memory://run"), Path("c.mp4"), None)
    for request in (job, pair):
        assert pickle.loads(pickle.dumps(request)) == replace(request) == request  # noqa: S301
