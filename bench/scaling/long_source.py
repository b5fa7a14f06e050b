"""Whether a long source costs no more per minute than a short one, keeps all workers busy, and survives a kill.

    python -m bench.long_source TALK [--minutes 2 20] [--keep DIR] [--json FILE]

The first 16 s of the video TALK are played forwards and backwards at 480 lines. ``faceloom build`` makes a dataset of each
length, without flow and face tokens and with x264's fastest preset. CPU time is that of the command and all of Ray's
processes. A face worker is busy while it is in a call, and its memory is the peak that Linux reports. Each build is
then cut again with ``--reuse`` and a looser limit.

When 80 % of the last run's blocks are committed, its processes are paused and its output is copied, which is what a kill
would leave. The copy is resumed, killed with SIGKILL after its next block, and resumed again. Exits 1 if its bytes differ.
"""

import argparse
import json
import shutil
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable
from contextlib import suppress
from dataclasses import asdict, dataclass
from pathlib import Path

import av
import cv2
import numpy as np
import psutil

from faceloom.curation.ledger import read_ledger
from faceloom.shards.dataset import DatasetRecord
from faceloom.video.frame_reader import FrameReader
from faceloom.video.frame_times import sample_indices
from faceloom.video.mp4 import AUDIO_RATE, Mp4Writer
from faceloom.video.probe import probe
from faceloom.video.sample_video import read_sound
from tests.e2e.command import kill_with_descendants, tree

FPS, LINES = 25, 480
CYCLE_S = 32  # a whole number of AAC frames
SETTINGS = ("flow.model=none", "face.encoder=none", "sample_video.preset=ultrafast", "edits.replays=false")
LOOSER = "motion.max_yaw_deg=75"
COPIED_AT = 0.8
EVERY_S = 0.5


@dataclass
class Run:
    """What one build took. ``all_busy`` is the share of the time from the first call to the last with no idle face worker."""

    minutes: float
    samples: int
    largest_shard_mib: float
    wall_s: float
    cpu_s: float
    face_cpu_s: float
    face_peaks_mib: list[int]
    driver_peak_mib: int
    all_busy: float


def write_cycle(talk: Path, path: Path, lines: int = LINES) -> None:
    """The start of ``talk``, forwards and then backwards."""
    probed, count = probe(str(talk)), CYCLE_S * FPS // 2
    if probed.duration_s < CYCLE_S / 2:
        sys.exit(f"{talk} must last at least {CYCLE_S // 2} s")
    size = 2 * round(probed.width * lines / probed.height / 2), lines
    shown = FrameReader(probed).frames(sample_indices(probed.pts_s, FPS)[:count])
    frames = [cv2.resize(frame, size, interpolation=cv2.INTER_AREA) for frame in shown]
    sound = read_sound(str(talk), float(probed.pts_s[0]), CYCLE_S / 2)
    blocks = [] if sound is None else [sound, np.ascontiguousarray(sound[:, ::-1])]
    with Mp4Writer(str(path), FPS, iter(blocks), crf=20, preset="veryfast", sound_rate=AUDIO_RATE) as writer:
        for frame in [*frames, *frames[::-1]]:
            writer.add(frame)


def repeat(cycle: Path, path: Path, seconds: float) -> None:
    """Write ``seconds`` of ``cycle``, again and again, without encoding it anew."""
    with av.open(str(path), "w") as out, av.open(str(cycle)) as first:
        streams = [out.add_stream_from_template(stream) for stream in first.streams]
        for start_s in range(0, int(seconds), CYCLE_S):
            with av.open(str(cycle)) as source:
                for packet in source.demux():
                    if packet.pts is None or packet.dts is None or not packet.time_base:
                        continue
                    if 0 <= packet.pts * packet.time_base < min(CYCLE_S, seconds - start_s):
                        shift = round(start_s / packet.time_base)
                        packet.pts, packet.dts = packet.pts + shift, packet.dts + shift
                        packet.stream = streams[packet.stream.index]
                        out.mux(packet)


def start(source: Path, out: Path, *more: str) -> psutil.Popen:
    """The build at work. What it prints is appended to a file beside ``out``."""
    settings = [word for setting in SETTINGS for word in ("--set", setting)]
    with out.with_suffix(".log").open("a") as log:
        command = [sys.executable, "-m", "faceloom", "build", str(source), "--out", str(out), *settings, *more]
        # Its workers are recognised by the titles that Ray gives them.
        return psutil.Popen([*command, "--address", "local"], stdout=log, stderr=subprocess.STDOUT)


def committed_share(out: Path) -> float:
    """The share of the blocks that have a ledger fragment."""
    done = len(list(out.glob("dataset/ledger/part-*")))
    return done and done / DatasetRecord.load(out / "dataset").manifest.blocks


