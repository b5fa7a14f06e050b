"""Curation with measures in their own pool, on a GPU that Ray takes on trust."""

import os
import signal
import time
from pathlib import Path

import pytest
import ray
from ray.cluster_utils import Cluster

from faceloom.curation.audio.transcriber import TranscriptionTools
from faceloom.curation.config import with_measures
from faceloom.curation.execution.workers import FaceWork
from faceloom.curation.ledger import read_ledger
from faceloom.curation.manifest.clips import Clip, write_manifest
from faceloom.curation.measure.base import Measure
from faceloom.curation.preflight import pool_sizes, prepare
from faceloom.curation.run import Runner
from faceloom.errors import UserError
from faceloom.runtime.nodes.shutdown import disconnect
from faceloom.runtime.pools.pool import Pool
from tests import videos
from tests.clusters import add_node
from tests.curation.measure.tone_words import SPANS, ByPitch, Loudness, talk
from tests.e2e.command import CHEAP_SETTINGS
from tests.lean import load_lean

pytestmark = pytest.mark.e2e


class Listening(ByPitch):
    def make_tools(self, whisper):
        return TranscriptionTools(Loudness(), whisper)


class Looking(Measure):
    """Has the ``faults`` in its first calls, which it counts in the folder ``notes``."""

    notes: str
    faults: tuple[str, ...] = ()
    uses_gpu = True
    statistics = dict.fromkeys(("frames", "faces", "audio", "gpu"), ("score", "a mean"))

    def load(self, device):
        if "cannot load" in self.faults:
            raise RuntimeError("no weights")
        return device

    def __call__(self, window):
        number = len(list(Path(self.notes).glob("call *")))
        fault = dict(enumerate(self.faults)).get(number)
        Path(self.notes, f"call {number} {fault}").touch()
        if fault == "die":
            os.kill(os.getpid(), signal.SIGKILL)
        if fault == "hang":
            time.sleep(600)
        if fault:
            raise RuntimeError(fault)
        seen = {"frames": window.frames(1), "faces": window.faces(0.5), "audio": abs(window.audio())}
        return {name: each.mean() for name, each in seen.items()} | {"gpu": self.loaded == "cuda"}


@pytest.fixture(scope="module")
def clip(man, tmp_path_factory):
    path = tmp_path_factory.mktemp("footage") / "man.mp4"
    videos.write(path, list(man), rate=30, sound=talk(SPANS, len(man) / 30, 48_000)[None])
    cluster = Cluster()
    add_node(cluster, 1, num_gpus=1)
    ray.init(cluster.address, log_to_driver=False, logging_level="error")
    yield Clip("test", "man", str(path))
    disconnect()
    cluster.shutdown()


def settings(folder, *faults):
    own = ["flow.model=none", "face.encoder=none", "window.most=1", "run.measure.gpus=1"]
    config = load_lean("demo", [*CHEAP_SETTINGS, *own])
    return with_measures(config, [Listening, Looking(notes=str(folder), faults=faults)])


def curate(clip, folder, *faults):
    config = settings(folder, *faults)
    write_manifest([clip], folder / "clips.parquet")
    plan = prepare(config, folder / "clips.parquet", folder / "out")
    progress = Runner(plan, pool_sizes(config.run, ray.cluster_resources(), config), lambda _: None).run()
    return read_ledger(folder / "out").to_pylist()[0], progress


def test_it_measures_what_a_face_worker_would_although_workers_die_hang_and_lose_their_gpu(clip, tmp_path, monkeypatch):
    overdue = Pool.overdue

    def much_later_if_it_hangs(pool, now, suspensions):
        for note in tmp_path.glob("call * hang") if pool.spec.name == "measure" else ():
            note.rename(f"{note} seen")
            now += 301
        return overdue(pool, now, suspensions)

    monkeypatch.setattr(Pool, "overdue", much_later_if_it_hangs)
    row, progress = curate(clip, tmp_path, "die", "", "hang", "cuDNN error: CUDNN_STATUS_INTERNAL_ERROR")
    assert progress.losses == {f"measure: {cause}": 1 for cause in ("WorkerDied", "DeadlineExceeded", "GpuError")}
    ((alone, _),) = FaceWork(settings(tmp_path)).decide(clip)
    assert (row["outcome"], row["looking_gpu"], alone.statistics["looking_gpu"]) == ("kept", 1, 0)
    assert row["transcript_text"]
    assert row["transcript_words"] == alone.texts["transcript_words"]
    for name in ("looking_frames", "looking_faces", "looking_audio"):
        assert row[name] == pytest.approx(alone.statistics[name])


@pytest.mark.slow
@pytest.mark.parametrize(
    ("faults", "told"),
    [(["a bug"], "the measure looking raised RuntimeError: a bug"), (["die"] * 2, "the measure worker was lost twice")],
)
def test_a_clip_that_cannot_be_measured_is_one_failed_row(clip, tmp_path, faults, told):
    row, _ = curate(clip, tmp_path, *faults)
    assert row["outcome"] == "failed"
    assert told in row["message"]


@pytest.mark.slow
def test_a_pool_that_cannot_start_ends_the_run_and_costs_no_clip(clip, tmp_path):
    with pytest.raises(UserError, match=r"measure workers cannot start: .*no weights"):
        curate(clip, tmp_path, "cannot load")
    assert not list(tmp_path.glob("out/ledger/*"))
