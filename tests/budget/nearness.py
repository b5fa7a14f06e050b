"""Ranks files of tests by how near they are to what the last commits have changed."""

import random
import re
import subprocess
from collections.abc import Iterable
from pathlib import Path

_COMMITS = 30
_SAME_FILE, _IMPORTED = 4, 2  # equal words in both paths count up to 1


def rank_files(root: Path, files: Iterable[Path]) -> dict[Path, int]:
    """0 is the nearest. Ties fall differently after each commit, so that every file gets its turn."""
    log, changes = _read_log(root), dict[Path, float]()
    for age, commit in enumerate(log.split("\0")[1:]):
        for name in commit.splitlines()[1:]:
            if name.endswith(".py"):
                changes.setdefault(Path(name), 1 - age / _COMMITS)

    def measure_nearness(file: Path) -> float:
        text, own = file.read_text("utf-8"), file.relative_to(root)
        return max((weight * _relate(changed, own, text) for changed, weight in changes.items()), default=0)

    ranked = sorted(files)
    random.Random(log).shuffle(ranked)
    return {file: rank for rank, file in enumerate(sorted(ranked, key=measure_nearness, reverse=True))}


def _read_log(root: Path) -> str:
    """Empty outside a repository."""
    line = ["git", "log", f"-{_COMMITS}", "--name-only", "--format=%x00%H"]
    return subprocess.run(line, cwd=root, capture_output=True, text=True).stdout


def _relate(changed: Path, test: Path, text: str) -> float:
    if changed == test:
        return _SAME_FILE
    package = ".".join(changed.parent.parts)
    is_imported = f"{package}.{changed.stem} import" in text or f"{package} import {changed.stem}" in text
    words, others = ({*re.split("[/_.]", str(path))} - {"", "py", "test", "tests"} for path in (changed, test))
    return _IMPORTED * is_imported + len(words & others) / len(words | others)
