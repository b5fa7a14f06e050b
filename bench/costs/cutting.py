"""What ``build`` costs, compared with another version and with a script that cuts the same clips and checks nothing.

    python -m bench.cutting FOOTAGE [--before CHECKOUT] [--dataset] [--size WxH] [--rounds 1] [--together] [--keep DIR]
    python -m bench.cutting TALK [--minutes 10] ...
    python -m bench.cutting TALKS --user-script
    python -m bench.cutting TALKS --crawl FACELESS [MORE ...] --before CHECKOUT

The folder FOOTAGE is taken as it is. Of a single video TALK, the first 16 s are played forwards and backwards at 720 lines.
The build is ``--for musubi`` or, with ``--dataset``, the paper's dataset. CPU time is that of each command with all its
processes, Ray's among them. FFmpeg's decoders and encoders have one thread, like ours, and each contender uses all cores.
Ratios are per delivered second: of exported clips, or of the dataset's samples.

- *Before* is the same build with the code of another checkout, in this environment. With several ``--rounds``, the two
  take turns to go first, and a last line has the median of their ratios. Older checkouts need ``pi-heif``.
  ``--together`` runs both at once, for a shared machine whose speed drifts by more than they differ.
- The *script* runs PySceneDetect's command for each video, and ``ffmpeg`` for each clip that the build delivered: the same
  time, crop, size and rate. It runs with the build's settings of x264, and with x264's default preset at the same picture
  quality. It makes no landmarks, flow or tokens.
- The *limit* is decoding each video once, plus encoding: what the script's cuts take with the build's settings, less what
  they take if they only decode.

A second table has the steps of the telemetry, and the rest by kind of process. ``ffmpeg`` must be on the path. ``--keep``
keeps all results in a new folder, with the last round's builds in ``build`` and ``before``.

``--user-script`` instead compares ``user_script.py``, which does the paper's checks with decord, MediaPipe, OpenCV and
FFmpeg, with the default build, and with a build whose other checks are off. *Work* is the CPU time of a build's steps, or
of the script without its imports.

``--crawl`` instead compares the CPU time of two checkouts' steps on each kind of footage in a web crawl: the talks, the
folder of videos without a face, any further folders, and videos that are edited from 8 s of a talk and 8 s without a face.

The recorded talks show one person each, on a machine whose speed drifts by up to a quarter. The recorded decodings of a
frame were counted at FFmpeg's decoder, in all processes; the four minutes of 1080p had yields of up to 52 %.
"""

import argparse
import os
import resource
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Iterable, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from statistics import median

from rich.table import Table

from bench.costs.curation import ONE_THREAD, console
from bench.costs.cutting_builds import Built, Delivered
from bench.costs.cutting_workloads import compare_on_crawl, compare_with_user_script
from bench.scaling.long_source import repeat, write_cycle
from faceloom.host import machine
from faceloom.video.config import SampleVideoConfig
from faceloom.video.mp4 import _CHEAP_X264_PARAMS

LINES = 720
_FFMPEG = ("ffmpeg", "-v", "error", "-threads", 1, "-filter_threads", 1)
_NOWHERE = ("-an", "-f", "null", "-")


def main() -> None:
    """Print the tables."""
    given = _arguments()
    os.environ |= dict.fromkeys(ONE_THREAD, "1")
    options = [] if given.dataset else ["--for", "musubi", *(["--size", given.size] if given.size else [])]
    with tempfile.TemporaryDirectory() as scratch:
        folder, footage = given.keep or Path(scratch) / "work", given.footage
        folder.mkdir(parents=True)
        if given.user_script:
            console.print(compare_with_user_script(footage, folder, cpu_s))
            return
        if given.crawl:
            console.print(compare_on_crawl(footage, given.crawl, given.before, folder, cpu_s))
            return
        if is_looped := footage.is_file():
            write_cycle(footage, folder / "cycle.mp4", LINES)
            repeat(folder / "cycle.mp4", footage := folder / "talk.mp4", 60 * (given.minutes or 10.0))
        checkouts = {"build": Path(__file__).parents[2], "before": given.before}
        order, ratios = [name for name in checkouts if checkouts[name]], []
        for left in reversed(range(given.rounds)):
            (out := folder / f"round_{given.rounds - left}" if left else folder).mkdir(exist_ok=True)
            settings = [options + _keep_loops(checkouts[name]) * is_looped for name in order]
            jobs = [(checkouts[name], footage, out / name, own) for name, own in zip(order, settings, strict=True)]
            with ThreadPoolExecutor(len(jobs) if given.together else 1) as pool:
                builds = dict(zip(order, pool.map(lambda job: Built.by(*job), jobs), strict=True))
            order.reverse()
            console.print(step_table(builds))
            console.print(ratio_table(builds, {} if left else script_cpu_s(builds["build"], folder)))
            if given.before:
                now, before = (builds[name].cpu_s / builds[name].delivered_s for name in checkouts)
                ratios.append(now / before)
                is_same = builds["build"].delivered == builds["before"].delivered
                console.print(f"the clips have {'the same' if is_same else 'other'} times and crops")
        if ratios[1:]:
            console.print(f"as a multiple of before: {median(ratios):.2f} ({min(ratios):.2f} to {max(ratios):.2f})")


def _keep_loops(checkout: Path) -> list[str]:
    """A single video is played forwards and backwards. Older checkouts keep that anyway, and lack the setting."""
    has_setting = any("replays:" in file.read_text() for file in checkout.glob("curation/**/*edits.py"))
    return ["--set=edits.replays=false"] * has_setting


