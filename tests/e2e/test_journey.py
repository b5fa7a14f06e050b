"""One user, from footage to a checkpoint: build with a measure of their own, kill and resume, add videos, export with
audio, take down one of two people, build again, encode and train.
"""

import json
import re
import shlex
import tarfile

import av
import numpy as np
import pyarrow.parquet as pq
import pytest

from faceloom.audit.sql import ask
from faceloom.curation.audio.roles import LISTENING_REASON
from faceloom.shards.side_tables.people import read_people
from faceloom.shards.side_tables.signatures import read_signatures
from tests.curation.audio.tiny_whisper import random_whisper
from tests.duplicates.copied_videos import tell_apart
from tests.e2e.command import CHEAP_SETTINGS, committed, faceloom, kill_at, tree
from tests.e2e.speaking_man import FRAMES, STEPS, film, speech
from tests.e2e.takedown_traces import sets, traces
from tests.takedown.doubtful_people import press

pytestmark = pytest.mark.e2e

MEASURE = """
import time
from pathlib import Path
from faceloom import Limit, Measure

class Loud(Measure):
    least: float | None = 100
    statistics = {"peak": ("levels", "peak of the audio")}
    limits = [Limit("quiet", "peak", at_least="least", says="has a peak of {}")]

    def __call__(self, window):
        audio = window.audio()
        while audio is None and Path(GATE).exists():  # so that the run cannot end before it is killed
            time.sleep(0.1)
        return {"peak": 0 if audio is None else 2**15 * abs(audio).max()}
"""


def outcomes(export):
    return {row["clip_id"]: row for row in pq.read_table(export / "outcomes").to_pylist()}


def members(dataset, layer):
    """The bytes of every field of every sample."""
    found = {}
    for path in dataset.glob(f"shards/*.{layer}.tar"):
        with tarfile.open(path) as tar:
            found |= {member.name: tar.extractfile(member).read() for member in tar}
    return found


