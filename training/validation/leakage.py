"""Detect data leakage between the training data and the held-out validation data.

Validation says little about new faces if the model was trained on the same people. This module looks for four kinds of
overlap: the same person, the same source video, a copy of the same footage, and a similar face. A new run has
already excluded the held-out footage from its own data, and is refused if it starts from a run that was trained on that
footage. The notes concern what may be intended: the same person in other footage.

A *build* is a dataset that was made from footage, and a *repack* is a copy of some or all of its samples. The unit of
comparison is the face track, with all its samples. A *signature* is a track's stored fingerprint for finding copies and
similar faces. A dataset's checksum changes when it grows or footage is removed, and each such version is a *state*. A
run's *lineage* lists the samples that it used, and those on which the runs that it started from were trained.
"""

from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from functools import cached_property
from pathlib import Path
from typing import Any

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from faceloom.duplicates.copies import find_links
from faceloom.duplicates.groups import MIN_SIMILARITY, codes_of, read_kept_tracks
from faceloom.duplicates.people import alike
from faceloom.errors import UserError
from faceloom.host.messages.plural import pluralize
from faceloom.lineage.faces import find_lookalike_tracks
from faceloom.lineage.originals import UNREADABLE, find_originals, list_original_states, list_state_ids
from faceloom.lineage.outdated import find_changes
from faceloom.lineage.uses import DatasetUse, hash_samples, list_uses, read_uses
from faceloom.people.sources import list_sample_people
from faceloom.shards.dataset import DatasetRecord
from faceloom.shards.format.source_identity import identify_sources
from faceloom.shards.side_tables.people_of_samples import has_people
from faceloom.shards.side_tables.signatures import gather_signatures

_SPLIT_ADVICE = "build one dataset from all the footage, and split it with --hold-out-people"


@dataclass(frozen=True)
class _SampleSet:
    """The face tracks on one side of a comparison.

    Attributes:
        name: How notes refer to these tracks.
        root: The dataset from which people and signatures are read. For a repack, this is the original build if it exists.
        clips: Rows of :func:`read_kept_tracks`, one per face track.
    """

    name: str
    root: Path
    clips: pa.Table

    @cached_property
    def tracks(self) -> pa.Table:
        """One row per face track, with its ``clip_id``, its ``source``, and its person's ``person`` id and ``name``."""
        return list_sample_people(self.root, self.clips).append_column("clip_id", self.clips["clip_id"])

    @cached_property
    def version_checksums(self) -> set[str]:
        """The checksum prefixes of all versions of this dataset, and of the datasets that it was copied from.

        Two datasets that share one come from the same build. The set is empty if the dataset's record is unreadable.
        """
        with suppress(UserError):
            record = DatasetRecord.load(self.root)
            return {*list_state_ids(record), *list_original_states(record.config)}
        return set()


def list_lineage_notes(run: Path, data: Sequence[Path], held_out: Path | None) -> list[str]:
    """Return the warnings about a training run's datasets.

    They report repacked datasets that are out of date, and held-out people who occur in the training data of this run or
    of an earlier run that it started from.

    Args:
        run: The folder of the training run.
        data: The training datasets.
        held_out: The validation dataset, if there is one.
    """
    roots = [*dict.fromkeys(filter(None, [*data, held_out]))]
    notes = [find_changes(root).describe() for root in roots]
    try:
        if held_out is not None:
            notes.extend(_iter_overlap_notes(read_uses(run, roots, include_rehearsals=True), roots, held_out))
    except UNREADABLE as error:
        notes.append(f"note: the people of {held_out} may have been trained on; they could not be compared: {error}")
    return [*filter(None, notes)]


