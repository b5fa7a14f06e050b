"""Videos whose headers are in order, but which decord misreads."""

import json
import os
import signal
import sys
from contextlib import closing
from fractions import Fraction

import av
import psutil
import pytest

from faceloom.exports.checks import decord_trial
from faceloom.exports.checks.decord_trial import DecordTrial
from faceloom.exports.checks.folder_check import check
from faceloom.exports.registry import TARGETS
from faceloom.shards.reading.decord_reader import import_decord
from tests import videos

FRAMES = [videos.numbered(number) for number in range(40)]
BAD = {"a.avi", "a.ts", "trimmed.mp4", "damaged.mp4"}


@pytest.fixture(scope="module")
def folder(tmp_path_factory):
    folder = tmp_path_factory.mktemp("clips")
    reordered = {"x264-params": "bframes=2:b-adapt=0:scenecut=0"}
    for name in ("a.mp4", "a.mkv", "a.avi", "a.ts", "damaged.mp4", "turned 晚.mp4"):
        videos.write(folder / name, FRAMES, rate=16, options=reordered)
    videos.rotate(folder / "turned 晚.mp4", 90)
    # As `ffmpeg -ss … -c copy` leaves it: the frames from the key frame to the cut are there, but hidden.
    videos.write(folder / "trimmed.mp4", FRAMES, rate=16, times=range(-5, 35), time_base=Fraction(1, 16))
    with av.open(str(folder / "damaged.mp4")) as container:
        start, size = [(packet.pos, packet.size) for packet in container.demux()][20]
    with (folder / "damaged.mp4").open("r+b") as file:
        file.seek(start)
        file.write(bytes(size))
    rows = [{"file_path": path.name, "text": "a man", "type": "video"} for path in sorted(folder.iterdir())]
    (folder / "metadata.json").write_text(json.dumps(rows))
    return folder


def test_decord_finds_what_headers_do_not_show(folder, capfd):
    assert not any(row.faults for row in check(folder, TARGETS["videox-fun"], 9))
    before = set(psutil.Process().children())
    rows = check(folder, TARGETS["videox-fun"], 9, decord=True)
    told = {row.name.partition(", ")[2]: str(*row.faults) for row in rows if row.faults}
    assert set(told) == BAD
    assert told["trimmed.mp4"].startswith("file_path: decord counts 40 frames, but players show 35")
    # On a busy machine, decord crashes on this file about once in 300 times.
    verdicts = "cannot decode it: the trainer substitutes another row", "decord crashes: the trainer may crash"
    assert any(each in told["damaged.mp4"] for each in verdicts)
    assert all("learns from the wrong frames" in told[name] for name in ("a.avi", "a.ts"))
    assert set(psutil.Process().children()) <= before
    assert capfd.readouterr().err == ""


@pytest.mark.parametrize("name", ["a.mp4", "a.mkv", "a.avi", "a.ts"])
def test_the_verdict_is_what_a_trainer_would_get(folder, name):
    frames = import_decord().VideoReader(str(folder / name), num_threads=2).get_batch(range(26, 35)).asnumpy()
    assert ([videos.number_of(frame) for frame in frames] != [*range(26, 35)]) == (name in BAD)


@pytest.mark.usefixtures("_fresh_interpreters")
@pytest.mark.parametrize(("sent", "what"), [(signal.SIGKILL, "decord crashes"), (signal.SIGSTOP, "decord hangs")])
def test_a_crash_or_a_hang_costs_one_video(folder, monkeypatch, sent, what):
    with closing(DecordTrial("stops")) as trial:
        assert trial.fault(str(folder / "a.mp4"), 40) is None
        os.kill(trial._child._process.pid, sent)
        with monkeypatch.context() as patch:
            if sent == signal.SIGSTOP:
                patch.setattr(decord_trial, "_SILENCE_S", 0.1)
            assert trial.fault(str(folder / "a.avi"), 40).what == what
        assert trial.fault(str(folder / "a.mkv"), 40) is None


def test_the_command_reads_with_decord_or_says_that_it_is_missing(folder, run, monkeypatch):
    command = ("export-clips", "--check", folder, "--for", "videox-fun", "--frames", "9", "--json")
    code, out, _ = run(*command)
    assert (code, len(json.loads(out)["faulty"])) == (1, len(BAD))
    assert run(*command, "--headers-only")[::2] == (0, "")
    monkeypatch.setitem(sys.modules, "decord", None)
    code, out, err = run(*command)
    assert (code, json.loads(out)["faulty"]) == (0, [])
    assert "pip install 'decord2" in err
