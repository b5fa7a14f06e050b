"""What a minute of video and a sample cost on one core, compared with an earlier version and with Data-Juicer.

    python -m bench.cost [--videos DIR] [--before CHECKOUT] [--peer PYTHON] [--rounds 3] [--samples 4] [--set A.B=C]

Without ``--videos``, the demo's footage is used. Each checkout runs its own ``cost_worker.py``, with the packaged config
``quick``, whose settings ``build`` chooses without a GPU. Each contender is one single-threaded process with loaded models,
which has had one video to warm up. They take turns, video by video. Process CPU time counts, and of the rounds the lowest
for each video, because other load only adds to it.

- The *full verdict* is every statistic of a clip, with up to four windows. No rule ends a clip early.
- A *sample* is cropped and encoded, and gets its flow; with AMX or AVX512-BF16, in both number formats. It is made once, of
  ``--samples`` videos. Its PSNR is against the source's crop, shrunk by Pillow. ``bench.flow_quality`` judges the flow.
- Data-Juicer's ``VideoMotionScoreFilter`` computes one statistic: the mean magnitude of Farneback flow at 2 fps, with the
  shorter side at 256 px as in its recipes. This compares what a decision costs, not what it is worth.

The peer needs Python 3.10 to 3.12. It imports ``aiohttp`` without declaring it, and installs ``ray`` at run time if that
is missing. Pass ``--peer ~/dj/bin/python`` after:

    python3.11 -m venv ~/dj
    ~/dj/bin/pip install py-data-juicer==1.6.1 opencv-python-headless aiohttp ray
"""

import argparse
import json
import os
import subprocess
import sys
import tempfile
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, ExitStack, contextmanager
from pathlib import Path
from statistics import fmean, median
from typing import Any

from rich.table import Table

from bench.costs.curation import ONE_THREAD, Video, console, list_videos
from faceloom import config
from faceloom.curation.config import CurationConfig
from faceloom.curation.planning.model_files import weights
from faceloom.errors import UserError
from faceloom.host.gpu.device import computes_bfloat16
from faceloom.weights.node_models import bring_to_node

Answer = dict[str, Any]
Ask = Callable[..., Answer]

NOW, PEER = "now", "Data-Juicer"
VERDICT = ("probe", "census", "landmarks", "motion", "sound", "hands", "text")
SAMPLE = ("crop", "encode", "flow")
PEER_SIZE = 256
_HERE = Path(__file__).parent


def main() -> None:
    """Print the tables."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--videos", type=Path, metavar="DIR", help="folder of videos (default: the demo's)")
    parser.add_argument("--before", type=Path, metavar="CHECKOUT", help="an earlier version")
    parser.add_argument("--peer", type=Path, metavar="PYTHON", help="interpreter of an environment with Data-Juicer")
    parser.add_argument("--rounds", type=int, default=3, help="times that verdicts are measured (default: %(default)s)")
    parser.add_argument("--samples", type=int, default=4, help="videos that give a sample (default: %(default)s)")
    parser.add_argument("--config", default="quick", help="curation config (default: %(default)s)")
    parser.add_argument("--set", action="append", default=[], metavar="A.B=C", help="override one key of that config")
    args = parser.parse_args()

    os.environ |= dict.fromkeys(ONE_THREAD, "1")

    def start_worker(checkout: Path) -> AbstractContextManager[Ask]:
        script = checkout / "bench/costs/cost_worker.py"
        return answering([sys.executable, "-P", str(script), args.config, *args.set], checkout)

    try:
        bring_to_node(weights(config.load(CurationConfig, args.config, args.set)))
        videos = list_videos(args.videos)
        if args.peer and not args.peer.is_file():
            raise UserError(f"--peer {args.peer} does not exist; --help says how to make that environment")
        with ExitStack() as stack:
            versions = {NOW: stack.enter_context(start_worker(_HERE.parents[1]))}
            if args.before:
                versions[args.before.name] = stack.enter_context(start_worker(args.before))
            contenders = dict(versions)
            if args.peer:
                contenders[PEER] = stack.enter_context(
                    answering([str(args.peer.absolute()), str(_HERE / "data_juicer_motion.py"), str(PEER_SIZE)])
                )
            found = verdicts(contenders, videos, args.rounds)
            report_verdicts(videos, found)
            kept = [video for at, video in enumerate(videos) if all(found[name][at]["samples"] for name in versions)]
            if kept and args.samples:
                report_samples(versions, kept[:: max(1, len(kept) // args.samples)][: args.samples])
    except UserError as error:
        raise SystemExit(f"error: {error}") from None


@contextmanager
def answering(command: Sequence[str], checkout: Path | None = None) -> Iterator[Ask]:
    """A function that sends its arguments to the process ``command`` as a line of JSON, and returns the answer."""
    environment = os.environ | {"PYTHONPATH": str(checkout.absolute()) if checkout else ""}
    pipes: dict[str, Any] = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "text": True}
    with (
        tempfile.TemporaryFile("w+") as complaints,
        subprocess.Popen(command, env=environment, stderr=complaints, **pipes) as process,
    ):

        def hear() -> Answer:
            assert process.stdout is not None
            if not (line := process.stdout.readline()):
                complaints.seek(0)
                raise UserError(f"{' '.join(command)} ended:\n{''.join(complaints.readlines()[-5:])}")
            return dict(json.loads(line))

        def ask(**question: Any) -> Answer:
            print(json.dumps(question), file=process.stdin, flush=True)
            return hear()

        hear()  # it is ready
        yield ask


def verdicts(contenders: Mapping[str, Ask], videos: Sequence[Video], rounds: int) -> dict[str, list[Answer]]:
    """Each contender's quickest answer for each video."""
    shortest = min(videos, key=lambda video: video.duration_s * video.width * video.height)
    found: dict[str, list[Answer]] = {name: [] for name in contenders}
    for video in [shortest, *videos]:
        turns = [{name: ask(path=video.clip.path) for name, ask in contenders.items()} for _ in range(rounds)]
        for name, answers in found.items():
            answers.append(min((turn[name] for turn in turns), key=seconds))
    return {name: answers[1:] for name, answers in found.items()}


