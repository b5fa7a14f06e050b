"""The time from the command to its first verdict, and the CPU time of all its processes until then.

    python -m bench.start [--before CHECKOUT] [--rounds 3] [--processes]

The footage is the demo's eight clips. The command runs on a pseudo-terminal and starts its own Ray. The first verdict is the
moment at which its progress bar first counts a decided clip. The command is then killed.

``faceloom build`` runs with the demo's settings, and with ``--for musubi``. ``--before`` is a checkout of an earlier version.
If that has no ``build``, its ``curate`` runs as its demo ran it, and both builds are compared with that. The versions take
turns in each round. Each runs from a copy with compiled bytecode, as if installed. The table has medians, and the median and
range of the ratios within a round. ``--processes`` adds the CPU time by kind of process.

The demo's settings need SigLIP (3.5 GB), which is downloaded first.
"""

import argparse
import compileall
import os
import pty
import re
import shutil
import subprocess
import sys
import tempfile
import time
from collections import Counter, defaultdict
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from statistics import median

import psutil
from rich.console import Console
from rich.table import Table

from faceloom.cli.demo import DEMO_BUILD_OVERRIDES
from faceloom.curation.config import CurationConfig
from faceloom.curation.face_tokens.config import FaceConfig
from faceloom.curation.face_tokens.encoder import fetch_encoder
from faceloom.curation.planning.model_files import weights
from faceloom.ingest.corpora.table import DEMO
from faceloom.ingest.manifest_builder import ingest
from faceloom.weights.node_models import bring_to_node
from tests.e2e.command import kill_with_descendants

_CHECKOUT = Path(__file__).parents[2]
_FORMER_FOOTAGE = ["flow.scale=0.25", "run.block_clips=4"]
"""The demo's overrides in the versions without ``build``."""
_COLOUR = re.compile(rb"\x1b\[[0-9;?]*[A-Za-z]")
_VERDICT = re.compile(rb"curating [^\r\n]* [1-9]\d*/\d")


@dataclass(frozen=True)
class Start:
    """What a command took until its first verdict. ``kinds`` has the CPU seconds of each kind of process."""

    wall_s: float
    kinds: Counter[str]

    @property
    def cpu_s(self) -> float:
        """Of all processes."""
        return float(sum(self.kinds.values()))


