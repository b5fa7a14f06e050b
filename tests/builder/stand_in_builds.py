"""Builds with a real plan and real files, whose clips are curated by a stand-in."""

import io
from contextlib import suppress
from dataclasses import replace
from types import SimpleNamespace

import av
import numpy as np
import pytest
from rich.console import Console

from faceloom.builder import setup as _setup
from faceloom.builder.request import BuildRequest
from faceloom.builder.steps.curate import run_curation_step
from faceloom.curation import run as running
from faceloom.curation.ledger import Decision, read_ledger
from faceloom.curation.pipeline import contents
from faceloom.curation.pipeline.fetch import read_checksum
from faceloom.curation.planning.lengths import LengthReader
from faceloom.curation.rules.outcome import Failed, Rejected
from faceloom.shards.decisions.replaced import read_replaced
from faceloom.shards.side_tables.sources import MovedSources
from faceloom.storage.transfers import StorageConfig
from faceloom.video.errors import VideoError
from faceloom.video.files.length import read_local_duration_s
from tests.videos import add_video

SETTINGS = ["flow.model=none", "face.encoder=none", "run.block_clips=2"]
ABC = ["a.mp4", "b.mp4", "c.mp4"]


class Killed(BaseException):
    pass


def video(mark, seconds=4):
    """Videos of one length have one size, so only their content tells them apart."""
    with av.open(data := io.BytesIO(), "w", "mp4") as container:
        stream = add_video(container, "mpeg4", rate=1, width=16, height=16)
        for _ in range(seconds):
            container.mux(stream.encode(av.VideoFrame.from_ndarray(np.zeros((16, 16, 3), np.uint8))))
        container.mux(stream.encode())
    return data.getvalue() + b"\0\0\0\x09free" + mark.encode()


class Studio:
    def __init__(self, folder):
        self.footage, self.out, self.dataset = folder / "talks", folder / "out", folder / "out/dataset"
        self.failing, self.blocks, self.checksums = set(), None, True
        self.footage.mkdir()
        for name in "abc":
            self.put(f"{name}.mp4", name)

    def put(self, name, *content):
        (self.footage / name).write_bytes(video(*content))

    def build(self, footage=None, out=None, settings=(), **options):
        """Returns the keys of the clips that were decided."""
        self.decided, self.read, self.output = [], [], io.StringIO()
        request = BuildRequest(footage or self.footage, out or self.out, overrides=[*SETTINGS, *settings], **options)
        setup = _setup.BuildSetup(request, Console(file=self.output))
        with suppress(Killed), setup.temporary_manifest() as manifest:
            run_curation_step(setup, manifest)
        return self.decided

    def run(self, runner):
        for number, (block, clips) in enumerate(runner.plan.blocks()):
            if number == self.blocks:
                raise Killed
            runner.committed(block, runner.write(block, [self.decide(clip) for clip in clips], []))

    def decide(self, clip):
        self.decided.append(clip.source_key)
        outcome, checksum = Rejected("no_face", 0.0, 1.0), None
        try:
            checksum = read_checksum(clip, StorageConfig()) if self.checksums and not clip.duplicate_of else None
        except VideoError as error:
            outcome = Failed("probe", type(error).__name__, str(error))
        if (clip.source_key, int(clip.t0_s // 60)) in self.failing:
            outcome = Failed("face", "WorkerDied", "")
        return Decision(clip, outcome, file_checksum=checksum)

    def rows(self, column="source_key"):
        ledger = read_ledger(self.dataset)
        assert len(ledger["clip_id"].unique()) == len(ledger)
        return sorted(
            MovedSources(self.dataset)
            .update_paths(read_replaced(self.dataset).drop_replaced(ledger))[column]
            .to_pylist()
        )


@pytest.fixture
def studio(tmp_path, monkeypatch):
    made = Studio(tmp_path)
    monkeypatch.delenv("RAY_ADDRESS", raising=False)
    monkeypatch.setattr(_setup, "connect", lambda *_: None)
    monkeypatch.setattr(_setup, "bring_to_node", lambda _: None)
    monkeypatch.setattr(LengthReader, "_of_files", lambda _, paths: [read_local_duration_s(path, 90) for path in paths])
    monkeypatch.setattr(running, "write_block", SimpleNamespace(remote=running.write_block.target))
    monkeypatch.setattr(running.Runner, "_measure_service", lambda _: None)
    monkeypatch.setattr(running.Runner, "engine", lambda runner: SimpleNamespace(run=lambda: made.run(runner)))
    monkeypatch.setattr(
        contents, "read_checksum", lambda clip, how: made.read.append(clip.path[-5:]) or read_checksum(clip, how)
    )
    return made


def fail(studio, patch, error, keys=ABC):
    def decide(clip, real=studio.decide):
        decision = real(clip)
        return replace(decision, outcome=Failed("probe", error, "no luck")) if clip.source_key in keys else decision

    patch.setattr(studio, "decide", decide)
