"""Compare a build with the earlier builds of its ``--reuse``: which settings differ, and which samples came or went."""

import json
from collections.abc import Iterator, Mapping, Sequence
from functools import partial
from pathlib import Path
from typing import Any, NamedTuple

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
from numpy.typing import NDArray

from faceloom.array_types import Hashes
from faceloom.builder.summary.cache import memoise
from faceloom.config import leaves, values
from faceloom.curation.accounting.stretch_reader import iter_stretch_batches
from faceloom.curation.accounting.words import describe_sample_change
from faceloom.curation.rules.effects import EFFECTS
from faceloom.curation.stored_settings import recorded_config
from faceloom.errors import UserError
from faceloom.host.messages.numbers import format_footage
from faceloom.host.messages.plural import pluralize
from faceloom.shards.dataset import DatasetRecord
from faceloom.shards.format.photos import drop_photo_stretches
from faceloom.shards.side_tables.sources import hash_sources, hash_texts

_MAX_SETTINGS_SHOWN = 6


class _SampleHashes(NamedTuple):
    """The videos and samples of a dataset, reduced to hashes for comparison.

    Attributes:
        videos: The hashes of all videos, including those without samples, ``[V]``.
        video: The hash of each sample's video, ``[N]``.
        place: The hash of each sample's video, time span and face track, ``[N]``.
        seconds: The duration of each sample, ``[N]``.
    """

    videos: Hashes
    video: Hashes
    place: Hashes
    seconds: NDArray[np.float64]


def compare_builds(dataset: Path, earlier: Path) -> dict[str, Any]:
    """Compare a dataset with an earlier one, in the form that ``build --json`` prints. The earlier dataset is only read.

    Returns:
        The earlier ``dataset``'s path, whether it is ``complete``, the ``settings`` that differ, and the counts of
        samples and seconds. These cover the ``videos`` that both datasets have; the others are counted under
        ``only_before`` and ``only_now``. After a :class:`UserError`, there are only ``dataset`` and ``error``.
    """
    identity = {"dataset": str(earlier.absolute())}
    try:
        old_record = DatasetRecord.load(earlier)
        new_record = DatasetRecord.load(dataset)
        count_changes = partial(_count_changes, dataset, earlier)

        # The counts are cached in the new dataset, under a name for each earlier one. They are outdated when the
        # earlier dataset's ledger changes, whose hashes are in its record, or when it records another change. An
        # unfinished dataset has no such hashes yet, so its counts are not cached.
        cache_dependencies = [old_record.ledger, len(old_record.revisions) + len(old_record.history)]
        cache_name = f"compared_{hash_texts(pa.array([identity['dataset']]))[0]:x}"
        counts = (
            memoise(dataset, cache_name, count_changes, cache_dependencies) if old_record.complete else count_changes()
        )
        return (
            identity
            | {"complete": old_record.complete, "settings": _list_changed_settings(old_record, new_record)}
            | counts
        )
    except UserError as error:  # This build has finished, and a failure here must not keep it from saying so.
        return identity | {"error": str(error)}


def describe_comparison(comparison: Mapping[str, Any], earlier: Path, overrides: Sequence[str]) -> Iterator[str]:
    """Yield the summary's lines for a result of :func:`compare_builds`.

    Args:
        overrides: The user's ``--set`` values. These settings are listed first.
    """
    if "error" in comparison:
        yield f"note: this build could not be compared with {earlier}: {comparison['error']}"
        return

    overridden_keys = [override.partition("=")[0] for override in overrides]

    # List the user's settings first. Within each group, those that are None or missing in one build come last.
    settings = sorted(
        comparison["settings"], key=lambda change: (change["setting"] not in overridden_keys, None in change.values())
    )
    yield f"changed since {earlier}{'' if comparison['complete'] else ', which is unfinished'}:"
    for change in settings[:_MAX_SETTINGS_SHOWN]:
        yield f"      {change['setting']}: {_format_value(change['before'])} before, {_format_value(change['now'])} after"
    if num_omitted := len(settings[_MAX_SETTINGS_SHOWN:]):
        yield f"      and {pluralize(num_omitted, 'more setting')}; --json lists all of them"
    if not settings:
        yield "      the settings are the same"
    exclusive_counts = {
        build_name: comparison[key]
        for key, build_name in (("only_before", earlier), ("only_now", "this build"))
        if comparison[key]["videos"]
    }
    if comparison["videos"]:
        # Each of these is a pair (before, now).
        samples, seconds = (
            (comparison[f"{name}_before"], comparison[f"{name}_now"]) for name in ("samples", "seconds")
        )
        line = describe_sample_change(samples, seconds, max(seconds), (comparison["new"], comparison["gone"]))
        yield f"      {line}" + f", in the {pluralize(comparison['videos'], 'video')} that both builds have" * bool(
            exclusive_counts
        )
    for build_name, counts in exclusive_counts.items():
        samples_text = f"{pluralize(counts['samples'], 'sample')} ({format_footage(counts['seconds'])})"
        yield f"      only in {build_name}: {pluralize(counts['videos'], 'video')} with {samples_text}"