def main() -> None:
    """Print the table."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--before", type=Path, metavar="CHECKOUT")
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--processes", action="store_true", help="also print the CPU time by kind of process")
    given = parser.parse_args()
    fetch_encoder(FaceConfig(encoder="siglip"))
    bring_to_node(weights(CurationConfig()))
    starts: defaultdict[tuple[str, str], list[Start]] = defaultdict(list)
    with tempfile.TemporaryDirectory() as folder:
        scratch = Path(folder)
        manifest = scratch / "manifest.parquet"
        ingest(DEMO, scratch / "videos", manifest)
        versions = {"before": given.before, "now": _CHECKOUT}
        copies = {name: installed(checkout, scratch / name) for name, checkout in versions.items() if checkout}
        runs = [(name, *each) for name, copy in copies.items() for each in commands(copy, manifest).items()]
        for number in range(given.rounds):
            for version, label, arguments in runs[:: -1 if number % 2 else 1]:
                starts[version, label].append(first_verdict(copies[version], arguments))
    console = Console(width=160)
    console.print(summary(starts))
    if given.processes:
        console.print(by_process(starts))


def installed(checkout: Path, copy: Path) -> Path:
    """Copy the product in ``checkout`` to ``copy``, and compile it."""
    packages = {path.parent for path in checkout.glob("*/__init__.py")} - {checkout / "tests", checkout / "bench"}
    for folder in (*packages, *checkout.glob("configs")):  # Before 0.8.0, the configs lay outside the packages.
        shutil.copytree(folder, copy / folder.name, symlinks=True, ignore=shutil.ignore_patterns("__pycache__"))
    compileall.compile_dir(copy, quiet=1)
    return copy


def commands(checkout: Path, manifest: Path) -> dict[str, list[str]]:
    """The arguments of the commands to measure, without ``--out``."""
    if not (checkout / "faceloom/cli/build.py").exists():
        former = [f"--set={setting}" for setting in _FORMER_FOOTAGE]
        return {"curate, as in the demo": ["curate", "--manifest", str(manifest), "--config", "cpu", *former]}
    settings = [f"--set={setting}" for setting in DEMO_BUILD_OVERRIDES]
    return {
        "build, as in the demo": ["build", str(manifest), "--config", "cpu", *settings],
        "build --for musubi": ["build", str(manifest), "--for", "musubi"],
    }


def first_verdict(checkout: Path, arguments: list[str]) -> Start:
    """Run ``faceloom`` of ``checkout`` until it shows a verdict."""
    screen, terminal = pty.openpty()
    with tempfile.TemporaryDirectory() as folder, os.fdopen(screen, "rb", buffering=0) as output:
        environment = os.environ | {"RAY_ADDRESS": "local"}
        environment |= {"PYTHONPATH": str(checkout), "RAY_TMPDIR": folder, "TERM": "xterm", "COLUMNS": "120"}
        command = [sys.executable, "-P", "-m", "faceloom", *arguments, "--out", "out"]
        begun = time.monotonic()
        driver = psutil.Popen(
            command, cwd=folder, env=environment, stdin=subprocess.DEVNULL, stdout=terminal, stderr=terminal
        )
        os.close(terminal)
        try:
            shown = b""
            while not _VERDICT.search(_COLOUR.sub(b"", shown[-4096:])):
                try:
                    shown += output.read(2048)
                except OSError:  # nobody writes to the terminal any more
                    told = _COLOUR.sub(b"", shown).decode(errors="replace")
                    raise SystemExit(f"error: faceloom {arguments[0]} ended without a verdict:\n{told}") from None
            return Start(time.monotonic() - begun, cpu_by_kind(driver))
        finally:
            kill_with_descendants(driver)


def cpu_by_kind(driver: psutil.Process) -> Counter[str]:
    """User and system time of ``driver`` and all processes below it, with that of the children which they have waited for."""
    kinds: defaultdict[str, float] = defaultdict(float)
    for process in [driver, *driver.children(recursive=True)]:
        with suppress(psutil.Error):
            kinds["driver" if process is driver else kind_of(process.cmdline())] += sum(process.cpu_times()[:4])
    return Counter(kinds)


def kind_of(command: list[str]) -> str:
    """A process of Ray is known by its title, its script or its program."""
    if command and command[0].startswith("ray::"):
        return command[0].split()[0].partition(".")[0]
    script = next((word for word in command[1:3] if word.endswith(".py")), command[0] if command else "ended")
    return "/".join(Path(script).parts[-2:])


def summary(starts: dict[tuple[str, str], list[Start]]) -> Table:
    """A row for each version and command."""
    table = Table("version", "command", "wall s", "CPU s", "wall, of before", "CPU, of before")
    before = {label: runs for (version, label), runs in starts.items() if version == "before"}
    for (version, label), runs in starts.items():
        cells = [f"{median(run.wall_s for run in runs):.1f}", f"{median(run.cpu_s for run in runs):.1f}"]
        if version == "now" and before:
            pairs = list(zip(runs, before.get(label) or next(iter(before.values())), strict=True))
            both = [a.wall_s / b.wall_s for a, b in pairs], [a.cpu_s / b.cpu_s for a, b in pairs]
            cells += [f"{median(ratios):.2f} ({min(ratios):.2f} to {max(ratios):.2f})" for ratios in both]
        table.add_row(version, label, *cells)
    return table


def by_process(starts: dict[tuple[str, str], list[Start]]) -> Table:
    """The median CPU seconds of each kind of process."""
    table = Table("process", *(": ".join(key) for key in starts))
    for kind in sorted({kind for runs in starts.values() for run in runs for kind in run.kinds}):
        table.add_row(kind, *(f"{median(run.kinds[kind] for run in runs):.1f}" for runs in starts.values()))
    return table


if __name__ == "__main__":
    main()
