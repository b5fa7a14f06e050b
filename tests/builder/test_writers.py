"""A block is described and checksummed where it is written, and no later step reads it again."""

import shutil
from dataclasses import replace
from types import SimpleNamespace

import pyarrow as pa
import pytest
from rich.console import Console

from faceloom.builder.request import BuildRequest
from faceloom.builder.steps.captions import BuildPrompts
from faceloom.captions.prompts.view import ClipFormat
from faceloom.curation.audio.transcript import WORDS_COLUMN
from faceloom.curation.execution import block_writer
from faceloom.curation.execution import seal as seal_module
from faceloom.curation.ledger import Decision
from faceloom.curation.manifest.clips import Clip, label_text
from faceloom.curation.rules.outcome import Kept
from faceloom.landmarks.record import dequantise
from faceloom.shards.dataset import DatasetRecord, ManifestSummary, index_path
from faceloom.shards.schema import encode_field
from faceloom.shards.side_tables.captions import Caption, read_captions, write_captions
from faceloom.shards.verify import verify
from faceloom.storage.transfers import StorageConfig
from tests.captions.moving_faces import FRAMED, LONGER, moving, poses
from tests.curation.datasets import blank_sample

VIEW = ClipFormat((81,), 16, "framed")
SILENCE = '{"words": [], "speech": [], "start_s": 0, "end_s": 6}'
FILES = {"video.mp4": b"....ftyp", "face.jpg": b"\xff\xd8\xff", "reference.jpg": b"\xff\xd8\xff"}


@pytest.fixture(autouse=True)
def _without_ray(monkeypatch):
    monkeypatch.setattr("ray.get", lambda value: value)
    monkeypatch.setattr(seal_module, "update_card", lambda *_: None)


def prompts_of(root, **options):
    root.mkdir(parents=True, exist_ok=True)
    return BuildPrompts(BuildRequest(root.parent, root.parent, **options), [], new=True)


def write(root, block, describe=None):
    """A talker, one whose transcript is empty, one with a label, and one who turns after the sample's end."""
    labels = None, None, label_text(Caption="a  judge"), None
    rows = [Decision(Clip("set", f"{block}.{at}", "a.mp4", labels=text), Kept()) for at, text in enumerate(labels)]
    made = moving(lips_hz=2.0, meta=FRAMED | LONGER)
    track = {
        "clip_id": [rows[3].clip.clip_id],
        "times_s": [[frame / 12 for frame in range(64)]],
        "points": [dequantise(made["landmarks.u16.npy"])[[0] * 64].ravel()],
        "blendshapes": [[0.0] * 52 * 64],
        "pose": [poses([(30 * (frame > 50), 0, 0) for frame in range(64)]).ravel()],
    }
    rows[1], rows[3] = (
        replace(rows[1], texts={WORDS_COLUMN: SILENCE}),
        replace(rows[3], analysis={"tracks": pa.table(track)}),
    )
    blanks = (blank_sample(row.clip) for row in rows)
    samples = (each | made | FILES | {"meta.json": each["meta.json"] | made["meta.json"]} for each in blanks)
    encoded = [{name: encode_field(name, value) for name, value in each.items()} for each in samples]
    settings = {"text_columns": {WORDS_COLUMN: ""}, "describe": describe}
    return block_writer.write_block.target(str(root), block, rows, encoded, "run", StorageConfig(), **settings)


def seal(root, blocks, written):
    empty = {"config": {}, "config_fingerprint": "run", "fingerprints": {}, "licences": ()}
    record = DatasetRecord(complete=False, manifest=ManifestSummary.of("", 4 * blocks, 4), **empty)
    record.save(root, name := "dataset.next.json" if (root / "dataset.json").exists() else "dataset.json")
    seal_module.seal_dataset(SimpleNamespace(out=root, record=record, record_name=name), written)


@pytest.mark.parametrize("caption", [None, "a person"])
def test_the_writer_gives_the_captions_that_the_stored_samples_would_get(tmp_path, monkeypatch, caption):
    late, early = tmp_path / "late/dataset", tmp_path / "early/dataset"
    seal(late, 1, {0: write(late, 0)})
    prompts_of(late, caption=caption).apply(VIEW, Console(quiet=True))
    seal(early, 1, {0: write(early, 0, prompts_of(early, caption=caption).prepare(VIEW, []).describe)})
    monkeypatch.setattr(
        "faceloom.builder.steps.captions.make_fallback_captions", lambda *_, **__: pytest.fail("described again")
    )
    prompts_of(early).apply(VIEW, Console(quiet=True))
    assert read_captions(early, 0) == read_captions(late, 0)
    assert (early / "prompts.json").read_bytes() == (late / "prompts.json").read_bytes()
    assert len(set(read_captions(early, 0).values())) == (2 if caption else 4)
    assert prompts_of(early).prepare(ClipFormat(), [0]) is None, "captions of two views would be mixed"


def test_captions_of_a_killed_writer_go_and_the_users_stay(tmp_path):
    root = tmp_path / "dataset"
    for block, source in enumerate(["build:measured", "build:measured", "table"]):
        prompts_of(root).prepare(VIEW, range(block))
        write_captions(root, block, {"0" * 16: Caption("a text", source)})
    assert prompts_of(root).prepare(VIEW, [0]).captioned_blocks == {0, 2}
    assert [bool(read_captions(root, block)) for block in range(3)] == [True, False, True]


def test_the_seal_reads_only_blocks_whose_checksums_were_lost_in_a_kill(tmp_path, monkeypatch):
    monkeypatch.setattr(seal_module, "MIN_CATALOGUE_BLOCKS", 1)
    (tmp_path / "catalogue").mkdir()
    seal(tmp_path, 1, {0: write(tmp_path, 0)})
    write(tmp_path, 1)
    written = {2: write(tmp_path, 2)}
    aside = {block: shutil.move(index_path(tmp_path, block), tmp_path / str(block)) for block in (0, 2)}
    seal(tmp_path, 3, written)
    for block, file in aside.items():
        shutil.move(file, index_path(tmp_path, block))
    assert verify(tmp_path) == []
