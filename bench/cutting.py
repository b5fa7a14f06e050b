"""What ``build --for musubi`` costs, compared with a script that cuts as many clips and checks nothing.

    python -m bench.cutting TALK [--minutes 10] [--size WxH] [--keep DIR]

The first 16 s of the video TALK are played forwards and backwards at 720 lines. CPU time is that of each command with all its
processes, Ray's among them. FFmpeg's decoders and encoders have one thread, like ours, and each contender uses all cores.

- The *script* runs PySceneDetect's command once, and ``ffmpeg`` for each clip that the build exported: the same time, crop,
  size and rate. It runs with the build's settings of x264, and with x264's default preset at the same picture quality.
- The *limit* is one ``ffmpeg`` per core, which together decode the source once and encode as many frames with the build's
  settings.

``ffmpeg`` must be on the path. ``--keep`` keeps the source and all results, in a new folder.
"""

import argparse
import os
import resource
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from pathlib import Path

import psutil
from rich.table import Table

from bench.curation import ONE_THREAD, console
from bench.long_source import repeat, write_cycle
from faceloom.curation.exports.plan import ExportRecord, read_record
from faceloom.curation.footage.sample_video import SampleVideoConfig
from faceloom.host import machine
from faceloom.shards.dataset import DatasetRecord, index_path, tar_path
from faceloom.shards.index import read_field, read_index
from faceloom.shards.schema import decode_field

LINES = 720
_EVERY_S = 0.2
_CORES = machine.cores()


def main() -> None:
    """Print the table."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("talk", type=Path)
    parser.add_argument("--minutes", type=float, default=10.0)
    parser.add_argument("--size", help="as in build")
    parser.add_argument("--keep", type=Path, metavar="DIR")
    given = parser.parse_args()
    os.environ |= dict.fromkeys(ONE_THREAD, "1")
    with tempfile.TemporaryDirectory() as scratch:
        folder = given.keep or Path(scratch) / "work"
        folder.mkdir()
        source, out = folder / "talk.mp4", folder / "build"
        write_cycle(given.talk, folder / "cycle.mp4", LINES)
        repeat(folder / "cycle.mp4", source, 60 * given.minutes)
        size = ["--size", given.size] if given.size else []
        build_s = tree_cpu_s(
            [sys.executable, "-m", "faceloom", "build", source, "--out", out, "--for", "musubi", *size]
        )
        record = read_record(out / "export")
        assert record.crops is not None
        quick, usual, clips = record.crops.video, SampleVideoConfig(), sorted(exported(out))
        scenes = [sys.executable, "-m", "scenedetect", "-q", "-b", "pyav", "-i", source, "detect-adaptive"]
        rows = {"faceloom build --for musubi": build_s}
        for how in (quick, usual):
            cuts = [ffmpeg(source, *clip, record, 1, how, folder / f"{how.preset}_{clip[0]}.mp4") for clip in clips]
            rows[f"script, {how.preset} at crf {how.crf}"] = cpu_s([scenes, *cuts])
        runs = [clips[len(clips) * at // _CORES : len(clips) * (at + 1) // _CORES] for at in range(_CORES)]
        rows["limit"] = cpu_s(
            [ffmpeg(source, *run[0], record, len(run), quick, folder / f"limit_{run[0][0]}.mp4") for run in runs if run]
        )
    table = Table(f"{given.minutes:g} min, {len(clips)} clips", "CPU seconds", "the build, as a multiple", box=None)
    for name, seconds in rows.items():
        table.add_row(name, f"{seconds:.0f}", f"{build_s / seconds:.2f}")
    console.print(table)


def cpu_s(commands: Sequence[Sequence[object]]) -> float:
    """Run ``commands`` on all cores. Returns their user and system time."""
    before = resource.getrusage(resource.RUSAGE_CHILDREN)
    with ThreadPoolExecutor(_CORES) as pool:
        list(pool.map(lambda each: subprocess.run([*map(str, each)], check=True, stdin=subprocess.DEVNULL), commands))
    after = resource.getrusage(resource.RUSAGE_CHILDREN)
    return after.ru_utime + after.ru_stime - before.ru_utime - before.ru_stime


def tree_cpu_s(command: Sequence[object]) -> float:
    """The CPU time of ``command`` and all processes below it. They are polled, because Ray does not wait for its workers."""
    driver, spent = psutil.Popen([*map(str, command)], stdin=subprocess.DEVNULL), {}
    while driver.poll() is None:
        for process in [driver, *driver.children(recursive=True)]:
            with suppress(psutil.Error):
                spent[process.pid] = sum(process.cpu_times()[:2])
        time.sleep(_EVERY_S)
    if driver.returncode:
        raise SystemExit("error: the build failed")
    return float(sum(spent.values()))


def exported(out: Path) -> Iterator[tuple[float, str]]:
    """The start of each exported clip in the source, and FFmpeg's filters for its crop and size."""
    dataset, names = out / "dataset", {path.stem for path in (out / "export").rglob("*.mp4")}
    for shard in DatasetRecord.load(dataset).shards:
        index = read_index(index_path(dataset, shard.part))
        for key in names.intersection(index.keys):
            meta = decode_field("meta.json", read_field(tar_path(dataset, shard.part), index.entry(key, "meta.json")))
            (x, y, w, h), (width, height) = meta["framed"]["crop_xywh"], meta["framed"]["size"]
            yield meta["pts_s"][0], f"crop={w}:{h}:{x}:{y},scale={width}:{height}"


def ffmpeg(
    source: Path, start_s: float, filters: str, record: ExportRecord, clips: int, how: SampleVideoConfig, out: Path
) -> list[object]:
    """The command that writes the frames of so many ``clips`` from ``start_s`` on, without audio."""
    return [
        *("ffmpeg", "-v", "error", "-threads", 1, "-filter_threads", 1, "-ss", start_s, "-i", source, "-an"),
        *("-vf", f"fps={record.target.fps},{filters}", "-frames:v", clips * record.frames),
        *("-c:v", "libx264", "-threads", 1, "-preset", how.preset, "-crf", how.crf, out),
    ]


if __name__ == "__main__":
    main()
