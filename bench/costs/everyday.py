"""The CPU time of everyday commands and Python calls, paired with an earlier checkout.

    python -m bench.everyday FOOTAGE... --before CHECKOUT --keep DIR [--only NAME...] [--runs N]

Each FOOTAGE is a folder of videos in which people talk; pass a small one, and one that is a hundred times as large.
Both checkouts build it without flow and face tokens, once per DIR. Each job then runs on a fresh copy of its checkout's
build, with the two checkouts taking turns. The time is that of all processes, and the table gives medians over the runs.
A job that the earlier checkout cannot run has no ratio; ``DIR/output.log`` says why.

The jobs that need a model use the ``preview`` model, trained for a few steps on a second build. They animate the first video
with itself. The servers ``review`` and ``app``, ``demo``, downloads and the adapters of public datasets are not timed.
"""

import argparse
import csv
import shlex
import shutil
import statistics
import sys
from collections.abc import Sequence
from pathlib import Path

import av

import faceloom
from bench.costs.cutting_builds import measure_tree_cpu_s
from faceloom.storage.file_kinds import VIDEO_SUFFIXES

_HERE = Path(__file__).parents[2]
_BUILD = "build {footage} --out talks --set flow.model=none --set face.encoder=none"
_TARGETS = ("folder", "webdataset", "musubi", "videox-fun:infinitetalk")
_LIP_SYNC_TARGETS = ("latentsync", "musetalk")
"""These need longer clips than the samples of the default build."""
_COMMANDS = {
    "help": "--help",
    "doctor": "doctor --json",
    "settings": "settings build",
    "models list": "models list",
    "models verify": "models verify",
    "ingest": "ingest folder --root {footage} --out list.parquet",
    "build --plan": "build {footage} --out other --plan",
    "build, nothing new": _BUILD,
    "curate": "curate --manifest talks/manifest.parquet --out other --set flow.model=none --set face.encoder=none",
    "apply": "apply talks --set motion.max_yaw_deg=35 --out other",
    "status": "status talks",
    "verify": "verify talks",
    "explain": "explain talks {video}",
    "people": "people talks",
    "copies": "copies talks",
    "captions": "captions talks --replace",
    "card": "card talks",
    "audit page": "audit page talks --out page.html",
    "audit sql": "audit sql talks 'SELECT outcome, count(*) FROM ledger GROUP BY 1'",
    "what-if": "what-if talks --set motion.max_yaw_deg=35",
    "calibrate": "calibrate talks --statistic head_range_deg",
    "inspect": "inspect talks {video} --out sheets",
    "landmarks render": "landmarks render talks {sample} --out landmarks.mp4",
    "shards stats": "shards stats talks",
    "shards composition": "shards composition talks",
    "shards repack": "shards repack talks --out repacked --shuffle 0",
    "takedown --plan": "takedown talks --source {video} --plan",
    "add": "add talks layer.py:Lips",
    "measure": "measure talks --measure {checkout}/examples/own_measure.py:Brightness",
    "encode": "encode talks --set codec.codec=pixels",
    **{f"export-clips {name}": f"export-clips talks --for {name} --out clips" for name in _TARGETS},
    **{f"build {name}": f"build {{footage}} --for {name} --out other --reuse talks" for name in _LIP_SYNC_TARGETS},
}
_TRAIN = "train --data previews --config preview --set stages.joint.steps=40"
_ANIMATE = "animate --checkpoint model --portrait portrait.png --driving {footage}/{video}"
_MODEL_SETUP = (
    "build {footage} --out previews --config preview",
    "encode previews --config preview",
    f"{_TRAIN} --out run",
    "export run --out model",
    f"{_ANIMATE} --out result.mp4",
)
_MODEL_COMMANDS = {
    "train --plan": f"{_TRAIN} --out other --plan",
    "train": f"{_TRAIN} --out other",
    "export": "export run --out other",
    "animate": f"{_ANIMATE} --out other.mp4",
    "evaluate": "evaluate --results result.mp4 --references portrait.png --driving {footage}/{video} --out scores",
    "landmarks retarget": "landmarks retarget portrait.png {footage}/{video} --out control.mp4",
    "pairs": "pairs pairs.csv --out pairs.parquet",
}
_PROGRAMS = {
    "open": "faceloom.open('talks').samples()",
    "torch": "faceloom.open('talks').torch()[0]",
    "make_samples": "list(faceloom.make_samples(sys.argv[1], settings={'flow.model': 'none', 'face.encoder': 'none'}))",
}
_LAYER = """
from faceloom import Layer


class Lips(Layer):
    arrays = {"gap": ("float32", ("frames",), "gap between the lips, in px")}

    def __call__(self, window):
        points = window.landmarks(per_s=None)
        return {"gap": points[:, 14, 1] - points[:, 13, 1]}
"""


