"""A woman is taken out of three videos by her face.

She is filmed in colour and the man beside her in grey, so that a picture of her is told from one of him without a network.
"""

import re
from pathlib import Path

import cv2
import numpy as np
import pyarrow.parquet as pq
import pytest

from faceloom.curation.ledger import read_ledger
from faceloom.video.config import SampleVideoConfig
from faceloom.video.sample_video import encode_sample
from tests import fetched
from tests.e2e.command import BARE, SMALL_FACES
from tests.e2e.takedown_traces import command, holders, sets, shows_her, traces  # noqa: F401

pytestmark = pytest.mark.e2e

FPS, FRAMES, SIZE = 24, 84, (320, 240)
CHEAP = (
    *BARE,
    *sets(*SMALL_FACES, "sample_video.preset=ultrafast", "run.face.workers=1", "run.flow.workers=1"),
    *sets("run.block_clips=2", "copies.keep=all"),
)


def film(folder, man):
    """She is alone, then beside him, and then frozen after him, which gives no sample of her."""
    woman = [
        cv2.resize(frame[:, 160:], SIZE, interpolation=cv2.INTER_AREA) for frame in fetched.frames("demo/woman.mp4")
    ]
    him = np.stack([cv2.resize(cv2.cvtColor(frame, cv2.COLOR_RGB2GRAY), SIZE) for frame in man])[..., None].repeat(
        3, -1
    )
    videos = {
        "alone": np.stack(woman[240:][:FRAMES]),
        "beside": np.concatenate([woman[290:][:FRAMES], him[:FRAMES]], axis=2),
        "after": np.concatenate([him[::-1][:FRAMES], [woman[260]] * FRAMES]),
    }
    folder.mkdir()
    for name, frames in videos.items():
        (folder / f"{name}.mp4").write_bytes(encode_sample(frames, FPS, None, SampleVideoConfig()))
    return folder


def with_embedding(folder, embeddings):
    """The files with the beginning of one of ``embeddings``, in any precision or as text."""
    binary = [np.array(each[:8], kind).tobytes() for each in embeddings for kind in ("<f2", "<f4", "<f8")]
    written = [
        re.compile(r"\d*,\s*".join(re.escape(f"{x:.9f}"[:-7]) for x in each[:6]).encode()) for each in embeddings
    ]
    return holders(folder, lambda data: any(each in data for each in binary) or any(r.search(data) for r in written))


def rows(path):
    return pq.read_table(path).to_pylist()


def test_she_goes_from_three_videos_and_he_stays_who_he_was(tmp_path, man, command):  # noqa: F811
    out, dataset = tmp_path / "out", tmp_path / "out/dataset"
    build = ("build", film(tmp_path / "footage", man), "--out", out, "--for", "folder", "--frames", 49, *CHEAP)
    command(*build)

    face_tracks = rows(dataset / "people.parquet")
    (her,) = {face_track["person"] for face_track in face_tracks if face_track["source_key"] == "alone.mp4"}
    hers, his = (
        [face_track for face_track in face_tracks if (face_track["person"] == her) == is_her]
        for is_her in (True, False)
    )
    assert sorted((face_track["source_key"], bool(face_track["track"])) for face_track in hers) == [
        ("after.mp4", False),
        ("alone.mp4", True),
        ("beside.mp4", True),
    ]
    assert sorted(face_track["source_key"] for face_track in his if face_track["track"]) == ["after.mp4", "beside.mp4"]
    assert len({face_track["person"] for face_track in his}) == 1
    ledger = read_ledger(dataset).to_pylist()
    her_samples, his_samples = (
        {
            row["clip_id"]
            for row in ledger
            if row["track"] and row["track"] in {face_track["track"] for face_track in own}
        }
        for own in (hers, his)
    )
    stored = {
        (row["clip_id"], row["lane"], row["t0_s"]): row["embedding"] for row in rows(dataset / "analysis/embeddings")
    }
    her_embeddings, his_embeddings = (
        [stored[face_track["clip_id"], face_track["lane"], face_track["t0_s"]] for face_track in own]
        for own in (hers, his)
    )
    tables = {f"dataset/analysis/embeddings/part-0000{block}.parquet" for block in (0, 1)}
    assert with_embedding(out, stored.values()) == tables
    pictured = holders(out, shows_her)
    assert {"audit.html", "dataset/shards/part-00000.base.tar"} <= pictured
    assert {Path(name).stem for name in pictured if name.endswith(".png") and "export/" in name} == her_samples

    command("takedown", dataset, "--person", her)
    assert holders(out, shows_her) == with_embedding(out, her_embeddings) == set()
    assert with_embedding(out, his_embeddings) == tables
    command(*build)

    assert holders(out, shows_her) == with_embedding(out, her_embeddings) == set()
    assert traces(out, [her, *her_samples]) == set()
    assert with_embedding(out, his_embeddings) == tables
    assert set(read_ledger(dataset)["clip_id"].to_pylist()) == his_samples
    assert {(face_track["track"], face_track["person"]) for face_track in rows(dataset / "people.parquet")} == {
        (face_track["track"], face_track["person"]) for face_track in his
    }
    for kind in ("mp4", "png"):
        assert {path.stem for path in out.glob(f"export/**/*.{kind}")} == his_samples
    assert "audit.html" in holders(out, lambda data: data.startswith(b"\xff\xd8\xff"))
    command("verify", dataset)
