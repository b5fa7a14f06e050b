"""Nothing is cut or shown from a file other than the one that was judged."""

import shutil
import tempfile
import zipfile
from functools import cache
from pathlib import Path

import av
import cv2
import numpy as np
import pyarrow as pa
import pyarrow.parquet as pq
import pytest

from faceloom.audit.page import previews
from faceloom.audit.page import stills as _stills
from faceloom.curation.ledger import read_ledger
from faceloom.curation.manifest.clips import Clip
from faceloom.curation.pipeline.curated_source import SourceFinder
from faceloom.curation.pipeline.fetch import read_checksum
from faceloom.exports.clips import takes
from faceloom.review.media import renderer
from faceloom.review.media.jobs import MediaFile, MediaItem, MediaRequest
from faceloom.shards.dataset import ledger_path
from faceloom.shards.side_tables import sources
from faceloom.storage.transfers import StorageConfig
from faceloom.video.config import SampleVideoConfig
from faceloom.video.sample_video import encode_sample
from tests import videos
from tests.exports.numbered_footage import CROP, dataset_of, decoded, export, ledger, number_of, numbered, sampled

FRAMES = [numbered(number) for number in range(125)]
OTHER = "is not the file that"


def as_file(folder, frames):
    return str(videos.write(folder / "talk.mp4", frames))


def as_member(folder, frames):
    with zipfile.ZipFile(folder / "all.zip", "w") as archive:
        archive.write(as_file(folder, frames), "in/talk.mp4")
    return f"{folder}/all.zip!/in/talk.mp4"


def as_playlist(folder, frames):
    with av.open(as_file(folder, frames)) as source, av.open(str(folder / "talk.m3u8"), "w", "hls") as out:
        stream = out.add_stream_from_template(source.streams.video[0])
        for packet in filter(lambda each: each.size, source.demux(video=0)):
            packet.stream = stream
            out.mux(packet)
    return str(folder / "talk.m3u8")


def as_frames(folder, frames):
    for number, frame in enumerate(frames):
        cv2.imwrite(str(folder / f"{number:03}.png"), frame[..., ::-1])
    return f"{folder}/{{n}}.png@25fps"


def judge(tmp_path, *paths, **more):
    """A dataset with a sample of each source as it is now."""
    clips = [Clip("set", str(at), path) for at, path in enumerate(paths)]
    file = ledger_path(dataset := dataset_of(tmp_path, clips=clips, **more), 0)
    checksums = pa.array([read_checksum(clip, StorageConfig()) for clip in clips])
    pq.write_table(pq.read_table(file).drop_columns("file_checksum").append_column("file_checksum", checksums), file)
    return dataset


def show(dataset):
    """What the review and the audit page say in place of pictures of the first source."""
    row = read_ledger(dataset).to_pylist()[0]
    (source,) = SourceFinder(dataset).find([row], [0])
    folder = Path(tempfile.mkdtemp(dir=dataset.parent))
    made = renderer.make_media_file(
        MediaRequest(dataset, None, "still", MediaItem(0, row["clip_id"], 1.0, 2.0), folder)
    )
    pages = (
        _stills._read_source_thumbnails((source, [1.0], 60.0)),
        previews._make_source_preview((source, source.clip, None)),
    )
    return ["" if isinstance(made, MediaFile) else made, *(each.note for each in pages)]


@pytest.mark.parametrize("save", [as_file, as_member, as_playlist, as_frames])
def test_another_file_is_refused_until_the_judged_one_is_back(tmp_path, save):
    (footage := tmp_path / "footage").mkdir()
    dataset, out = judge(tmp_path, save(footage, FRAMES)), tmp_path / "out"
    shutil.copytree(footage, tmp_path / "backup")
    save(footage, FRAMES[::-1])

    (row,), told = export(dataset, out, frames=5)
    assert (row["outcome"], list(out.rglob("*.mp4"))) == ("failed", [])
    assert "restore that file, or run the build again" in told
    assert all(OTHER in note for note in show(dataset))

    shutil.copytree(tmp_path / "backup", footage, dirs_exist_ok=True)
    (row,), _ = export(dataset, out, frames=5)
    first, *_, last = map(number_of, decoded(out / f"video/{row['clip_id']}.mp4")[1])
    assert last - first == 6
    assert show(dataset) == ["", "", ""]