def refuse_learned_validation_footage(record: Mapping[str, Any], data: Sequence[Path], held_out: Path) -> None:
    """Raise :class:`UserError` if a new run would validate on footage on which an earlier run has trained its weights.

    Args:
        record: The run's future ``run.json``, with the checkpoint that it starts from.
    """
    roots = [*dict.fromkeys([*data, held_out])]
    learned = None
    # The run's notes report data that cannot be read.
    with suppress(*UNREADABLE):
        for parent, val_set, train_sets in _iter_comparisons(list_uses(record, roots), roots, held_out):
            if parent and (found_sets := [*filter(None, train_sets)]) and _shares_footage(val_set, found_sets):
                learned = parent
                break
    if learned:
        raise UserError(
            f"the earlier run {learned} was trained on footage that this run holds out of {held_out}, so validation "
            "would overrate the model; pass --held-out with other footage, --hold-out-people 0, or no --from"
        )


def _shares_footage(val_set: _SampleSet, train_sets: Sequence[_SampleSet]) -> bool:
    """Return whether a validation set has a source video or a duplicate in common with a training set."""
    # The three tests look for shared source videos (the second count), for equal track ids within one build, and for
    # tracks whose signatures show copied footage (the first result).
    return bool(
        _count_shared_people_and_sources(val_set, train_sets)[1]
        or any(
            pc.any(pc.is_in(val_set.clips["clip_id"], train_set.clips["clip_id"].combine_chunks())).as_py()
            for train_set in train_sets
            if val_set.version_checksums & train_set.version_checksums
        )
        or _find_signature_matches([val_set, *train_sets])[0]
    )


def _iter_overlap_notes(uses: Sequence[DatasetUse], roots: Sequence[Path], held_out: Path) -> Iterator[str | None]:
    """Yield notes on what the validation data shares with the training data of this run and of each earlier run.

    A comparison that finds nothing yields None. Training data that cannot be found gets a note of its own.
    """
    for parent, val_set, train_sets in _iter_comparisons(uses, roots, held_out):
        train_label = f"the data of the earlier run {parent}" if parent else "the training data"
        yield _describe_overlap(
            val_set,
            [*filter(None, train_sets)],
            train_label,
            "to measure that, start a run without --from" if parent else _SPLIT_ADVICE,
        )
        if not all(train_sets):
            yield f"note: the people of {val_set.name} may have been trained on: {train_label} was not found"


def _iter_comparisons(
    uses: Sequence[DatasetUse], roots: Sequence[Path], held_out: Path
) -> Iterator[tuple[str | None, _SampleSet, list[_SampleSet | None]]]:
    """Pair the validation samples with the training samples of this run, and then of each earlier run.

    Args:
        uses: The run's lineage. Each entry lists the samples of one dataset that were used for training or validation.
            Its ``parent`` names the earlier run that used them, and is None for the current run.
        roots: The datasets of the current run.
        held_out: The validation dataset. All of it is compared if the lineage does not identify the samples.

    Yields:
        The earlier run or None, the validation set, and the training sets, with None for each that was not found.
    """
    # A resumed run may have changed its validation data, so take the latest entry.
    *_, val_use = (use for use in uses if not use.is_training)
    search_paths = [*roots, *val_use.locate(roots)]
    val_set = _load_used_tracks(val_use, search_paths) or _load_dataset_tracks(held_out)
    current_uses = [use for use in uses if use.is_training and not use.parent]

    # `split_uses` are the training halves of the dataset that also supplies the validation samples. They are not
    # compared, because the split has already reported its own overlap. `states[0]` is a dataset's state when the run
    # began, so equal values mean the same dataset.
    split_uses = [
        use for use in current_uses if use.states[0] == val_use.states[0] and _get_shared_fraction(use, val_use) == 0
    ]
    # Skip an earlier run's data if the current run also trains on all of it.
    earlier_uses = [
        use for use in uses if use.parent and all(_get_shared_fraction(use, other) != 1 for other in current_uses)
    ]
    if (
        earlier_uses
        and split_uses
        and (train_half := _load_used_tracks(split_uses[0], search_paths))
        and _count_shared_people_and_sources(val_set, [train_half])[0]
    ):
        # The two halves share a person (the first count), which the split has already told the user. Report an earlier
        # run only if it may have trained on the validation samples themselves.
        earlier_uses = [use for use in earlier_uses if _get_shared_fraction(use, val_use) != 0]

    train_uses = [use for use in (*current_uses, *earlier_uses) if use not in split_uses]
    for parent in dict.fromkeys(use.parent for use in train_uses):
        yield parent, val_set, [_load_used_tracks(use, search_paths) for use in train_uses if use.parent == parent]


