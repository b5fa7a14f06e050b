"""Clips that the face worker cuts have the bytes that the export would give them, and need no source."""

import shutil
from dataclasses import replace
from types import SimpleNamespace
from unittest.mock import patch

import numpy as np
import pytest

from faceloom.builder.recipe import BuildRecipe
from faceloom.curation.audio.roles import LISTENING_REASON
from faceloom.curation.execution.workers import FaceWork, FlowWork
from faceloom.curation.manifest.clips import Clip
from faceloom.exports import runner as runner_module
from faceloom.exports.clips.checksums import ExportChecksums
from faceloom.exports.clips.early_clips import remove_leftover_early_clips
from faceloom.exports.clips.early_extractor import EarlyExtractor
from faceloom.exports.clips.extractor import ClipExtractor
from faceloom.exports.clips.file_reuse import REUSABLE_FILES_SCHEMA
from faceloom.exports.options import ExportOptions
from faceloom.exports.outcomes import find_fragment
from faceloom.exports.plan import prepare
from faceloom.exports.reframing import ExportCrops
from faceloom.exports.registry import TARGETS
from faceloom.runtime.cluster import connect
from faceloom.runtime.jobs import lease
from faceloom.runtime.nodes.shutdown import disconnect
from faceloom.shards.schema import decode_field
from faceloom.shards.side_tables.analysis import write_analysis
from faceloom.storage.location import location
from faceloom.storage.outage import OutageError
from faceloom.storage.runs import run_as_driver
from faceloom.storage.transfers import StorageConfig
from faceloom.storage.whole_files import files_below, read_bytes, write_atomic
from tests import videos
from tests.curation.datasets import write_dataset
from tests.exports.real_faces import CHEAP
from tests.ray_calls import counting_calls
from tests.s3 import error

SILENT = TARGETS["musubi"]
TARGET = replace(SILENT, track=(16000, 2))
WAITING = "clips-in-progress"


@pytest.fixture(scope="module", autouse=True)
def _quick_and_with_audio():
    with (
        patch.dict(TARGETS, musubi=TARGET),
        patch.object(lease, "_SETTLE_S", 0),
        patch("os.fsync"),
        patch("faceloom.exports.clips.remaining.find_unfit_audio", return_value={}),
    ):
        yield


@pytest.fixture(scope="module")
def make(man, tmp_path_factory):
    """Makes a dataset whose blocks repeat one real sample. Each has the clip that its face worker has cut."""
    tone = np.sin(np.arange(3 * videos.SOUND_RATE, dtype=np.float32) ** 1.1 / 40)[None] / 2
    source = videos.write(tmp_path_factory.mktemp("precut") / "man.mp4", man[:75], sound=tone)
    with patch.dict(TARGETS, musubi=SILENT):  # the tone would break the rules for speech
        config = BuildRecipe("musubi", {"frames": 45, "size": "176x144"}, config="demo", overrides=CHEAP).make_config()
    early_extractor = EarlyExtractor(str(source.parent), TARGET, (45,), ExportCrops(config.export, config))
    with patch.object(early_extractor, "store", wraps=early_extractor.store) as storing:
        ((decision, draft),) = FaceWork(config, early_extractor=early_extractor).decide(Clip("set", "man", str(source)))
    assert draft.early_clip is None, "it would fill the object store"
    (whole, checksum), (decision, fields) = storing.call_args.args, FlowWork(config).finish(decision, draft)
    sample = {name: decode_field(name, data) for name, data in fields.items()}

    def make(folder, blocks=1, s3=None, turns=None, **options):
        clips, root = [replace(decision.clip, source_key=str(at)) for at in range(2 * blocks)], folder / "dataset"
        rows = [replace(decision, clip=clip) for clip in clips]
        if turns:
            rows = [replace(row, texts={**row.texts, "turns": text}) for row, text in zip(rows, turns, strict=True)]
        samples = {clip: sample | {"meta.json": sample["meta.json"] | {"clip_id": clip.clip_id}} for clip in clips}
        record = write_dataset(root, [rows[at::blocks] for at in range(blocks)], samples)
        record.model_copy(update={"config": config.model_dump(mode="json")}).save(root)
        write_analysis(root, 0, [], b"")
        root = location(s3.put_folder(root, "build/dataset")) if s3 else root
        for clip in clips:
            own = replace(whole, meta=whole.meta | {"clip_id": clip.clip_id})
            replace(early_extractor, root=str(root), **options).store(own, checksum)
        return root

    return make


@pytest.fixture(scope="module")
def from_source(make, tmp_path_factory):
    shutil.rmtree((root := make(tmp_path_factory.mktemp("plain"))) / WAITING)
    cut, files = export(root)
    assert (cut, sum(b"mp4a" in data for data in files.values())) == (2, 2)
    return files


def export(root):
    """How many clips were cut from their source; and videos, captions, rows and checksums."""
    plan, cut = prepare(root, out := root.with_name("export"), "musubi", ExportOptions(45)), []
    runner = runner_module.ExportRunner(plan, lambda _: None, ExportChecksums.load(root))
    how = plan.target, 45, StorageConfig(), plan.shapes, REUSABLE_FILES_SCHEMA.empty_table(), plan.max_repeated_share

    def cut_the_rest():
        for block, clips in runner.plan.blocks_left():
            cut.extend(clips)
            runner.write(block, [ClipExtractor(str(root), str(out), *how).extract(clip)[0] for clip in clips], [])

    runner._engine = lambda _: SimpleNamespace(run=cut_the_rest)
    runner.run({})
    folders = out / "videos", out / "outcomes", root / "analysis/export"
    return len(cut), {(each.name, path.name): read_bytes(path) for each in folders for path in files_below(each)}


