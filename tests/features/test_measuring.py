"""Measures on a finished dataset, whose samples are grey videos of known brightness."""

import shlex
import shutil
import subprocess
import sys

import numpy as np
import psutil
import pyarrow as pa
import pyarrow.parquet as pq
import pytest
import ray

import faceloom
from faceloom.audit.sql import ask
from faceloom.curation.audio.stored_transcripts import read_transcripts
from faceloom.curation.measure.stored_window import StoredWindow, iter_stored_samples
from faceloom.curation.status import status_of
from faceloom.errors import UserError
from faceloom.features.columns.plan import prepare_measure_plans
from faceloom.managing.repack import rewrite
from faceloom.runtime.nodes.shutdown import disconnect
from faceloom.shards.dataset import DatasetRecord, ledger_path
from faceloom.shards.derivation import layer_ledger
from faceloom.shards.derivation.layer_ledger import SampleOutcome
from faceloom.shards.format.writer import write_layer
from faceloom.shards.layers import LayerRecord
from faceloom.shards.schema import encode_field
from faceloom.shards.side_tables.measures import begin_measure, write_blocks
from faceloom.shards.verify import verify
from tests.e2e.command import environment_with, kill_with_descendants, shared_cluster, tree, wait_until
from tests.features import grey_dataset
from tests.features.grey_dataset import CODE, IDS, write

fields = grey_dataset.fields

ONE_WORKER = ("--set", "run.face.workers=1")
TALK = """
from faceloom import Measure

class Transcript(Measure):
    text_columns = {"language": "a code", "words": "JSON"}

    def __call__(self, window):
        words = '{"start_s": 0, "end_s": 2, "words": [{"word": " Ol\\xe1", "start_s": 0, "end_s": 1}]}'
        return {"language": {25: "pt", 13: 5}.get(window.length), "words": words if window.length == 25 else None}
"""


@pytest.fixture(scope="module")
def code(tmp_path_factory):
    file = tmp_path_factory.mktemp("code") / "mine.py"
    file.write_text(CODE)
    return file


@pytest.fixture(scope="module")
def measured(tmp_path_factory, fields, code):
    """A dataset of four samples that was measured from Python, and the result."""
    root = write(tmp_path_factory.mktemp("measured") / "dataset", fields, 2)
    address = shared_cluster()["RAY_ADDRESS"]
    found = faceloom.measure(
        root, [f"{code}:Brightness"], settings={"run.face.workers": 1}, address=address, quiet=True
    )
    return root, found["brightness"]


@pytest.fixture
def dataset(measured, tmp_path):
    return shutil.copytree(measured[0], tmp_path / "dataset")


@pytest.fixture
def without_ray(monkeypatch):
    monkeypatch.setattr(ray, "init", lambda **_: pytest.fail("Ray was started"))
    monkeypatch.setattr("faceloom.runtime.executor.LocalActor.__init__", lambda *_: pytest.fail("a worker was started"))


def lumas(root):
    return [row[0] for row in ask(root, "SELECT brightness_luma FROM ledger ORDER BY source_key").rows]


def test_a_stored_window_shows_the_own_frames_with_their_landmarks_audio_and_tokens(fields, tmp_path):
    root = write(tmp_path / "set", fields, 1)
    base = DatasetRecord.load(root)
    tokens = {"face_tokens.npy": encode_field("face_tokens.npy", np.full((729, 1152), 7, np.float16))}
    write_layer(root, 0, "face-tokens", [(IDS[1], tokens)])
    layer_ledger.write_fragment(root, "face-tokens", 0, [SampleOutcome(IDS[1])], "run")
    config = {"encoder_fingerprint": "of layer"}
    LayerRecord(layer="face-tokens", complete=False, config=config, fingerprint="", base=base.checksum).save(root)
    ((_, samples),) = iter_stored_samples(root, base, [0])
    silent, window = (StoredWindow(root, sample) for sample in samples)
    assert window.frames(None).shape == (25, 480, 720, 3)
    assert window.frames().mean() == pytest.approx(120, abs=2)
    # In frames 6 and 18, the points are at 310 and 430 px of the source. The crop doubles them.
    assert window.landmarks()[:, 0] == pytest.approx(np.array([[420, 220], [660, 460]]), abs=0.1)
    audio = window.audio()
    assert len(audio) == round(16_000 * 25 / 12)
    assert np.abs(np.fft.rfft(audio[:16_000])).argmax() == 440
    assert [window.face_tokens(name).max() for name in ("of base", "of layer")] == [120, 7]
    assert (silent.audio(), silent.face_tokens("of layer"), window.face_tokens("other")) == (None, None, None)


