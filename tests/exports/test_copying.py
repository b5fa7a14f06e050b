"""An export copies the videos that an earlier one has made of the same, and no others."""

import shutil
from dataclasses import replace
from unittest.mock import Mock

import numpy as np
import pytest

from faceloom.exports import runner as runner_module
from faceloom.exports.clips import extractor as extractor_module
from faceloom.exports.clips import takes
from faceloom.exports.clips.checksums import ExportChecksums
from faceloom.exports.options import ExportOptions
from faceloom.exports.outcomes import fragment_path, write_fragment
from faceloom.exports.plan import prepare
from faceloom.shards.side_tables.analysis import EXPORT_TABLE, table_path, write_analysis
from faceloom.storage.transfers import StorageConfig, attempts
from faceloom.video.config import SampleVideoConfig
from tests import videos
from tests.exports.numbered_footage import dataset_of

TONE = np.sin(np.arange(videos.SOUND_RATE, dtype=np.float32) ** 1.1 / 40)[None] / 2
TIMES = np.arange(0, 4600, 40)


def export(dataset, out, earlier=(), frames=5, track=(16000, 1), **options):
    """As a build does, in this process. Returns whether the clip was copied, and the files of clips."""
    plan, checksums = (
        prepare(dataset, out, "musubi", ExportOptions(frames)),
        ExportChecksums.load(dataset, dict([earlier] if earlier else [])),
    )
    target = replace(plan.target, track=track)
    extractor = extractor_module.ClipExtractor(
        str(dataset), str(out), target, frames, StorageConfig(), None, checksums.earlier, **options
    )
    ((block, (clip,)),) = plan.blocks_left()
    cut, _ = extractor.extract(clip)
    assert cut.checksums is not None, cut
    checksums.write(block, [cut])
    write_fragment(out, block, [cut])
    return cut.checksums.copied, {path.name: path.read_bytes() for path in (out / target.folder).iterdir()}


def build(folder, source=None, **more):
    if source is not None:
        shutil.copy(source, folder / "source.mp4")
    dataset = dataset_of(folder, TIMES, sound=TONE, more={"audio": "kept", **more})
    write_analysis(dataset, 0, [], b"")
    return dataset


@pytest.fixture(scope="module")
def old(tmp_path_factory):
    """The folder of a first build, and the files of its clip."""
    folder = tmp_path_factory.mktemp("old")
    copied, files = export(build(folder), folder / "export")
    assert not copied
    return folder, files


def again(old_folder, new, meta=None, **options):
    dataset = build(new, old_folder / "source.mp4", **meta or {})
    return export(dataset, new / "export", (old_folder / "dataset", old_folder / "export"), **options)


def test_the_same_clip_is_copied_without_decoding_and_can_be_copied_again(old, tmp_path, monkeypatch):
    folder, files = old
    monkeypatch.setattr(takes, "FrameReader", None)

    assert again(folder, tmp_path) == (True, files)

    assert {name.rpartition(".")[2] for name in files} == {"mp4", "txt"}
    assert [path.stat().st_nlink for path in tmp_path.glob("export/**/*.mp4")] == [1]
    assert len({table_path(each / "dataset", EXPORT_TABLE, 0).read_bytes() for each in (folder, tmp_path)}) == 1


@pytest.mark.parametrize(
    "change",
    [{"frames": 9}, {"track": None}, {"meta": {"crop_xywh": [20, 10, 144, 96]}}, {"meta": {"audio_moved_ms": 120}}],
    ids=["frames", "no audio", "crop", "audio shift"],
)
def test_another_clip_is_encoded(old, tmp_path, change):
    copied, files = again(old[0], tmp_path, **change)

    assert not copied
    assert files != old[1]


def test_another_quality_is_encoded(old, tmp_path):
    assert not again(old[0], tmp_path, encoding=SampleVideoConfig(crf=30))[0]


def flip_a_bit(path):
    data = bytearray(path.read_bytes())
    data[len(data) // 2] ^= 1
    path.write_bytes(data)


@pytest.mark.parametrize(
    "damage",
    [
        lambda folder: flip_a_bit(next(folder.glob("export/**/*.mp4"))),
        lambda folder: next(folder.glob("export/**/*.mp4")).unlink(),
        lambda folder: fragment_path(folder / "export", 0).unlink(),
        lambda folder: table_path(folder / "dataset", EXPORT_TABLE, 0).write_text("PAR1"),
        lambda folder: (folder / "source.mp4").write_bytes((folder / "source.mp4").read_bytes() + b"\0\0\0\x08free"),
    ],
    ids=["damaged video", "lost video", "uncommitted", "damaged checksums", "changed source"],
)
def test_what_is_in_doubt_is_encoded_again(old, tmp_path, damage):
    folder = shutil.copytree(old[0], tmp_path / "old")
    damage(folder)
    (tmp_path / "new").mkdir()

    assert again(folder, tmp_path / "new") == (False, old[1])


def test_export_workers_get_the_storage_settings_of_their_build(tmp_path, monkeypatch):
    runner = runner_module.ExportRunner(
        prepare(build(tmp_path), tmp_path / "export", "musubi", ExportOptions(5)), print
    )
    monkeypatch.setattr(runner_module, "ExtractionWorker", worker := Mock())
    with attempts(settings := StorageConfig(source_mib=9000)):
        runner._engine({"CPU": 2}).specs[0].create()
    assert settings in worker.options().remote.call_args.args