def _arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("footage", type=Path)
    parser.add_argument("--before", type=Path, metavar="CHECKOUT")
    parser.add_argument("--minutes", type=float)
    parser.add_argument("--rounds", type=int, default=1)
    parser.add_argument("--together", action="store_true")
    either = parser.add_mutually_exclusive_group()
    either.add_argument("--dataset", action="store_true")
    either.add_argument("--size", help="as in build")
    either.add_argument("--user-script", action="store_true")
    either.add_argument("--crawl", type=Path, nargs="+", metavar="FOLDER")
    parser.add_argument("--keep", type=Path, metavar="DIR")
    given = parser.parse_args()
    if given.minutes and given.footage.is_dir():
        parser.error("--minutes is for a single video; a folder is taken as it is")
    if (given.user_script or given.crawl) and not given.footage.is_dir():
        parser.error("--user-script and --crawl need a folder of talks")
    if given.crawl and not given.before:
        parser.error("--crawl needs --before")
    # The installed version would run in its place.
    if given.before and not (given.before / "faceloom" / "__main__.py").is_file():
        parser.error(f"--before {given.before} is not a checkout of Faceloom")
    if given.keep and given.keep.exists():
        parser.error(f"--keep {given.keep} exists; name a new folder")
    if not shutil.which("ffmpeg"):
        parser.error("ffmpeg is not on the path")
    return given


def ratio_table(builds: Mapping[str, Built], scripts: Mapping[str, float]) -> Table:
    """The ``builds``, and the CPU seconds of ``scripts`` that deliver the same as this checkout."""
    ours = builds["build"]
    rows = [(name, built.cpu_s, built) for name, built in builds.items()]
    rows += [(name, seconds, ours) for name, seconds in scripts.items()]
    table = Table("", "CPU s", "clips", "delivered s", "CPU s per delivered s", "the build, as a multiple", box=None)
    for name, seconds, built in rows:
        each = seconds / built.delivered_s
        amounts = f"{seconds:.1f}", str(len(built.delivered)), f"{built.delivered_s:.1f}"
        table.add_row(name, *amounts, f"{each:.2f}", f"{ours.cpu_s / ours.delivered_s / each:.2f}")
    return table


def step_table(builds: Mapping[str, Built]) -> Table:
    """Where the CPU time of each build went."""
    table = Table("CPU s", *builds, box=None)
    for label, columns in (
        ("{}", [built.steps for built in builds.values()]),
        ("outside the steps: {}", [built.outside for built in builds.values()]),
    ):
        for name in dict.fromkeys(name for column in columns for name in column):
            table.add_row(label.format(name), *(f"{column.get(name, 0):.1f}" for column in columns))
    return table


def script_cpu_s(built: Built, folder: Path) -> dict[str, float]:
    """The CPU seconds of both scripts and of the limit, which write into ``folder``."""
    config, clips = built.config, built.delivered
    sources = {clip.path: _seekable(clip.path, folder / f"source_{at}.mp4") for at, clip in enumerate(built.clips)}
    scenedetect = sys.executable, "-m", "scenedetect", "-q", "-b", "pyav"
    scenes_s = cpu_s([*scenedetect, "-i", source, "detect-adaptive"] for source in sources.values())
    reads = [
        [*_FFMPEG, "-ss", clip.start_s, "-t", clip.frames / clip.fps, "-i", sources[clip.source]] for clip in clips
    ]
    rows, cuts_s = {}, []
    for how in (config.export.video if config.export.sizes else config.sample_video, SampleVideoConfig()):
        writes = [[*_encoding(clip, how), folder / f"{how.preset}_{at}.mp4"] for at, clip in enumerate(clips)]
        cuts_s.append(cpu_s([*read, *write] for read, write in zip(reads, writes, strict=True)))
        rows[f"script, {how.preset} at {how.crf}"] = scenes_s + cuts_s[-1]
    decoding_s = cpu_s([*_FFMPEG, "-i", source, *_NOWHERE] for source in sources.values())
    return rows | {"limit": decoding_s + cuts_s[0] - cpu_s([*read, *_NOWHERE] for read in reads)}


def cpu_s(commands: Iterable[Sequence[object]]) -> float:
    """Run ``commands`` on all cores. Returns their user and system time."""
    before = resource.getrusage(resource.RUSAGE_CHILDREN)
    with ThreadPoolExecutor(machine.cores()) as pool:
        list(pool.map(lambda each: subprocess.run([*map(str, each)], check=True, stdin=subprocess.DEVNULL), commands))
    after = resource.getrusage(resource.RUSAGE_CHILDREN)
    return after.ru_utime + after.ru_stime - before.ru_utime - before.ru_stime


def _seekable(source: str, copy: Path) -> Path:
    """In a transport stream, FFmpeg would skip to the next key frame. So the script gets a ``copy``, which is not counted."""
    if Path(source).suffix.lower() not in (".ts", ".mts", ".m2ts"):
        return Path(source)
    cpu_s([[*_FFMPEG, "-i", source, "-an", "-c", "copy", copy]])
    return copy


def _encoding(clip: Delivered, how: SampleVideoConfig) -> list[object]:
    (x, y, w, h), (width, height) = clip.crop_xywh, clip.size
    filters = f"fps={clip.fps},crop='min({w},iw)':'min({h},ih)':{max(x, 0)}:{max(y, 0)},scale={width}:{height}"
    x264 = "-c:v", "libx264", "-threads", 1, "-preset", how.preset, "-qp" if how.constant_qp else "-crf", how.crf
    tools = ["-x264-params", _CHEAP_X264_PARAMS[1:]] * how.constant_qp
    return ["-an", "-vf", filters, "-frames:v", clip.frames, *x264, *tools]


if __name__ == "__main__":
    main()