@pytest.mark.e2e
def test_each_sample_gets_its_value_and_an_exception_is_one_failed_row(measured, code):
    root, result = measured
    assert lumas(root) == [pytest.approx(30, abs=2), pytest.approx(120, abs=2), None, None]
    error = "MeasureError: the measure brightness raised KeyError: 'unlucky'"
    assert ask(root, "SELECT clip_id, brightness_failure FROM ledger WHERE brightness_failure > ''").rows == (
        (IDS[2], error),
    )
    assert (result.failed, result.breaking) == ({IDS[2]: error}, {"brightness_luma >= 40": 1})
    assert verify(root) == []
    record = (root / "measures/brightness/measure.json").read_text()
    assert not [word for word in (code.stem, "Brightness", "import") if word in record]


@pytest.mark.e2e
@pytest.mark.usefixtures("without_ray")
@pytest.mark.parametrize(("limit", "breaking", "kept"), [(40, "1 sample fails", [1, 3]), (130, "2 samples fail", [3])])
def test_a_new_limit_needs_no_measuring_and_the_last_line_drops_what_breaks_it(
    dataset, code, run, monkeypatch, limit, breaking, kept
):
    monkeypatch.chdir(dataset.parent)
    _, told, _ = run("measure", "dataset", "--measure", code, "--set", f"measures.brightness.min_luma={limit}")
    assert f"{breaking} the threshold brightness_luma >= {limit}\n" in told
    assert run(*shlex.split(told.splitlines()[-1].partition("faceloom ")[2]))[0] == 0
    assert pq.read_table("NEW/ledger")["clip_id"].to_pylist() == [IDS[n] for n in kept]
    assert run("measure", "NEW", "--measure", code)[1].startswith(
        f"measures/brightness: {len(kept)} measured, 0 failed"
    )


@pytest.mark.e2e
@pytest.mark.usefixtures("without_ray")
def test_a_changed_measure_is_refused_unless_it_replaces(dataset, code, tmp_path):
    before, changed = tree(dataset), tmp_path / "changed.py"
    changed.write_text(CODE.replace(".mean()", ".max()"))
    with pytest.raises(UserError, match=r"another version of the measure brightness \(its code changed\).* --replace"):
        faceloom.measure(dataset, [str(changed)])
    with pytest.raises(UserError, match=r"measures.brightness.per_s: 1(\.0)? → 2"):
        faceloom.measure(dataset, [str(code)], settings={"measures.brightness.per_s": 2})
    assert prepare_measure_plans(dataset, [str(changed)], replace=True)[0].left == (0, 1)
    assert tree(dataset) == before


@pytest.mark.e2e
def test_a_killed_run_resumes_to_the_same_bytes_and_later_takes_added_samples(measured, fields, code, tmp_path, run):
    root, hold = write(tmp_path / "dataset", fields, 2), code.with_name("hold")
    command = ("measure", str(root), "--measure", str(code), *ONE_WORKER, "--address", shared_cluster()["RAY_ADDRESS"])
    first = root / "measures/brightness/part-00000.parquet"
    hold.touch()
    with subprocess.Popen(
        [sys.executable, "-m", "faceloom", *command], env=environment_with(shared_cluster())
    ) as driver:
        try:
            wait_until(first.exists, psutil.Process(driver.pid))
            assert [each.holder.doing for each in status_of(root).drivers] == ["measure"]
        finally:
            kill_with_descendants(psutil.Process(driver.pid))
            hold.unlink()
    written = first.stat().st_mtime_ns
    with pytest.raises(UserError, match="unfinished"):
        lumas(root)
    try:
        assert run(*command)[0] == 0
        assert tree(root) == tree(measured[0])
        write(root, fields, 3)
        with pytest.raises(UserError, match="no values for the samples that were added"):
            lumas(root)
        assert "samples to measure: 2 of 6" in run(*command, "--plan")[1]
        assert run(*command)[0] == 0
    finally:
        disconnect()
    assert lumas(root)[4:] == pytest.approx([60, 20], abs=2)
    assert (first.stat().st_mtime_ns, verify(root)) == (written, [])