def _format_value(value: object) -> str:
    """Format a setting's value as ``--set`` takes it, truncated to 40 characters."""
    text = f"{value:g}" if isinstance(value, float) else value if isinstance(value, str) else json.dumps(value)
    return text if len(text) <= 40 else f"{text[:39]}…"


def _list_changed_settings(old_record: DatasetRecord, new_record: DatasetRecord) -> list[dict[str, Any]]:
    """Return the settings that differ between two datasets and may affect a sample, with None where one lacks it."""
    # Flatten both configurations to dotted paths. ``EFFECTS`` classifies the settings, and the kind ``nothing`` marks
    # those that change no result.
    old_values, new_values = (leaves(values(recorded_config(record.config))) for record in (old_record, new_record))
    irrelevant_effects = [effect for effect in EFFECTS if effect.kind == "nothing"]
    return [
        {"setting": path, "before": old_values.get(path), "now": new_values.get(path)}
        for path in {**new_values, **old_values}
        if old_values.get(path) != new_values.get(path)
        and not any(effect.covers(path) for effect in irrelevant_effects)
    ]


def _count_changes(dataset: Path, earlier: Path) -> dict[str, Any]:
    """Count the samples and seconds of both datasets, and the samples that are new or gone, for :func:`compare_builds`."""
    old_samples = _read_sample_hashes(earlier)
    new_samples = _read_sample_hashes(dataset)
    shared_videos = np.intersect1d(old_samples.videos, new_samples.videos)
    counts: dict[str, Any] = {"videos": len(shared_videos)}
    for suffix, change_key, samples, other_samples in (
        ("before", "gone", old_samples, new_samples),
        ("now", "new", new_samples, old_samples),
    ):
        is_in_shared_video = np.isin(samples.video, shared_videos)
        counts |= {
            f"samples_{suffix}": int(is_in_shared_video.sum()),
            f"seconds_{suffix}": round(float(samples.seconds[is_in_shared_video].sum()), 6),
            change_key: int(np.isin(samples.place[is_in_shared_video], other_samples.place, invert=True).sum()),
            f"only_{suffix}": {
                "videos": len(samples.videos) - len(shared_videos),
                "samples": int((~is_in_shared_video).sum()),
                "seconds": round(float(samples.seconds[~is_in_shared_video].sum()), 6),
            },
        }
    return counts


def _read_sample_hashes(dataset: Path) -> _SampleHashes:
    """Read the hashes of a dataset's videos and samples, ignoring photos.

    As in ``what-if``, two samples of a video count as the same if their times and their face track agree.
    """
    no_hashes = np.zeros(0, np.uint64)
    batches = [_SampleHashes(no_hashes, no_hashes, no_hashes, np.zeros(0))]
    for stretches in map(drop_photo_stretches, iter_stretch_batches(dataset)):
        videos = hash_sources(stretches)
        is_kept = pc.equal(stretches["outcome"], "kept")
        sample_stretches = stretches.filter(is_kept)
        position_columns = (
            pc.round(sample_stretches["t0_s"], 3),
            pc.round(sample_stretches["t1_s"], 3),
            pc.fill_null(sample_stretches["lane"], 0),
        )
        place_hashes = hash_texts(
            sample_stretches["dataset"],
            sample_stretches["source_key"],
            *(column.cast(pa.string()) for column in position_columns),
        )
        batches.append(
            _SampleHashes(
                np.unique(videos), videos[is_kept.to_numpy()], place_hashes, sample_stretches["seconds"].to_numpy()
            )
        )
    return _SampleHashes(*map(np.concatenate, zip(*batches, strict=True)))