def _get_shared_fraction(use: DatasetUse, other: DatasetUse) -> float | None:
    """Return the fraction of the samples of ``use`` that are also in ``other``.

    Returns None if either list of samples is unknown, or if they come from different builds.
    """
    if use.samples is None or other.samples is None or set(use.states).isdisjoint(other.states):
        return None
    return int(np.isin(use.samples, other.samples).sum()) / max(len(use.samples), 1)


def _load_dataset_tracks(root: Path) -> _SampleSet:
    """Load all kept face tracks of a dataset, and locate its original build if the dataset is a copy."""
    tracks = read_kept_tracks(root)
    with suppress(*UNREADABLE):
        if originals := [*find_originals(root, DatasetRecord.load(root))]:
            return _SampleSet(str(root), originals[-1], tracks)
    return _SampleSet(str(root), root, tracks)


def _load_used_tracks(use: DatasetUse, search_paths: Sequence[Path]) -> _SampleSet | None:
    """Load the face tracks that a run used, or return None if its samples are unknown or its dataset cannot be found.

    The tracks are read from the original build if it still exists, because that has the face embeddings and the current
    person ids.
    """
    if use.samples is None or not (roots := [*use.locate(search_paths)]):
        return None
    used_hashes = use.samples

    def select_used(rows: pa.Table) -> pa.Table:
        hashes = hash_samples(rows["clip_id"].to_pylist())
        # `used_hashes` is sorted, so a hash occurs in it exactly when its left and right insertion points differ.
        return rows.filter(used_hashes.searchsorted(hashes, "right") > used_hashes.searchsorted(hashes))

    # The first root is the dataset that the user named, and the last one is the original build.
    return _SampleSet(str(roots[0]), roots[-1], read_kept_tracks(roots[-1], select=select_used))


def _describe_overlap(
    val_set: _SampleSet, train_sets: Sequence[_SampleSet], train_label: str, advice: str
) -> str | None:
    """Return a note on what ``val_set`` shares with ``train_sets``, or None if there is nothing to report.

    The note calls the training sets ``train_label``, and ends with ``advice`` if an overlap was found.
    """
    if not train_sets:
        return None
    num_copies, similar_clip_ids, signatures_compared = _find_signature_matches([val_set, *train_sets])

    # Person ids are only comparable within one build. Across builds, compare the face embeddings instead.
    uncompared_names = []
    for train_set, was_compared in zip(train_sets, signatures_compared, strict=True):
        if val_set.version_checksums.isdisjoint(train_set.version_checksums):
            if (
                matches := find_lookalike_tracks(val_set.root, val_set.tracks, train_set.root, train_set.tracks)
            ) is not None:
                similar_clip_ids |= matches
            elif not was_compared:
                uncompared_names.append(train_set.name)

    num_people, num_sources = _count_shared_people_and_sources(val_set, train_sets)
    counts = (
        (num_people, "person", "people"),
        (num_sources, "source video", "source videos"),
        (num_copies, "duplicate segment", "duplicate segments"),
        (len(similar_clip_ids), "segment with a similar face", "segments with similar faces"),
    )
    if phrases := [pluralize(count, singular, plural) for count, singular, plural in counts if count]:
        summary = " and ".join([*filter(None, [", ".join(phrases[:-1])]), phrases[-1]])
        return (
            f"note: {val_set.name} shares {summary} with {train_label}, so its losses and videos do not show how the "
            f"model performs on new faces; {advice}"
        )
    if uncompared_names:
        return (
            f"note: the people of {val_set.name} may have been trained on: their faces could not be compared with those "
            f"of {', '.join(uncompared_names)}; the comparison needs both build folders, made with the same people.model"
        )
    return None