def test_from_footage_to_a_checkpoint(tmp_path, man, run):
    footage, out, gate = tmp_path / "footage", tmp_path / "talks", tmp_path / "gate"
    dataset, export = out / "dataset", out / "export"
    footage.mkdir()
    speaker, voice = speech()
    listener = man[np.abs(np.arange(FRAMES) * 2 - FRAMES), :, :174]  # before he opens his mouth
    film(footage / "call.mp4", np.concatenate([listener, speaker], axis=2), voice)
    film(footage / "mute.mp4", speaker)
    (tmp_path / "loud.py").write_text(f"GATE = {str(gate)!r}{MEASURE}")
    cheap = sets(*CHEAP_SETTINGS, "run.block_clips=1", "window.most=2", "face.encoder=patches", "flow.every=4")
    cheap += sets("copies.keep=all")  # all videos show the same speech
    cheap += sets("edits.replays=false")  # the listener runs back and forth
    build = ("build", footage, "--out", out, "--measure", f"{tmp_path}/loud.py:Loud", "--config", "demo", *cheap)
    for_ltx2 = (*build, "--for", "ltx2")

    def samples():
        rows = ask(dataset, "SELECT source_key, lane, clip_id FROM ledger WHERE outcome = 'kept'").rows
        return {(source, face_track): clip for source, face_track, clip in rows}

    # The run is killed with one clip done, and resumes without doing that again.
    gate.touch()
    done = kill_at([None], build, dataset, "ledger/*.parquet")
    gate.unlink()
    assert len(done) == 1
    told = faceloom(*build).stdout
    assert committed(done) == done
    assert "mute.mp4: has a peak of 0 levels (minimum 100 levels)" in told
    assert samples().keys() == {("call.mp4", 0), ("call.mp4", 1)}

    # This plain build is exported with words. Videos that are added later get theirs, too.
    (tmp_path / "whisper").mkdir()
    faceloom(*for_ltx2, "--set", f"measures.transcript.model={random_whisper(tmp_path / 'whisper')}")
    done = committed([*dataset.glob("ledger/*.parquet"), *export.glob("videos/*")])
    film(footage / "alone.mp4", speaker, voice)
    film(footage / "late.mp4", *speech(late_s=0.4))
    assert "again with --for ltx2" in faceloom(*build).stdout
    assert run("verify", dataset)[0] == 0

    # Only the speakers are exported, and audio that is late is moved.
    told = faceloom(*for_ltx2).stdout
    assert "transcribing the samples" not in told
    assert committed(done) == done
    left, right, alone, late = (
        samples()[key] for key in (("call.mp4", 0), ("call.mp4", 1), ("alone.mp4", 0), ("late.mp4", 0))
    )
    rows = outcomes(export)
    assert {clip for clip, row in rows.items() if row["outcome"] == "exported"} == {right, alone, late}
    assert rows[left]["message"] == LISTENING_REASON
    metas = {name: json.loads(data) for name, data in members(dataset, "base").items() if name.endswith("meta.json")}
    moved_ms = [metas[f"{clip}.meta.json"].get("audio_moved_ms", 0) for clip in (alone, late)]
    assert moved_ms == [0, pytest.approx(-400, abs=100)]
    with av.open(export / f"videos/{right}.mp4") as video:
        assert (video.streams.video[0].frames, video.streams.audio[0].rate) == (97, 48_000)
    # This Whisper hears the speech, but knows no words.
    heard = ask(dataset, "SELECT clip_id FROM ledger WHERE transcript_words LIKE '%missed%'").rows
    assert {clip for (clip,) in heard} == {right, alone, late}
    assert "no transcript in 3 of 3 prompts" in told
    assert "not checked" not in told
    assert run("export-clips", export, "--for", "ltx2", "--check")[0] == 0

    # The man on the right is found by his place, and goes from everything.
    encoded = faceloom("encode", dataset, "--config", "demo", "--set", "run.workers=1").stdout
    (track,) = re.findall(r"--track (\w+): .*right", run("takedown", dataset, "--source", "call.mp4", "--plan")[1])
    assert track == right
    holders = {name.split("/")[name.startswith("dataset/")] for name in traces(out, [right])}
    assert holders >= {"shards", "ledger", "layers", "signatures", "measures", "export"}
    before = members(dataset, "base") | members(dataset, "latents")
    tell_apart(dataset)
    code, told, _ = run("takedown", dataset, "--track", track)
    assert (code, "the person's voice may be heard" in told) == (1, True)
    staying = {name: data for name, data in before.items() if not name.startswith(right)}
    assert members(dataset, "base") | members(dataset, "latents") == staying
    assert {clip for table in read_signatures(dataset) for clip in table["clip_id"].to_pylist()} == {left, alone, late}
    assert traces(out, [right]) == set()
    assert not (out / "audit.html").exists()

    def state():
        return tree(dataset) | {"people.parquet": read_people(dataset, ["lane_id", "person"]).to_pylist()}

    # He does not come back, and nothing is done again, except that those who stay are sorted into the same people.
    files, cut = state(), committed(export.glob("videos/*"))
    code, told, _ = run(*build)
    assert (code, "nothing to do" in told, "some samples are not in" in told) == (0, True, False)
    assert "2 clips of 97 frames" in run(*for_ltx2)[1]
    assert (state(), committed(export.glob("videos/*"))) == (files, cut)
    assert {path.stem for path in cut} == {alone, late}
    assert traces(out, [right]) == set()
    assert alone in (out / "audit.html").read_text()  # it pictures the clips of the export
    assert run("verify", dataset)[0] == 0

    # The listener is restored in review, and the latents of the others are still valid.
    press(dataset, "keep", "shot", left)
    steps = sets(*STEPS, "metrics.every=1", "validation.videos=0")
    train = shlex.split(encoded.partition("next: faceloom ")[2])
    told = faceloom(*train, "--out", tmp_path / "run", *steps).stdout
    reports = [json.loads(line) for line in (tmp_path / "run/metrics.jsonl").read_text().splitlines()]
    losses = [report["loss"] for report in reports if "loss" in report]
    assert len(losses) == len(STEPS)
    assert np.isfinite(losses).all()
    assert (last := tmp_path / "run/checkpoints/step-00000004").is_dir()
    assert f"faceloom export {last} " in told