def test_exported_clips_stay_while_a_missing_source_is_found_in_its_new_place(tmp_path):
    dataset, out = judge(tmp_path, str(tmp_path / "source.mp4"), as_file(tmp_path, FRAMES)), tmp_path / "out"
    away = (tmp_path / "talk.mp4").rename(tmp_path / "away")
    assert [row["outcome"] for row in export(dataset, out, frames=5)[0]] == ["exported", "failed"]
    moved = {"source": int(sources.hash_sources(read_ledger(dataset))[1]), "path": str(away)}
    pq.write_table(pa.Table.from_pylist([moved], sources.SCHEMA), dataset / sources.SOURCES_NAME)
    (tmp_path / "source.mp4").unlink()
    assert [row["outcome"] for row in export(dataset, out, frames=5)[0]] == ["exported", "exported"]
    assert len(list(out.rglob("*.mp4"))) == 2


def test_a_file_that_is_overwritten_after_the_check_leaves_no_clip(tmp_path, monkeypatch):
    dataset, reader = judge(tmp_path, as_file(tmp_path, FRAMES)), takes.FrameReader
    monkeypatch.setattr(takes, "FrameReader", lambda probed: as_file(tmp_path, FRAMES[::-1]) and reader(probed))
    (row,), _ = export(dataset, tmp_path / "out", frames=5)
    assert "changed while it was being read" in row["message"]
    assert not list((tmp_path / "out").rglob("*.mp4"))


@pytest.mark.parametrize("side", ["video", "driving"])
def test_both_videos_of_a_pair_must_have_the_bytes_that_were_compared(tmp_path, side):
    files = {"video": tmp_path / "source.mp4", "driving": Path(as_file(tmp_path, FRAMES))}
    dataset = dataset_of(tmp_path)
    size = files[side].stat().st_size
    pairs = ledger(tmp_path / "pairs.parquet", (*files.values(),), **{f"{side}_state": f"{size} 1 60 {size}:00000000"})
    (row,), _ = export(dataset, tmp_path / "out", "nemo:wan-animate2", frames=5, pairs=pairs)
    assert f"{files[side]} has changed since it was compared" in row["message"]


@cache
def sample_video():
    x, y, w, h = CROP
    shown = (FRAMES[round(25 * time_s)][y : y + h, x : x + w] for time_s in sampled(np.arange(125) / 25, 0.4))
    return encode_sample(
        (cv2.resize(each, (720, 480)) for each in shown), 12, None, SampleVideoConfig(preset="ultrafast")
    )


@pytest.mark.parametrize(
    ("change", "is_same"),
    [
        (lambda at: FRAMES[at], True),
        (lambda at: (255 * (FRAMES[at] / 255) ** 0.7).astype(np.uint8), True),  # as another version may convert colours
        (lambda at: FRAMES[at - 10], False),
        (lambda at: cv2.circle(FRAMES[at].copy(), (96, 54), 10, (125, 125, 125), -1), False),
    ],
)
def test_a_dataset_without_checksums_compares_the_source_with_its_sample(tmp_path, change, is_same):
    clip = Clip("set", "talk", as_file(tmp_path, list(map(change, range(125)))))
    dataset = dataset_of(tmp_path, clips=[clip], arrays={"video.mp4": sample_video()})
    (row,), _ = export(dataset, tmp_path / "out", frames=5)
    assert row["outcome"] == "exported" if is_same else "its frames differ" in row["message"]