def measure(
    source: Path, out: Path, minutes: float, on_look: Callable[[list[psutil.Process]], None] | None, *more: str
) -> Run:
    """Build ``source``, and look at all processes twice a second."""
    began, driver = time.monotonic(), start(source, out, *more)
    cpu_s: dict[int, float] = {}
    peaks: dict[int, int] = {}
    busy, driver_mib = [], 0
    while driver.poll() is None:
        processes = [driver, *driver.children(recursive=True)]
        busy.append(0)
        for process in processes:
            with suppress(psutil.Error, OSError, IndexError):
                cpu_s[process.pid] = sum(process.cpu_times()[:2])
                if (title := process.cmdline()[0]).startswith("ray::FaceWork"):
                    busy[-1] += "." in title and "__init__" not in title
                    peaks[process.pid] = peak_mib(process)
                if process is driver:
                    driver_mib = peak_mib(process)
        if on_look is not None:
            on_look(processes)
        time.sleep(EVERY_S)
    if driver.returncode:
        sys.exit(out.with_suffix(".log").read_text())
    working = np.trim_zeros(np.array(busy))
    return Run(
        minutes=minutes,
        samples=read_ledger(out / "dataset")["outcome"].to_pylist().count("kept"),
        largest_shard_mib=round(max(tar.stat().st_size for tar in out.glob("dataset/shards/*.tar")) / 2**20, 1),
        wall_s=round(time.monotonic() - began, 1),
        cpu_s=round(sum(cpu_s.values()), 1),
        face_cpu_s=round(sum(cpu_s[pid] for pid in peaks), 1),
        face_peaks_mib=list(peaks.values()),
        driver_peak_mib=driver_mib,
        all_busy=round(float((working == working.max()).mean()), 3),
    )


def peak_mib(process: psutil.Process) -> int:
    """Raises ``OSError`` or ``IndexError`` if it has ended."""
    return int(Path(f"/proc/{process.pid}/status").read_text().split("VmHWM:")[1].split()[0]) >> 10


def copy_once(out: Path, copy: Path) -> Callable[[list[psutil.Process]], None]:
    """A function that copies ``out``, with its processes paused, as soon as enough of it is committed."""

    def look(processes: list[psutil.Process]) -> None:
        if copy.exists() or committed_share(out) < COPIED_AT:
            return
        try:
            for process in processes:
                with suppress(psutil.Error):
                    process.suspend()
            shutil.copytree(out, copy)
        finally:
            for process in processes:
                with suppress(psutil.Error):
                    process.resume()

    return look


def kill_and_resume(source: Path, copy: Path) -> list[float]:
    """Finish ``copy``, with a kill on the way. Returns the shares that were committed at each start."""
    shares, driver = [committed_share(copy)], start(source, copy)
    while driver.poll() is None and committed_share(copy) == shares[0]:
        time.sleep(EVERY_S)
    kill_with_descendants(driver)
    shares.append(committed_share(copy))
    if start(source, copy).wait():
        sys.exit(copy.with_suffix(".log").read_text())
    return shares


def main() -> None:
    """Measure, and print the figures."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("talk", type=Path)
    parser.add_argument("--minutes", type=float, nargs="+", default=[2, 20])
    parser.add_argument("--keep", type=Path, help="a new folder for sources and datasets")
    parser.add_argument("--json", type=Path)
    args = parser.parse_args()
    folder = args.keep or Path(tempfile.mkdtemp(prefix="faceloom-long-"))
    folder.mkdir(parents=True, exist_ok=not args.keep)
    runs, copy = [], folder / "resumed"
    write_cycle(args.talk, folder / "cycle.mp4")
    for number, minutes in enumerate(args.minutes, 1):
        source, out = folder / f"{minutes:g}_min.mp4", folder / f"run_{number}"
        repeat(folder / "cycle.mp4", source, minutes * 60)
        runs.append(measure(source, out, minutes, copy_once(out, copy) if number == len(args.minutes) else None))
        again = measure(source, folder / f"cut_{number}", minutes, None, "--reuse", str(out), "--set", LOOSER)
        print(f"{runs[-1]}\nsecond cut: {again}", flush=True)
    first, last = runs[0], runs[-1]
    print(
        f"{last.minutes / first.minutes:g} times the footage: {last.cpu_s / first.cpu_s:.2f} times the CPU time, "
        f"{last.face_cpu_s / first.face_cpu_s:.2f} times that of the face workers",
        flush=True,
    )
    shares = kill_and_resume(source, copy)
    same = tree(copy / "dataset") == tree(out / "dataset")
    print(f"resumed at {shares[0]:.0%} and {shares[1]:.0%}: {'the same bytes' if same else 'OTHER BYTES'}")
    if args.json:
        args.json.write_text(json.dumps({"runs": [asdict(run) for run in runs], "resumed_at": shares, "same": same}))
    if not args.keep:
        shutil.rmtree(folder)
    sys.exit(not same)


if __name__ == "__main__":
    main()
