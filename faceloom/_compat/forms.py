"""Translate calls with the signatures of the released commit ab3663c into today's calls.

:mod:`faceloom._compat.calls` looks these functions up by name. Most take ``now``, which is today's function or
``__init__``, followed by the former parameters, whose names must therefore stay. The others implement attributes and
functions that were removed.

A :class:`Failure` says why a work item failed. Its ``of_item`` means that the item is certainly to blame, rather than
the worker. The former flags ``suspicious`` and ``grave`` meant the opposite. A ``Track`` holds the landmarks of one
face over time, and a *window* is a range of its frames that can become a training sample.

This module is imported only when it is needed. It resolves most other packages by name at run time, because they are
higher layers, which it must not import.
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
"""Today's version of the function or method that is being called."""


def found(
    now: Now, self: Any, folder: Path, trained_on: Any, guider: Any, vae: Any, siglip: Any, scheduler: Any
) -> None:
    """Initialise ``animation.checkpoint.Found`` without a parameter count, which is computed from the transformer's
    weights.
    """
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
    """Initialise ``animation.results.Outcome`` with ``suspicious`` and ``traceback``, which are now part of its failure."""
    now(self, row, made, failure and replace(failure, of_item=not suspicious, traceback=traceback), seconds)


def encoded(now: Now, self: Any, clip_id: str, failure: Any = None, traceback: str | None = None) -> None:
    """Initialise ``Encoded`` with a ``traceback``, which is now part of its failure."""
    now(self, clip_id, failure and replace(failure, traceback=traceback))


def verdict_failed(
    now: Now, cls: type, stage: str, error: str, message: str, *, suspicious: bool, worn: bool = False
) -> Any:
    """Call ``Verdict.failed`` with the separate values that now form a :class:`Failure`."""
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
    """Call ``Watch.failed`` with the separate values that now form a :class:`Failure`."""
    now(self, clip_id, name, Failure(stage, error, message, of_item=not grave, traceback=trace))


def export(
    now: Now, self: Any, path: Path, step: int, parameters: int, trained: int, notes: Any, verified: Any
) -> None:
    """Initialise ``training.export.Export`` without ``drawings``, which is left empty."""
    now(self, path, step, parameters, trained, {}, notes, verified)


def plan(now: Now, *args: Any, **kwargs: Any) -> None:
    """Initialise ``CurationPlan`` without ``to_fetch``, which is left empty."""
    now(*args, **{"to_fetch": (), **kwargs})


def probe(now: Now, *args: Any, decord_exact: bool, **kwargs: Any) -> None:
    """Initialise ``Probe``, and ignore the removed argument ``decord_exact``."""
    now(*args, **kwargs)


def decision(now: Now, *args: Any, **kwargs: Any) -> None:
    """Initialise ``Decision`` with ``worn``, ``retries`` and ``traceback`` in their former positions, which are passed
    on by keyword.
    """
    now(*args[:9], **dict(zip(("worn", "retries", "traceback"), args[9:], strict=False)), **kwargs)


def findings(
    now: Now, self: Any, statistics: Any, decoder: Any = None, rejected: Any = None, passed: Any = None
) -> None:
    """Initialise ``Findings`` with ``rejected`` and ``passed`` in their former positions, directly after ``decoder``."""
    now(self, statistics, decoder, rejected=rejected, passed=passed)


def track(now: Now, self: Any, record: Any, metric: Any, *args: Any, **kwargs: Any) -> None:
    """Initialise ``Track`` from its former fields.

    Only the rigid points of ``metric`` are kept, and the new fields ``hashes`` and ``leap_marks`` are left empty.
    ``metric`` holds all landmarks in canonical space, ``[T, 478, 3]``. The rigid ones are the canonical face's
    ``basis``, to which the head's pose is fitted.
    """
    names = ("starts", "change", "sharpness", "skin", "forehead", "embeddings", "cuts", "dissolves", "leaps")
    kwargs |= dict(zip(names, args, strict=False))
    now(self, record, metric[:, _load_canonical_face().basis], hashes={}, leap_marks=[], **kwargs)


def metric(track: Any) -> Any:
    """Recompute the removed ``Track.metric``: all landmarks in canonical space, ``[T, 478, 3]`` in cm. A track now
    keeps only the rigid ones.
    """
    record = track.record
    metric_landmarks = resolve_name("faceloom.landmarks.geometry:metric_landmarks")
    return metric_landmarks(record.points, record.width, record.height, _load_canonical_face()).points


def _load_canonical_face() -> Any:
    """Load the canonical 3D face from the file of the face landmark model."""
    return resolve_name("faceloom.landmarks.geometry:read_geometry")(model_path("face_landmarker", "Track.metric"))


def candidates(
    now: Now, track: Any, clear: Any, looks: Any, sampling: Any, clip: Any, canonical: Any, config: Any, statistics: Any
) -> Any:
    """Return the candidate windows, given the separate values that now form a ``FollowedClip``.

    As it did formerly, the call also adds the track's statistics to ``statistics``.
    """
    module = resolve_name("faceloom.curation._select.candidates")
    followed_clip = module.FollowedClip(clip.clip_id, sampling, looks, clear, track, canonical)
    windows = now(followed_clip, config)
    statistics.update(module.track_statistics(followed_clip, len(windows), config))
    return windows


def landmark_videos(now: Now, dataset: Path, folder: Path) -> list[Path]:
    """Call ``curation.demo.landmark_videos`` with one folder for its inputs and outputs, and return the paths as a list."""
    return list(now(dataset, folder, folder))


def demo_bytes(clip: Any) -> bytes:
    """Implement the removed ``DemoClip.make``: return the first ``clip.share`` (a fraction) of the bytes of the clip's
    footage.
    """
    footage_bytes = model_path(clip.footage, "the demo").read_bytes()
    return footage_bytes[: round(len(footage_bytes) * clip.share)]


def unexpected(rows: Iterable[Mapping[str, object]]) -> list[str]:
    """Return a message for each demo clip that does not have its expected outcome.

    Args:
        rows: Rows of the demo's ledger, the table of per-clip results.
    """
    # A row with `of_clip` is a further sample of another row's clip, so only the clips' own rows are compared.
    actual = {
        row["source_key"]: f"{row['outcome']} {row['rule'] or row['error'] or ''}".strip()
        for row in rows
        if row["of_clip"] is None
    }
    expected = {
        clip.name: f"{clip.outcome} {clip.because}".strip() for clip in resolve_name("faceloom.curation.demo:DEMO")
    }
    return [
        f"{name}: expected {expected_outcome}, was {actual.get(name, 'not decided')}"
        for name, expected_outcome in expected.items()
        if actual.get(name) != expected_outcome
    ]