def seconds(answer: Answer, steps: Sequence[str] | None = None) -> float:
    """The CPU time of ``steps``, or of all."""
    return float(sum(spent for step, spent in answer["cpu_s"].items() if steps is None or step in steps))


def report_verdicts(videos: Sequence[Video], found: Mapping[str, Sequence[Answer]]) -> None:
    """Print the cost of each video and of a minute, and the ratios."""
    table = Table("CPU seconds", "size", *found, "verdict", box=None)
    for video, *answers in zip(videos, *found.values(), strict=True):
        said = dict.fromkeys(f"{each['verdict']} {each['samples']}" for each in answers if "verdict" in each)
        cells = (f"{seconds(each):.2f}" for each in answers)
        table.add_row(video.clip.source_key, f"{video.width}×{video.height}", *cells, ", but before: ".join(said))
    minutes = sum(video.duration_s for video in videos) / 60
    for label, steps in [*((step, [step]) for step in VERDICT), ("all", None)]:
        spent = [sum(seconds(each, steps) for each in answers) / minutes for answers in found.values()]
        if any(spent):
            table.add_row(f"a minute: {label}", "", *(f"{each:.1f}" if each else "" for each in spent))
    console.print(table)
    for name in [name for name in found if name != NOW]:
        ratios = [seconds(ours) / seconds(theirs) for ours, theirs in zip(found[NOW], found[name], strict=True)]
        total = sum(map(seconds, found[NOW])) / sum(map(seconds, found[name]))
        console.print(
            f"full verdict / {name}: {total:.2f} of the sums, {median(ratios):.2f} median, {max(ratios):.2f} at most; "
            f"ahead on {sum(ratio < 1 for ratio in ratios)} of {len(ratios)} videos"
        )


def report_samples(versions: Mapping[str, Ask], videos: Sequence[Video]) -> None:
    """Make a sample of each of ``videos``, and print the means."""
    table = Table("a sample", *SAMPLE, "CPU seconds", "ratio", "PSNR, dB", "KiB of video", box=None)
    for dtype in ["fp32", "bf16"] if computes_bfloat16() else ["fp32"]:
        turns = [{name: ask(path=video.clip.path, dtype=dtype) for name, ask in versions.items()} for video in videos]
        totals = {name: fmean(seconds(turn[name], SAMPLE) for turn in turns) for name in versions}
        for name, total in totals.items():
            steps = (fmean(seconds(turn[name], [step]) for turn in turns) for step in SAMPLE)
            psnr, kib = (fmean(turn[name][key] for turn in turns) for key in ("psnr_db", "kib"))
            cells = (f"{cell:.2f}" for cell in (*steps, total, total / [*totals.values()][-1], psnr))
            table.add_row(f"{name}, {dtype}", *cells, f"{kib:.0f}")
    console.print(table)


if __name__ == "__main__":
    main()
