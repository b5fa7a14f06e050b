"""Calls of commit ab3663c in terms of today's. Each takes ``now``, today's function, and then the former arguments.

This module is imported only when such a call is made. Other packages are found by name: they are layers above this one.
"""

# ruff: noqa: ARG001 - some former arguments mean nothing any more

import math
from collections.abc import Callable, Iterable, Mapping
from dataclasses import replace
from pathlib import Path
from pkgutil import resolve_name
from typing import Any

from faceloom.runtime.failures import Failure
from faceloom.weights.models import model_path

Now = Callable[..., Any]


def found(
    now: Now, self: Any, folder: Path, trained_on: Any, guider: Any, vae: Any, siglip: Any, scheduler: Any
) -> None:
    weights = resolve_name("faceloom.training.networks.pretrained:Weights")
    shapes = weights(folder / "transformer").shapes if (folder / "transformer").is_dir() else {}
    now(self, folder, trained_on, guider, vae, siglip, scheduler, sum(map(math.prod, shapes.values())))


def outcome(
    now: Now,
    self: Any,
    row: Any,
    made: Any,
    failure: Any,
    seconds: float,
    suspicious: bool = False,
    traceback: Any = None,
) -> None:
    now(self, row, made, failure and replace(failure, of_item=not suspicious, traceback=traceback), seconds)


def encoded(now: Now, self: Any, clip_id: str, failure: Any = None, traceback: str | None = None) -> None:
    now(self, clip_id, failure and replace(failure, traceback=traceback))


def verdict_failed(
    now: Now, cls: type, stage: str, error: str, message: str, *, suspicious: bool, worn: bool = False
) -> Any:
    return now(cls, Failure(stage, error, message, of_item=not suspicious), worn)


def watch_failed(
    now: Now,
    self: Any,
    clip_id: str,
    name: str,
    stage: str,
    error: str,
    message: str,
    *,
    trace: str | None,
    grave: bool,
) -> None:
    now(self, clip_id, name, Failure(stage, error, message, of_item=not grave, traceback=trace))


def export(
    now: Now, self: Any, path: Path, step: int, parameters: int, trained: int, notes: Any, verified: Any
) -> None:
    now(self, path, step, parameters, trained, {}, notes, verified)


def plan(now: Now, *given: Any, **named: Any) -> None:
    now(*given, **{"to_fetch": (), **named})


def probe(now: Now, *given: Any, decord_exact: bool, **named: Any) -> None:
    now(*given, **named)


def decision(now: Now, *given: Any, **named: Any) -> None:
    now(*given[:9], **dict(zip(("worn", "retries", "traceback"), given[9:], strict=False)), **named)


def findings(
    now: Now, self: Any, statistics: Any, decoder: Any = None, rejected: Any = None, passed: Any = None
) -> None:
    now(self, statistics, decoder, rejected=rejected, passed=passed)


def track(now: Now, self: Any, record: Any, metric: Any, *given: Any, **named: Any) -> None:
    names = ("starts", "change", "sharpness", "skin", "forehead", "embeddings", "cuts", "dissolves", "leaps")
    named |= dict(zip(names, given, strict=False))
    now(self, record, metric[:, _canonical().basis], hashes={}, leap_marks=[], **named)


def metric(track: Any) -> Any:
    """All points of a track in canonical space, ``[T, 478, 3]`` in cm. A track now keeps only the rigid ones."""
    record = track.record
    fit = resolve_name("faceloom.landmarks.geometry:metric_landmarks")
    return fit(record.points, record.width, record.height, _canonical()).points


def _canonical() -> Any:
    return resolve_name("faceloom.landmarks.geometry:read_geometry")(model_path("face_landmarker", "Track.metric"))


def candidates(
    now: Now, track: Any, clear: Any, looks: Any, sampling: Any, clip: Any, canonical: Any, config: Any, statistics: Any
) -> Any:
    module = resolve_name("faceloom.curation._select.candidates")
    followed = module.FollowedClip(clip.clip_id, sampling, looks, clear, track, canonical)
    windows = now(followed, config)
    statistics.update(module.track_statistics(followed, len(windows), config))
    return windows


def landmark_videos(now: Now, dataset: Path, folder: Path) -> list[Path]:
    return list(now(dataset, folder, folder))


def demo_bytes(clip: Any) -> bytes:
    whole = model_path(clip.footage, "the demo").read_bytes()
    return whole[: round(len(whole) * clip.share)]


def unexpected(rows: Iterable[Mapping[str, object]]) -> list[str]:
    """A line for each clip of the demo that has another outcome than it should in these rows of the ledger."""
    was = {
        row["source_key"]: f"{row['outcome']} {row['rule'] or row['error'] or ''}".strip()
        for row in rows
        if row["of_clip"] is None
    }
    expected = {
        clip.name: f"{clip.outcome} {clip.because}".strip() for clip in resolve_name("faceloom.curation.demo:DEMO")
    }
    return [
        f"{name}: expected {told}, was {was.get(name, 'not decided')}"
        for name, told in expected.items()
        if was.get(name) != told
    ]
