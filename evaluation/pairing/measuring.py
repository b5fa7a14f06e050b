"""Measures one pair of videos, in a process that a bad file may crash."""

import os
from collections.abc import Mapping
from functools import lru_cache
from pathlib import Path
from typing import Any

import cv2
import numpy as np

from faceloom.curation._pipeline.fetch import _read_version_and_checksum
from faceloom.curation.footage.video import VideoError
from faceloom.errors import UserError
from faceloom.evaluation.footage import of_file
from faceloom.evaluation.pairing.agreement import compare
from faceloom.evaluation.pairing.candidates import Candidate
from faceloom.evaluation.pairing.view import FPS, View, view
from faceloom.evaluation.track import FaceTracker
from faceloom.exports.pairs import BOX_FPS, SIDES
from faceloom.storage.location import AnyPath, location

Row = Mapping[str, Any]

_faces: FaceTracker | None = None


def start(task_file: AnyPath) -> None:
    """Prepare this process for measuring pairs."""
    global _faces  # a worker process has no other place to keep its networks between pairs
    # MediaPipe and FFmpeg write to stderr directly, which would garble the progress display.
    os.dup2(os.open(os.devnull, os.O_WRONLY), 2)
    cv2.setNumThreads(1)
    _faces = FaceTracker(location(task_file))


def measure(candidate: Candidate, max_seconds: float) -> Row:
    """The statistics of a pair for the ledger, or the outcome ``failed`` for a bad file. Call :func:`start` first."""
    found: dict[str, Any] = state(candidate, max_seconds)
    try:
        views = [
            _view(str(path), found[f"{side}_state"], max_seconds) for side, path in zip(SIDES, candidate, strict=True)
        ]
        found |= compare(*views)
        for side, path in zip(SIDES, candidate, strict=True):
            found[f"{side}_state"] += f" {_read_version_and_checksum(str(path))[1]}"
        return found | {f"{side}_boxes": _boxes(seen) for side, seen in zip(SIDES, views, strict=True)}
    except (VideoError, UserError) as error:
        # The text after the last semicolon is a remedy for other commands.
        return found | {"outcome": "failed", "message": str(error).rpartition(";")[0] or str(error)}
    except Exception as error:  # a decoder or a model may raise anything; the other pairs must go on
        return found | {"outcome": "failed", "message": f"{type(error).__name__}: {error}"}


def state(candidate: Candidate, max_seconds: float) -> dict[str, str | None]:
    """What tells whether measuring again would give the same: size and time of each file, and how much of it is measured.

    None for a file that cannot be found.
    """

    def of(path: Path) -> str | None:
        try:
            found = path.stat()
        except OSError:
            return None
        return f"{found.st_size} {found.st_mtime_ns} {max_seconds:g}"

    return {f"{side}_state": of(path) for side, path in zip(SIDES, candidate, strict=True)}


@lru_cache(maxsize=2)  # one video is often in several pairs that follow one another
def _view(path: str, _state: str | None, max_seconds: float) -> View:
    assert _faces is not None
    return view(of_file(Path(path), FPS, max(1, round(max_seconds * FPS))), _faces)


def _boxes(seen: View) -> list[float]:
    points = seen.face.points_px[:: round(FPS / BOX_FPS)]
    return np.concatenate([points.min(axis=1), points.max(axis=1)], axis=1).ravel().tolist()