def _find_signature_matches(sample_sets: Sequence[_SampleSet]) -> tuple[int, set[str], list[bool]]:
    """Find copied footage and similar faces by comparing the stored signatures of the face tracks.

    Args:
        sample_sets: The validation set, followed by the training sets.

    Returns:
        The number of validation tracks that have a copy in a training set, the ids of the validation tracks with a
        similar face in a training set, and for each training set whether its faces could be compared at all.
    """
    tracks = pa.concat_tables(sample_set.clips for sample_set in sample_sets)
    clip_ids = [sample_set.clips["clip_id"].combine_chunks() for sample_set in sample_sets]
    similar_clip_ids: set[str] = set()
    was_compared = np.zeros(len(sample_sets), bool)
    # Signature i belongs to row `order[i]` of `tracks`.
    with gather_signatures([sample_set.root for sample_set in sample_sets], clip_ids) as (signatures, order):
        set_index = np.repeat(np.arange(len(sample_sets)), [*map(len, clip_ids)])[order]
        is_val = set_index == 0

        # A link joins a validation track and a training track, `a` and `b` in either order, that show the same footage.
        # Tracks of the same video are not compared.
        links = find_links(signatures, codes_of(pa.chunked_array([identify_sources(tracks)]))[order], is_val)
        copied_tracks = {link.a if is_val[link.a] else link.b for link in links}
        # Face embeddings are grouped by their size, and can only be compared within a group.
        for indices, embeddings in signatures.persons.values():
            is_val_face = is_val[indices]
            similar = indices[is_val_face][alike(embeddings[is_val_face], embeddings[~is_val_face], MIN_SIMILARITY)]
            similar_clip_ids.update(clip_ids[0].take(order[similar]).to_pylist())
            was_compared[set_index[indices]] |= is_val_face.any()
    return len(copied_tracks), similar_clip_ids, was_compared[1:].tolist()


def _count_shared_people_and_sources(val_set: _SampleSet, train_sets: Sequence[_SampleSet]) -> tuple[int, int]:
    """Return how many people and how many source videos occur in both the validation set and a training set."""
    val_tracks = val_set.tracks
    train_tracks = pa.concat_tables(train_set.tracks for train_set in train_sets)

    # A person is shared if either the name or the id that face clustering gave occurs on both sides.
    matches = (
        pc.is_in(val_tracks[column], train_tracks[column].combine_chunks(), skip_nulls=True)
        for column in ("name", "person")
    )
    shared_tracks = val_tracks.filter(pc.or_(*matches))

    shared_sources: set[str] = set()
    for train_set in train_sets:
        # Two builds may give one name to different videos, so compare the sources' full identities.
        identities = identify_sources(pa.concat_tables([val_set.clips, train_set.clips]))
        val_identities = identities[: len(val_tracks)]
        is_shared = pc.is_in(val_identities, identities[len(val_tracks) :])

        # If people were identified before the split, one video may rightly give different people to each side. It then
        # counts as shared only if one of its tracks has no person id.
        if (
            has_people(val_set.root)
            and has_people(train_set.root)
            and val_set.version_checksums & train_set.version_checksums
        ):
            has_no_person = pa.concat_tables([val_tracks, train_set.tracks])["person"].is_null()
            is_shared = pc.and_(is_shared, pc.is_in(val_identities, identities.filter(has_no_person)))
        shared_sources.update(val_tracks["source"].filter(is_shared).to_pylist())
    return len(pc.unique(pc.coalesce(shared_tracks["name"], shared_tracks["person"]))), len(shared_sources)