class _Side:
    """One checkout with its builds of one folder of footage, which are kept in ``folder``."""

    def __init__(self, checkout: Path, footage: Path, folder: Path, log: Path) -> None:
        self._checkout = checkout
        self._log = log
        self._folder = folder
        self._work = folder / "work"
        self._video = min(path for path in footage.iterdir() if path.suffix.lower() in VIDEO_SUFFIXES)
        self._names = {"footage": str(footage), "video": self._video.name, "checkout": str(checkout)}

    def time(self, job: str) -> float:
        """Return the CPU seconds of one job. It runs at the path at which the build was made."""
        built = self._prepare("trained", _MODEL_SETUP) if job in _MODEL_COMMANDS else self._prepare("built", [_BUILD])
        shutil.rmtree(self._work, ignore_errors=True)
        shutil.copytree(built, self._work)
        if "{sample}" in _COMMANDS.get(job, ""):
            self._names["sample"] = faceloom.open(self._work / "talks").samples()["clip_id"][0].as_py()
        if job in _PROGRAMS:
            return self._run(["-c", f"import sys, faceloom; {_PROGRAMS[job]}", self._names["footage"]])
        return self._run(self._format_command((_COMMANDS | _MODEL_COMMANDS)[job]))

    def _prepare(self, name: str, commands: Sequence[str]) -> Path:
        """Return the folder with the jobs' inputs and the results of ``commands``, which run only if it is missing."""
        prepared = self._folder / name
        if not prepared.exists():
            shutil.rmtree(self._work, ignore_errors=True)
            self._work.mkdir(parents=True)
            (self._work / "layer.py").write_text(_LAYER)
            with (self._work / "pairs.csv").open("w", newline="") as table:
                csv.writer(table).writerows([("video", "driving"), ("result.mp4", self._video)])
            with av.open(self._video) as container:
                next(container.decode(video=0)).to_image().save(self._work / "portrait.png")
            for command in commands:
                self._run(self._format_command(command))
            self._work.rename(prepared)
        return prepared

    def _format_command(self, template: str) -> list[str]:
        return ["-m", "faceloom", *(word.format(**self._names) for word in shlex.split(template))]

    def _run(self, arguments: list[str]) -> float:
        with self._log.open("ab") as output:
            by_process = measure_tree_cpu_s([sys.executable, "-P", *arguments], self._checkout, self._work, output)
        return sum(by_process.values())


def _compare(before: _Side, now: _Side, job: str, num_runs: int) -> str:
    """Time a job with both checkouts, and return its row of the table."""
    before_s, now_s = [], []
    for _ in range(num_runs):
        now_s.append(now.time(job))
        try:
            before_s.append(before.time(job))
        except SystemExit:
            continue
    if len(before_s) < num_runs:
        return f"| {job} | | {statistics.median(now_s):.2f} | |"
    ratio = statistics.median(new / old for old, new in zip(before_s, now_s, strict=True))
    return f"| {job} | {statistics.median(before_s):.2f} | {statistics.median(now_s):.2f} | {ratio:.2f} |"


def main() -> None:
    """Print one table for each folder of footage."""
    jobs = [*_COMMANDS, *_PROGRAMS, *_MODEL_COMMANDS]
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("footage", type=Path, nargs="+")
    parser.add_argument("--before", type=Path, required=True, metavar="CHECKOUT")
    parser.add_argument("--keep", type=Path, required=True, metavar="DIR")
    parser.add_argument("--only", nargs="+", choices=jobs, default=jobs, metavar="NAME")
    parser.add_argument("--runs", type=int, default=3)
    given = parser.parse_args()
    if not (given.before / "faceloom/__main__.py").is_file():  # The installed package would stand in for it.
        parser.error(f"--before {given.before} is not a checkout of Faceloom")

    log = given.keep.resolve() / "output.log"
    if given.keep.exists() and not log.exists():
        parser.error(f"--keep {given.keep} was not made by this benchmark")
    log.parent.mkdir(parents=True, exist_ok=True)
    log.touch()
    for footage in given.footage:
        before, now = (
            _Side(checkout.resolve(), footage.resolve(), log.parent / footage.resolve().name / name, log)
            for name, checkout in (("before", given.before), ("now", _HERE))
        )
        print(f"\n| {footage.name} | before, CPU s | now | ratio |\n|---|---|---|---|")
        for job in given.only:
            print(_compare(before, now, job, given.runs), flush=True)


if __name__ == "__main__":
    main()