def list_waiting(root, suffix=".video"):
    return sorted(path for path in files_below(root / WAITING) if path.suffix == suffix)


def test_the_export_is_the_same_without_the_source_and_nothing_is_stored_twice(make, from_source, tmp_path):
    inodes = {path.stat().st_ino for path in list_waiting(make(tmp_path))}
    assert export(tmp_path / "dataset") == (0, from_source)
    assert {path.stat().st_ino for path in tmp_path.rglob("*.mp4")} == inodes
    assert not files_below(tmp_path / "dataset" / WAITING)


def test_an_early_clip_gets_its_masks_and_is_left_out_for_another_voice(make, tmp_path):
    turns = ['[[-0.6,1,"speaking"],[1,9,"silent"]]', '[[-0.6,1,"speaking"],[1,9,"listening"]]']
    assert export(make(tmp_path, turns=turns))[0] == 0
    speaker, mixed = sorted(find_fragment(tmp_path / "export", 0).to_pylist(), key=lambda row: row["source_key"])
    assert (speaker["speech_role"], speaker["speaking_mask"]) == ("speaking", ("1" * TARGET.fps).ljust(45, "0"))
    assert (mixed["outcome"], mixed["message"]) == ("left out", LISTENING_REASON)


@pytest.mark.parametrize("options", [{"lengths": (41,)}, {"target": SILENT}], ids=["length", "audio"])
def test_other_options_need_the_source(make, from_source, tmp_path, options):
    root = make(tmp_path, **options)
    assert export(root) == (2, from_source)
    remove_leftover_early_clips(root)
    assert not (root / WAITING).exists()


@pytest.mark.parametrize(("suffix", "at", "remote"), [(".video", 0, False), (".note", 1, False), (".video", 0, True)])
def test_only_the_clip_of_a_damaged_file_is_cut_again(make, from_source, tmp_path, s3, suffix, at, remote):
    path = list_waiting(root := make(tmp_path, s3=remote and s3), suffix)[at]
    write_atomic(path, read_bytes(path)[:-1] + b"?")
    assert export(root) == (1, from_source)


@pytest.mark.parametrize("remote", [False, True])
def test_an_outage_before_the_commit_loses_no_clip(make, from_source, tmp_path, s3, remote):
    root = make(tmp_path, s3=remote and s3)
    for place in ("clips.early_clips.read_bytes", "clips.commit.write_fragment"):
        with patch(f"faceloom.exports.{place}", side_effect=OutageError), pytest.raises(OutageError):
            export(root)
    assert export(root) == (0, from_source)


@pytest.mark.parametrize(
    "answer",
    [
        None,
        ("501 Not Implemented", "NotImplemented"),
        ("412 Failed", "PreconditionFailed"),
        ("403 Forbidden", "AccessDenied"),
    ],
)
def test_s3_copies_the_videos_itself_if_it_can(make, from_source, tmp_path, s3, answer):
    def refuse(request, start):
        is_special = "HTTP_X_AMZ_COPY_SOURCE" in request.environ or "?delete" in request.line
        return error(*answer)(request, start) if is_special and answer else None

    root = make(tmp_path, s3=s3)
    with s3.fault("", refuse), run_as_driver(wait_s=0):
        assert export(root) == (0, from_source)
    assert (s3.count(r"(GET|HEAD) .*\.video"), s3.count(f"DELETE .*{WAITING}")) == ((2, 4) if answer else (0, 0))
    assert not files_below(root / WAITING)


def test_leftovers_go_in_bulk(make, tmp_path, s3):
    root = make(tmp_path, s3=s3)
    assert files_below(root / WAITING)
    s3.lines.clear()
    remove_leftover_early_clips(root)
    assert (files_below(root / WAITING), s3.count("DELETE")) == ([], 0)


@pytest.mark.e2e
def test_a_block_costs_the_driver_one_call_and_workers_cut_only_the_rest(make, tmp_path, monkeypatch):
    monkeypatch.setitem(TARGETS, "musubi", SILENT)  # as the workers know it
    monkeypatch.setattr(runner_module, "_FEW_CLIPS", 0)
    root = make(tmp_path, blocks=3, target=SILENT)
    plan = prepare(root, tmp_path / "export", "musubi", ExportOptions(45))
    runner, resources = runner_module.ExportRunner(plan, lambda _: None, ExportChecksums.load(root)), connect("local")
    try:
        with counting_calls() as calls:
            runner.run(resources)
        monkeypatch.setattr(runner_module, "_FEW_BLOCKS", 0)
        list_waiting(mixed := make(tmp_path / "mixed", target=SILENT))[0].unlink()
        plan = prepare(mixed, mixed.with_name("export"), "musubi", ExportOptions(45))
        (again := runner_module.ExportRunner(plan, lambda _: None, ExportChecksums.load(mixed))).run(resources)
    finally:
        disconnect()
    assert (calls, runner.progress.outcomes) == ({"tasks": 3}, {"exported": 6})
    assert (again.progress.outcomes, len(list(tmp_path.rglob("*.mp4")))) == ({"exported": 2}, 8)
