"""Whether this checkout and an earlier one write the same bytes.

    python -m bench.same_bytes --videos DIR --before CHECKOUT [--keep DIR] [--case NAME]... [--only-before]

Bytes depend on the processor, so both checkouts run here, each with this interpreter. Every file is compared: manifests,
shards, ledgers, signatures, records and exports. Left out are telemetry, logs, the audit page and the stored analysis.
The exit code is 1 if a file differs, or if only one checkout wrote it.

``--keep`` keeps the outputs in ``before/`` and ``now/``. Those of the earlier checkout are made again only if its path, the
videos or the commands have changed. Networks are at their cheapest; the cases for LTX-2 download ``openai/whisper-tiny``.
"""

import argparse
import csv
import json
import os
import re
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from dataclasses import dataclass
from hashlib import sha256
from pathlib import Path

from faceloom.storage.file_kinds import VIDEO_SUFFIXES

_HERE = Path(__file__).parents[2]
_VIDEOS, _BOXES = "VIDEOS", "boxes.csv"
_NOT_COMPARED = ("telemetry", "analysis", "audit.html")
_SEAL = re.compile(rb"\A# Written by Faceloom \(\w+\)")
_MARK = ".same_bytes"
"""Says that a folder is ours, so that what is in it may be replaced."""

_BARE = "--set flow.model=none --set face.encoder=none"
_TINY_FLOW = "--set flow.model=raft-small --set flow.scale=0.2 --set flow.iterations=1"
_WHISPER = "--set measures.transcript.model=openai/whisper-tiny"
_CURATE = "curate --manifest manifest.parquet --out dataset"
_BUILD = f"build {_VIDEOS} --out out"
# Short segments, so that videos of less than a minute are cut, too.
_PLAIN = f"{_BUILD} --set flow.model=none --set face.encoder=patches --set video.piece_s=10"


@dataclass(frozen=True)
class Case:
    """Commands that run in a folder of their own. It begins empty, or as the case ``after`` left its folder."""

    commands: tuple[str, ...]
    after: str | None = None


CASES = {
    "curate": Case((f"ingest folder --root {_VIDEOS} --out manifest.parquet", f"{_CURATE} {_TINY_FLOW}")),
    "box": Case((f"ingest table --table {_BOXES} --out manifest.parquet", f"{_CURATE} {_BARE}")),
    "build": Case((_PLAIN,)),
    "musubi": Case((f"{_BUILD} --for musubi",)),
    "ltx2": Case((f"{_BUILD} --for ltx2 {_WHISPER}",)),
    "ltx2-later": Case((f"{_PLAIN} --for ltx2 {_WHISPER}",), after="build"),
}


