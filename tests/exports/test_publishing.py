"""What the guide would upload of an export or a repack."""

import re
import shlex
import shutil
import socket
from itertools import pairwise
from pathlib import Path

import pytest
from huggingface_hub.utils import filter_repo_objects

from faceloom.curation.manifest.clips import Clip
from faceloom.managing.repack import repack
from faceloom.shards.decisions.decisions import append_decisions
from faceloom.shards.format.public_names import redact_source_paths
from tests.audit.reviews import answer, draw
from tests.exports import coded_footage, packed_exports, remote_exports
from tests.exports.coded_footage import Sample
from tests.exports.export_updates import speaking, tree

footage, _quick, _small = coded_footage.footage, remote_exports._quick, packed_exports._small


def copy_upload(folder, to):
    guide = (Path(__file__).parents[2] / "docs/guides/publishing.md").read_text("utf-8")
    words, card = map(shlex.split, re.findall("^hf upload .*", guide, re.M))
    assert "--private" in words
    options = dict(pairwise(words))  # older versions of the command take only the last of each
    assert list(filter_repo_objects(["shards/gone.tar"], allow_patterns=options["--delete"]))
    for name in (*filter_repo_objects(tree(folder), allow_patterns=options["--include"]), card[4]):
        (to / name).parent.mkdir(parents=True, exist_ok=True)
        shutil.copy(folder / name, to / name)
    return to


@pytest.mark.filterwarnings("ignore::ResourceWarning", "ignore::pytest.PytestUnraisableExceptionWarning")
@pytest.mark.parametrize(
    "make", [packed_exports.export, lambda *paths: repack(*paths, 9, scope="training")], ids=["export", "repack"]
)
def test_an_upload_has_its_card_and_licences_and_nothing_of_this_machine(make, footage, tmp_path, monkeypatch):
    def list_by_path(dataset, key, *rest, **more):
        return Clip(dataset, f"{tmp_path}/{key}", *rest, **more | {"licence": "CC BY 4.0"})

    monkeypatch.setattr("tests.exports.coded_footage.Clip", list_by_path)
    monkeypatch.setattr(socket, "gethostname", lambda: "our-own-node")
    dataset = speaking(tmp_path, footage, [Sample("a", 2)], [Sample("b")])
    lines = draw(dataset, 2)
    append_decisions(dataset, lines + answer(lines[1:], lambda _: "fit"))
    make(dataset, tmp_path / "out")
    upload = copy_upload(tmp_path / "out", tmp_path / "upload")
    assert not [
        name for name, data in tree(upload).items() if bytes(tmp_path.parent) in data or b"our-own-node" in data
    ]
    card = (upload / "README.md").read_text("utf-8")
    assert all(
        each in card for each in ("license: cc-by-4.0\n", "| CC BY 4.0 | 2 |", "100 % usable", "were taken from")
    )
    datasets = pytest.importorskip("datasets", minversion="5")
    rows = datasets.load_dataset(str(upload), split="train", cache_dir=str(tmp_path / "cache"))
    assert [meta["licence"] for meta in rows["meta.json"]] == ["CC BY 4.0"] * 2


@pytest.mark.parametrize("key", ["/a.mp4", "C:\\me\\a.mp4", "s3://ours/x.tar!/a.mp4", "https://ours/a.mp4?token=b/c"])
def test_only_the_name_of_a_place_is_handed_on(key):
    assert redact_source_paths({"source": key, "source_key": "day 1/a.mp4"}) == {
        "source": "a.mp4",
        "source_key": "day 1/a.mp4",
    }