@pytest.mark.usefixtures("without_ray")
def test_samples_that_apply_has_dropped_are_not_counted(fields, code, tmp_path):
    root, out = write(tmp_path / "set", fields, 1), tmp_path / "applied"
    (plan,) = prepare_measure_plans(root, [str(code)])
    values = pa.table([IDS[:2], [30.0, 120.0], [None, None]], schema=plan.record.arrow_schema)
    begin_measure(root, plan.record, keep=False)
    write_blocks(root, plan.base, plan.record, values, [pa.array(IDS[:2])])
    ledger = pq.read_table(ledger_path(root, 0))
    at = ledger.schema.get_field_index("outcome")
    rewrite(root, out, ledger.set_column(at, ledger.field(at), [["rejected", "kept"]]), plan.base.config)
    result = faceloom.measure(out, [str(code)], quiet=True)["brightness"]
    assert result.values["clip_id"].to_pylist() == [IDS[1]]
    assert (result.breaking, result.where) == ({"brightness_luma >= 40": 0}, None)
    assert verify(out) == []


def test_a_plan_sizes_the_pool_by_gpus_and_refuses_what_cannot_work(fields, code, tmp_path):
    root = write(tmp_path / "set", fields, 1)
    sizes = [
        prepare_measure_plans(root, [str(code)], None, [f"run.face.gpus={gpus}"])[0].workers.count({"CPU": 8, "GPU": 2})
        for gpus in (0, 0.5)
    ]
    assert sizes == [8, 4]
    with pytest.raises(UserError, match=r"--set motion\.max_yaw_deg=3 has no effect"):
        prepare_measure_plans(root, [str(code)], None, ["motion.max_yaw_deg=3"])

    class Face(faceloom.Measure):
        statistics = {"height_px": ("px", "height")}

        def __call__(self, window):
            return {"height_px": 1}

    with pytest.raises(UserError, match="face_height_px, which the ledger has"):
        prepare_measure_plans(root, [Face])


def test_the_order_in_which_statistics_are_declared_does_not_change_the_stored_columns(fields, tmp_path):
    root = write(tmp_path / "set", fields, 1)
    hat, cap = (f"measures.words.phrases.{name}=a {name}" for name in ("hat", "cap"))
    first, second = (
        prepare_measure_plans(root, ["words"], None, phrases)[0].record for phrases in ([hat, cap], [cap, hat])
    )
    assert (first.fingerprint, first.columns) == (second.fingerprint, second.columns)


def test_text_becomes_columns_that_exports_read(dataset, tmp_path):
    (tmp_path / "talk.py").write_text(TALK)
    address = shared_cluster()["RAY_ADDRESS"]
    assert read_transcripts(dataset, 0, IDS) == {}
    (found,) = faceloom.measure(
        dataset, [str(tmp_path / "talk.py")], settings={"run.face.workers": 1}, address=address, quiet=True
    ).values()
    assert "  transcript_language: text in 1 sample" in found.lines(dataset)
    assert "returned a int as language, not a string" in found.failed[IDS[2]]
    assert ask(dataset, "SELECT clip_id FROM ledger WHERE transcript_language = 'pt'").rows[0][0] == IDS[1]
    assert {clip: said.text for clip, said in read_transcripts(dataset, 0, IDS).items()} == {IDS[1]: "Olá"}