def main() -> None:
    """Print a line for each case, and one for each file that differs."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--videos", type=Path, required=True, metavar="DIR")
    parser.add_argument("--before", type=Path, required=True, metavar="CHECKOUT")
    parser.add_argument("--keep", type=Path, metavar="DIR")
    parser.add_argument("--case", action="append", choices=CASES, help="may be repeated; default: all")
    parser.add_argument("--only-before", action="store_true", help="with --keep: do not run this checkout")
    given = parser.parse_args()
    if not (given.before / "faceloom/__main__.py").is_file():  # else the installed package would stand in for it
        parser.error(f"--before {given.before} is not a checkout of Faceloom")
    if not _videos_in(given.videos):
        parser.error(f"--videos {given.videos} has no videos")
    if given.only_before and not given.keep:
        parser.error("--only-before needs --keep")

    with tempfile.TemporaryDirectory(prefix="faceloom-bench-") as scratch:
        folder, videos = (given.keep or Path(scratch)).resolve(), given.videos.resolve()
        before = Outputs(given.before.resolve(), videos, folder / "before")
        now = Outputs(_HERE, videos, folder / "now")
        now.forget()
        same = True
        for name in (name for name in CASES if name in (given.case or CASES)):
            expected = before.of(name)
            if given.only_before:
                print(f"{name}: {len(expected)} files", flush=True)
                continue
            lines = list(differences(expected, now.of(name)))
            print(f"{name}: {len(expected)} files, {len(lines) or 'none'} different", *lines, sep="\n  ", flush=True)
            same &= not lines
    sys.exit(0 if same else 1)


class Outputs:
    """What ``checkout`` makes of ``videos``. In ``folder``, a case has a subfolder and, once that is whole, a record."""

    def __init__(self, checkout: Path, videos: Path, folder: Path) -> None:
        self._checkout, self._videos, self._folder = checkout, videos, folder
        if folder.exists() and not (folder / _MARK).exists():
            raise SystemExit(f"error: {folder} was not made by this benchmark; choose another --keep")
        folder.mkdir(parents=True, exist_ok=True)
        (folder / _MARK).touch()
        self._footage = {str(path): sha256(path.read_bytes()).hexdigest() for path in _videos_in(videos)}

    def forget(self) -> None:
        """Let every case be made again."""
        for name in CASES:
            self._record(name).unlink(missing_ok=True)

    def of(self, name: str) -> dict[str, str]:
        """The :func:`digests` of a case, which is run unless its record is up to date."""
        case, record = CASES[name], self._record(name)
        inputs = {
            "checkout": str(self._checkout),
            "videos": self._footage,
            "commands": list(case.commands),
            "after": case.after and self.of(case.after),
        }
        if record.exists() and (kept := json.loads(record.read_text()))["inputs"] == inputs:
            return dict(kept["digests"])
        record.unlink(missing_ok=True)
        found = digests(self._run(name))
        draft = record.with_suffix(".tmp")
        draft.write_text(json.dumps({"inputs": inputs, "digests": found}, indent=1))
        draft.replace(record)
        return found

    def _record(self, name: str) -> Path:
        return self._folder / f"{name}.json"

    def _run(self, name: str) -> Path:
        case, work = CASES[name], self._folder / name
        shutil.rmtree(work, ignore_errors=True)
        if case.after:
            shutil.copytree(self._folder / case.after, work)
        else:
            work.mkdir()
        # The workers of a cluster that is already there would run its code, not the checkout's.
        environment = os.environ | {"PYTHONPATH": str(self._checkout), "RAY_ADDRESS": "local"}
        for command in case.commands:
            if _BOXES in command:
                _write_boxes(self._videos, work / _BOXES)
            words = [str(self._videos) if word == _VIDEOS else word for word in command.split()]
            line = [sys.executable, "-P", "-m", "faceloom", *words]
            if subprocess.run(line, cwd=work, env=environment, stdout=sys.stderr, check=False).returncode:
                raise SystemExit(f"error: in {self._checkout}, this failed: faceloom {' '.join(words)}")
        return work


def digests(folder: Path) -> dict[str, str]:
    """sha256 of each file that is compared, by its path in ``folder``.

    The configurations of trainers name files by their absolute paths, so the path of ``folder`` itself does not count,
    nor does the checksum in their first line, which covers it.
    """
    return {
        str(name): sha256(_SEAL.sub(b"", path.read_bytes().replace(bytes(folder), b""))).hexdigest()
        for path in sorted(folder.rglob("*"))
        if path.is_file() and not set((name := path.relative_to(folder)).parts).intersection(_NOT_COMPARED)
    }


def differences(before: dict[str, str], now: dict[str, str]) -> Iterator[str]:
    """A line for each file that is not the same in both."""
    for name in sorted(before.keys() | now.keys()):
        if before.get(name) != now.get(name):
            yield f"{'missing' if name not in now else 'new' if name not in before else 'differs'}: {name}"


def _videos_in(folder: Path) -> list[Path]:
    return sorted(path for path in folder.rglob("*") if path.suffix.lower() in VIDEO_SUFFIXES)


def _write_boxes(videos: Path, table: Path) -> None:
    """A list of clips: the first seconds of each video, with a box that leaves out its right side."""
    with table.open("w", newline="") as file:
        rows = [(path, 0, 5, 0, 0, 0.6, 1) for path in _videos_in(videos)]
        csv.writer(file).writerows([("video", "start", "end", "left", "top", "right", "bottom"), *rows])


if __name__ == "__main__":
    main()
