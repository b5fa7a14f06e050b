"""What a build with ``--reuse`` has changed against the earlier ones: settings, seconds and samples."""

import json
from collections.abc import Iterator, Mapping, Sequence
from functools import partial
from pathlib import Path
from typing import Any, NamedTuple

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
from numpy.typing import NDArray

from faceloom.building._remembering import memoise_in_catalogue
from faceloom.config import leaves, values
from faceloom.curation._time.reading import iter_stretch_batches
from faceloom.curation._time.words import describe_sample_change, format_footage_duration
from faceloom.curation.config import recorded_config
from faceloom.curation.rules.effects import EFFECTS
from faceloom.errors import UserError
from faceloom.host._plural import pluralize
from faceloom.shards._format.photos import drop_photo_stretches
from faceloom.shards._side_tables.sources import hash_sources, hash_texts
from faceloom.shards.dataset import DatasetRecord

_SETTINGS_SHOWN = 6
_Hashes = NDArray[np.uint64]


class _Samples(NamedTuple):
    """The hashes of all ``videos[V]``. For each sample, ``[N]``: its video's hash, its place's hash, and its seconds."""

    videos: _Hashes
    video: _Hashes
    place: _Hashes
    seconds: NDArray[np.float64]


def compare_builds(dataset: Path, earlier: Path) -> dict[str, Any]:
    """What ``build --json`` says of the ``earlier`` dataset, which is only read. If that fails, only its ``error``.

    Samples and seconds count in the ``videos`` that both have. The other videos are ``only_before`` or ``only_now``.
    """
    named = {"dataset": str(earlier.absolute())}
    try:
        was = DatasetRecord.load(earlier)
        now = DatasetRecord.load(dataset)
        count = partial(_count_changes, dataset, earlier)
        stamp = [was.ledger, len(was.revisions) + len(was.history)]
        name = f"compared_{hash_texts(pa.array([named['dataset']]))[0]:x}"
        counts = memoise_in_catalogue(dataset, name, count, stamp) if was.complete else count()
        return named | {"complete": was.complete, "settings": _list_settings(was, now)} | counts
    except UserError as error:  # this build is finished, and must say so
        return named | {"error": str(error)}


def describe_comparison(found: Mapping[str, Any], earlier: Path, overrides: Sequence[str]) -> Iterator[str]:
    """The lines for what was ``found``. The settings in the user's ``overrides`` come first."""
    if "error" in found:
        yield f"note: not compared with {earlier}: {found['error']}"
        return
    asked = [each.partition("=")[0] for each in overrides]
    settings = sorted(found["settings"], key=lambda each: (each["setting"] not in asked, None in each.values()))
    yield f"changed since {earlier}{'' if found['complete'] else ', which is unfinished'}:"
    for each in settings[:_SETTINGS_SHOWN]:
        yield f"      {each['setting']}: {_show(each['before'])} before, {_show(each['now'])} after"
    if more := len(settings[_SETTINGS_SHOWN:]):
        yield f"      and {pluralize(more, 'more setting')}; --json lists all"
    if not settings:
        yield "      no setting"
    others = {
        where: found[key]
        for key, where in (("only_before", earlier), ("only_now", "this build"))
        if found[key]["videos"]
    }
    if found["videos"]:
        samples, seconds = ((found[f"{name}_before"], found[f"{name}_now"]) for name in ("samples", "seconds"))
        line = describe_sample_change(samples, seconds, max(seconds), (found["new"], found["gone"]))
        yield f"      {line}" + f", in the {pluralize(found['videos'], 'video')} of both builds" * bool(others)
    for where, each in others.items():
        kept = f"{pluralize(each['samples'], 'sample')} ({format_footage_duration(each['seconds'], each['seconds'])})"
        yield f"      only in {where}: {pluralize(each['videos'], 'video')} with {kept}"


def _show(value: object) -> str:
    """As ``--set`` takes it, but short."""
    text = f"{value:g}" if isinstance(value, float) else value if isinstance(value, str) else json.dumps(value)
    return text if len(text) <= 40 else f"{text[:39]}…"


def _list_settings(was: DatasetRecord, now: DatasetRecord) -> list[dict[str, Any]]:
    """The settings that differ and may change a sample. A setting that one build lacks is None there."""
    old, new = (leaves(values(recorded_config(record.config))) for record in (was, now))
    idle = [effect for effect in EFFECTS if effect.kind == "nothing"]
    return [
        {"setting": path, "before": old.get(path), "now": new.get(path)}
        for path in {**new, **old}
        if old.get(path) != new.get(path) and not any(effect.covers(path) for effect in idle)
    ]


def _count_changes(dataset: Path, earlier: Path) -> dict[str, Any]:
    was = _read_samples(earlier)
    now = _read_samples(dataset)
    shared = np.intersect1d(was.videos, now.videos)
    counts: dict[str, Any] = {"videos": len(shared)}
    for when, fate, own, other in (("before", "gone", was, now), ("now", "new", now, was)):
        both = np.isin(own.video, shared)
        counts |= {
            f"samples_{when}": int(both.sum()),
            f"seconds_{when}": round(float(own.seconds[both].sum()), 6),
            fate: int(np.isin(own.place[both], other.place, invert=True).sum()),
            f"only_{when}": {
                "videos": len(own.videos) - len(shared),
                "samples": int((~both).sum()),
                "seconds": round(float(own.seconds[~both].sum()), 6),
            },
        }
    return counts


def _read_samples(dataset: Path) -> _Samples:
    """As for ``what-if``, a sample stays the same if its times and its lane do."""
    none = np.zeros(0, np.uint64)
    found = [_Samples(none, none, none, np.zeros(0))]
    for stretches in map(drop_photo_stretches, iter_stretch_batches(dataset)):
        videos = hash_sources(stretches)
        is_kept = pc.equal(stretches["outcome"], "kept")
        kept = stretches.filter(is_kept)
        where = (pc.round(kept["t0_s"], 3), pc.round(kept["t1_s"], 3), pc.fill_null(kept["lane"], 0))
        place = hash_texts(kept["dataset"], kept["source_key"], *(each.cast(pa.string()) for each in where))
        found.append(_Samples(np.unique(videos), videos[is_kept.to_numpy()], place, kept["seconds"].to_numpy()))
    return _Samples(*map(np.concatenate, zip(*found, strict=True)))
