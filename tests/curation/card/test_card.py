"""The card, read by the real ``datasets`` package and by a Markdown parser."""

import io
import shutil
import tarfile
from pathlib import Path

import numpy as np
import pyarrow as pa
import pyarrow.parquet as pq
import pytest
from markdown_it import MarkdownIt
from PIL import Image

from faceloom.curation.card.card import update_card
from faceloom.managing.repack import repack
from faceloom.shards.dataset import DatasetRecord, ledger_path
from faceloom.shards.format.writer import write_layer
from faceloom.shards.schema import BASE_LAYER, encode_field
from faceloom.shards.verify import verify
from tests.archives import unpack
from tests.curation.card import hub_loader
from tests.duplicates.copied_videos import CAMERA, PROXY, built, ids
from tests.shards.conftest import build_dataset, clip_key, sample_values

load = hub_loader.load


def values(number):
    """Without flow and tokens. Only the last of seven has a person, and a key that the others lack."""
    picture = io.BytesIO()
    Image.new("RGB", (8 + number, 8)).save(picture, "JPEG")
    sample = sample_values(clip_key(number)) | dict.fromkeys(("face.jpg", "reference.jpg"), picture.getvalue())
    if number == 6:
        sample["meta.json"] |= {"person_id": "anna", "longer": {"pts_s": [0.04, 5.04]}}
    return {name: value for name, value in sample.items() if not name.startswith(("flow", "face_tokens"))}


def fill(root, *blocks):
    def encoded(number):
        return clip_key(number), {name: encode_field(name, value) for name, value in values(number).items()}

    shards = tuple(write_layer(root, block, BASE_LAYER, map(encoded, numbers)) for block, numbers in enumerate(blocks))
    DatasetRecord.load(root).model_copy(update={"shards": shards}).save(root)
    update_card(root)


@pytest.mark.parametrize("folder", [".", "shards"])
@pytest.mark.parametrize("streaming", [False, True])
def test_every_sample_loads_after_an_empty_first_shard(tmp_path, load, folder, streaming):
    root = build_dataset(tmp_path / "dataset")
    fill(root, [], range(7), [])
    rows = list(load(root / folder, streaming=streaming))
    assert [row["__key__"] for row in rows] == [clip_key(number) for number in range(7)]
    for number, row in enumerate(rows):
        assert row.keys() == values(number).keys() | {"__key__", "__url__"}
        for name, value in values(number).items():
            if name.endswith(".jpg"):
                assert row[name].size == (8 + number, 8)
            else:
                np.testing.assert_equal(row[name], value)


def test_a_sample_that_was_removed_does_not_come_from_the_cache(tmp_path, load):
    root = build_dataset(tmp_path / "dataset")
    fill(root, [0, 1], [], [])
    assert len(load(root)) == 2
    fill(root, [1], [], [])
    assert list(load(root)["__key__"]) == [clip_key(1)]


@pytest.mark.parametrize("folder", [".", "shards"])
def test_tars_with_an_excluded_sample_are_not_offered_but_their_repack_is(tmp_path, load, folder):
    root = built(tmp_path / "set", PROXY, CAMERA)
    update_card(root)
    with pytest.raises(FileNotFoundError, match="faceloom-shards-repack"):
        load(root / folder, streaming=True)
    assert "load_dataset" not in (root / "README.md").read_text()

    repack(root, tmp_path / "plain", 9)
    assert "load_dataset(" in (tmp_path / "plain/README.md").read_text()
    rows = load(tmp_path / "plain" / folder, streaming=True).decode(False)
    assert [(row["__key__"], "prompt" in row["meta.json"]) for row in rows] == [(*ids(CAMERA), True)]


def test_the_command_gives_a_released_dataset_its_card(tmp_path, load, run):
    unpack(Path(__file__).parents[2] / "stored_data/0.1.0.tar.xz", tmp_path)
    root = tmp_path / "dataset"
    assert run("card", root)[0] == 0
    assert verify(root) == []
    row = next(iter(load(root, streaming=True)))
    with tarfile.open(row["__url__"]) as tar:
        for name in ("flow.npy", "face_tokens.npy"):
            stored = np.load(io.BytesIO(tar.extractfile(f"{row['__key__']}.{name}").read()))
            np.testing.assert_equal(row[name], stored)


def test_people_read_sources_licences_rules_and_counts_and_names_stay_text(tmp_path):
    root = build_dataset(tmp_path / "dataset", clips=3)
    name = "a|b <img src=x> [c](d) _e_"
    columns = {
        "dataset": [name] * 4,
        "licence": ["CC-BY-4.0"] * 4,
        "of_clip": [None, "first", None, None],
        "outcome": ["kept", "kept", "rejected", "rejected"],
        "rule": [None, None, "face_too_small", "face_too_small"],
        "threshold": [None, None, 64.0, 64.0],
    }
    pq.write_table(pa.table(columns), ledger_path(root, 0))
    update_card(root)
    page = MarkdownIt().enable("table").render((root / "README.md").read_text()).replace("</td>\n<td>", ";")
    assert "<td>a|b &lt;img src=x&gt; [c](d) _e_;CC-BY-4.0;3;1;2;0;2</td>" in page
    assert "<td>face_too_small;64;2;;face too small</td>" in page
    assert "age, nudity, consent, or whether a face is real" in page.partition("<h2>What nobody checked</h2>")[2]


def test_a_card_that_was_edited_stays(dataset, tmp_path, run):
    root = shutil.copytree(dataset, tmp_path / "dataset")
    assert run("card", root)[0] == 0
    mine = (root / "README.md").read_text().replace("Portrait video dataset", "Our talks")
    (root / "README.md").write_text(mine)
    code, _, error = run("card", root)
    assert (code, (root / "README.md").read_text()) == (2, mine)
    assert "move it elsewhere" in error
