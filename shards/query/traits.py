"""Derive the traits of each sample from the ledger: its duration, person, source, head pose, expression, framing and
language.

Quotas and the report of a dataset's composition are based on them. A ledger row with the outcome ``kept`` is a sample,
and a sample's *window* is its range of frames.

These ledger columns are less obvious:

- ``of_clip``: the manifest entry of an additional sample. It is null in an entry's own row.
- ``duplicate_of``: an earlier source with identical bytes.
- ``person_id``, ``may_show``: the person whom the sample shows, or only may show, by the name in the manifest.
- ``shot_run_s``: the longest time for which the entry's main face was followed within one shot.
- ``upscale``: output pixels per source pixel.
"""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, replace
from pathlib import Path
from typing import TYPE_CHECKING, Any

import numpy as np
import numpy.typing as npt
import pyarrow as pa
import pyarrow.compute as pc

from faceloom.array_types import Floats
from faceloom.arrow.nulls import null_where
from faceloom.errors import UserError
from faceloom.shards.dataset import DatasetRecord
from faceloom.shards.decisions import places
from faceloom.shards.format.ledger_columns import MADE_BY_COLUMN
from faceloom.shards.query.assigned_people import (
    UNNAMED_IN_SOURCE,
    assign_people,
    describe_unnamed_people,
    join_evidence,
)
from faceloom.shards.schema import FPS, FRAMES, HEIGHT
from faceloom.shards.side_tables import receipts
from faceloom.shards.side_tables.measures import MeasureRecord, read_block, read_measures

if TYPE_CHECKING:
    from faceloom.shards.contents.table import SampleTable

UNKNOWN = "unknown"

_LANGUAGE_COLUMN = "transcript_language"
_TURNED_DEG = 15
"""The 95th percentile of absolute yaw from which a head counts as turned."""
_FAR_TURNED_DEG = 30
_TILTED_DEG = 15
"""The absolute median pitch from which a head counts as facing up or down."""
_EXPRESSION_BINS = ("weak", "medium", "strong"), (0.65, 1.0)
"""The names of the bins of ``expression_strength``, and the edges between them. See ``bench.strength``."""
_ACTIVITY_BINS = ("calm", "moderate", "lively"), (0.05, 0.08)
"""The names of the bins of ``expression_activity``, and the edges between them."""
_FRAMING_BINS = ("medium shot", "medium close-up", "close-up"), (0.3, 0.5)
"""The names and edges of the bins of the face's height as a fraction of the crop's.

Captions use the same names and edges, but also consider how much of the body is visible.
"""
_TEXT_COLUMNS = (
    *("clip_id", "of_clip", "track", "dataset", "source_key", "duplicate_of", "person_id", "may_show"),
    _LANGUAGE_COLUMN,
    MADE_BY_COLUMN,
)
_NUMBER_COLUMNS = (
    *("t0_s", "t1_s", "analysis_fps", "shot_run_s", "yaw_p95_deg", "pitch_median_deg", "expression_activity"),
    "expression_strength",
    *("face_crop_share", "face_height_px", "upscale", "width_px", "height_px", "picture_clear_px"),
)
_SCHEMA = pa.schema(
    [*((name, pa.string()) for name in _TEXT_COLUMNS), *((name, pa.float64()) for name in _NUMBER_COLUMNS)]
)
COLUMNS = list(dict.fromkeys([*_SCHEMA.names, *receipts.COLUMNS, "outcome", "stretches"]))
"""The ledger columns that are needed to compute the traits."""


@dataclass(frozen=True)
class CategoricalColumn:
    """A dictionary-encoded column, in which sample ``n`` has the value ``names[codes[n]]``."""

    codes: npt.NDArray[np.int32]
    names: pa.Array

    @classmethod
    def from_values(cls, values: pa.Array | pa.ChunkedArray) -> "CategoricalColumn":
        """Encode a column of strings, in which null becomes :data:`UNKNOWN`."""
        texts = values if isinstance(values, pa.ChunkedArray) else pa.chunked_array([values])
        encoded = pc.dictionary_encode(texts.combine_chunks().fill_null(UNKNOWN))
        return cls(encoded.indices.to_numpy(), encoded.dictionary)


@dataclass(frozen=True)
class SampleTraits:
    """The traits of a dataset's kept samples, with one entry per sample in each column.

    Attributes:
        seconds: The duration.
        categories: The columns ``person``, ``source``, ``pose``, ``expression``, ``framing`` and ``language``. If the
            strength of some sample's expression is unknown, there is also ``activity``, which says how much expressions
            change. Samples that may show one person have the same ``person``.
        known: The grounds on which the person was assigned, such as ``named`` (see ``assigned_people.py``).
        track: Identifies one person in one shot, or in one manifest entry if shots were not told apart.
        notes: Messages that say what information is missing, and how to get it.
    """

    clip_id: pa.Array
    seconds: Floats
    categories: Mapping[str, CategoricalColumn]
    known: CategoricalColumn
    track: CategoricalColumn
    clear_px: Floats
    """The clarity of the face in pixels (``picture_clear_px``), or NaN without the measure ``picture``."""
    notes: tuple[str, ...] = ()

    def __len__(self) -> int:
        return len(self.seconds)

    def take(self, rows: npt.NDArray[np.int64] | npt.NDArray[np.bool_]) -> "SampleTraits":
        """Return the traits of the samples that are selected by indices or by a mask."""

        def take_rows(category: CategoricalColumn) -> CategoricalColumn:
            return replace(category, codes=category.codes[rows])

        return SampleTraits(
            self.clip_id.take(pa.array(np.arange(len(self))[rows])),
            self.seconds[rows],
            {name: take_rows(category) for name, category in self.categories.items()},
            take_rows(self.known),
            take_rows(self.track),
            self.clear_px[rows],
            self.notes,
        )

    def mask_samples(self, sample_ids: pa.Array | pa.ChunkedArray) -> npt.NDArray[np.bool_]:
        """Return a mask of the samples whose id is in ``sample_ids``."""
        return np.asarray(pc.is_in(self.clip_id, sample_ids).to_numpy(zero_copy_only=False), bool)


@dataclass(frozen=True)
class LedgerSamples:
    """The traits that follow from the kept rows of a ledger alone, with one entry per sample in each column.

    Attributes:
        rows: The kept rows.
        categories: All categories except the person, which depends on other rows.
        source: The source as ``DATASET/SOURCE_KEY``. An identical file counts as the earlier one.
        name: The person's name as ``DATASET/NAME``, or else that of a person whom the sample may show, or null.
        named: Whether ``name`` is stated for the sample itself, and not only as a possibility.
        lacks_strength: Whether any of the rows has no ``expression_strength``. Only then is ``activity`` a category of
            the dataset.
    """

    rows: pa.Table
    seconds: Floats
    categories: Mapping[str, CategoricalColumn]
    source: pa.ChunkedArray
    track: pa.ChunkedArray
    name: pa.ChunkedArray
    named: pa.ChunkedArray
    lacks_strength: bool

    def select_identity(self) -> pa.Table:
        """Return the columns from which the evidence for each sample's person is joined."""
        source = self.source.fill_null(UNKNOWN)
        return pa.table({"source": source, "track": self.track, "name": self.name, "named": self.named})


def read_traits(root: Path, record: DatasetRecord) -> SampleTraits:
    """Read the traits of all samples that are kept and not taken down. Raise :class:`UserError` if a file cannot be read."""
    return compute_traits(root, record, ledger_fragments(root, COLUMNS))


def mask_matching_samples(
    table: "SampleTable", traits: SampleTraits, where: str | None, *, may_be_none: bool = False, is_saved: bool = False
) -> npt.NDArray[np.bool_]:
    """Return a mask of the samples that meet an SQL condition, or of all samples if ``where`` is None.

    Args:
        may_be_none: Whether it is acceptable that no sample meets the condition.
        is_saved: Whether the condition was accepted earlier, so that it may name people who have left the dataset.

    Raises:
        UserError: If the condition is invalid, or if no sample meets it and that is not acceptable.
    """
    if where is None:
        return np.ones(len(traits), bool)
    from faceloom.shards.query.where import select_ids  # DuckDB is slow to import

    is_match = traits.mask_samples(select_ids(table, where, is_saved=is_saved)) if len(traits) else np.zeros(0, bool)
    if not (is_match.any() or may_be_none):
        raise UserError(f"no sample satisfies the condition: {where}")
    return is_match


def ledger_fragments(root: Path, columns: list[str] | None = None) -> Iterable[pa.Table]:
    """Iterate over the fragments of a dataset's ledger, each with those of ``columns`` that it has."""
    return (rows for _, rows in places.iter_ledger_fragments(root, columns))


def compute_traits(root: Path, record: DatasetRecord, fragments: Iterable[pa.Table]) -> SampleTraits:
    """Compute the traits of all samples that are kept and not taken down, from ledger fragments that the caller supplies."""
    measures, language_notes = find_language_measures(root, record)
    languages = (
        pa.concat_tables(
            read_block(root, measure, block).select(["clip_id", _LANGUAGE_COLUMN])
            for block in range(len(measure.parts))
        )
        for measure in measures
    )
    samples = extract_ledger_samples(fragments, receipts.read_takedown_keys(root), record, languages)
    people = assign_people(join_evidence(root, samples.select_identity()))
    known = CategoricalColumn.from_values(people["known"])
    notes = [describe_unnamed_people(root)] if UNNAMED_IN_SOURCE in known.names.to_pylist() else []
    categories = {"person": CategoricalColumn.from_values(people["person"]), **samples.categories}
    if not samples.lacks_strength:
        del categories["activity"]
    return SampleTraits(
        clip_id=samples.rows["clip_id"].combine_chunks(),
        seconds=samples.seconds,
        categories=categories,
        known=known,
        track=CategoricalColumn.from_values(samples.track),
        clear_px=np.asarray(samples.rows["picture_clear_px"].to_numpy(), np.float64),
        notes=(*notes, *language_notes),
    )


def extract_ledger_samples(
    fragments: Iterable[pa.Table],
    taken_down: receipts.TakedownKeys,
    record: DatasetRecord,
    languages: Iterable[pa.Table],
) -> LedgerSamples:
    """Extract the kept samples from ledger fragments, with all their traits except the person.

    Args:
        taken_down: The footage to leave out.
        languages: The values of the measures from :func:`find_language_measures`. They override the ledger's languages,
            and later tables override earlier ones.
    """
    config = record.config
    rows, stretches = _collect_kept_rows(fragments, taken_down)
    is_older = rows[MADE_BY_COLUMN].is_null().to_numpy() & (record.has_former_angles and bool(record.runs))
    numbers = {name: np.asarray(rows[name].to_numpy(), np.float64) for name in _NUMBER_COLUMNS}
    source = _prefix_with_dataset(rows, pc.coalesce(rows["duplicate_of"], rows["source_key"]))
    stated_name, possible_name = (_prefix_with_dataset(rows, rows[name]) for name in ("person_id", "may_show"))
    language = _replace_empty_with_null(rows[_LANGUAGE_COLUMN])
    for values in languages:
        measured_language = values[_LANGUAGE_COLUMN].take(
            pc.index_in(rows["clip_id"], values["clip_id"].combine_chunks())
        )
        language = pc.coalesce(_replace_empty_with_null(measured_language), language)
    return LedgerSamples(
        rows,
        seconds=_compute_durations(rows, numbers, stretches, config),
        categories={
            "source": CategoricalColumn.from_values(source),
            "pose": _classify_pose(numbers["yaw_p95_deg"], numbers["pitch_median_deg"], is_older),
            "expression": _bin_values(numbers["expression_strength"], *_EXPRESSION_BINS),
            "activity": _bin_values(numbers["expression_activity"], *_ACTIVITY_BINS),
            "framing": _bin_values(_compute_face_fraction(numbers, config), *_FRAMING_BINS),
            "language": CategoricalColumn.from_values(language),
        },
        source=source,
        track=pc.coalesce(rows["track"], rows["of_clip"], rows["clip_id"]),
        name=pc.coalesce(stated_name, possible_name),
        named=stated_name.is_valid(),
        lacks_strength=bool(np.isnan(numbers["expression_strength"]).any()),
    )


def find_language_measures(root: Path, record: DatasetRecord) -> tuple[list[MeasureRecord], list[str]]:
    """Return the usable measures that give the language of samples, and notes on the measures that lack some languages."""
    usable_measures = []
    notes = []
    for measure in read_measures(root):
        if not any(column.name == _LANGUAGE_COLUMN and column.kind == "text" for column in measure.columns):
            continue
        if reason := measure.explain_unusable(record):
            notes.append(f"some languages are not known: {reason}")

        # A measure without a declaration is an imported table, which only has to be complete. Computed values must also
        # have been made for this dataset, although videos may have been added or removed since.
        if measure.complete and measure.parts and (measure.declaration is None or measure.matches_dataset(record)):
            usable_measures.append(measure)
    return usable_measures, notes


def _collect_kept_rows(fragments: Iterable[pa.Table], taken_down: receipts.TakedownKeys) -> tuple[pa.Table, pa.Table]:
    """Collect the kept rows of ledger fragments, and the durations of their stretches.

    Returns:
        The kept rows that are not taken down, with null for missing columns, and a table with the ``seconds`` of each
        ``sample`` that a stretch names. Stretches are read from all rows, because their manifest entry's own row need
        not be kept.
    """
    tables = [_SCHEMA.empty_table()]
    stretches = [pa.schema([("sample", pa.string()), ("seconds", pa.float64())]).empty_table()]
    for fragment in fragments:
        column_names = fragment.column_names
        if "stretches" in column_names:
            flat_stretches = pc.list_flatten(fragment["stretches"])
            sample, start, end = (pc.struct_field(flat_stretches, name) for name in ("sample", "t0_s", "t1_s"))
            stretches.append(pa.table({"sample": sample, "seconds": pc.subtract(end, start)}).drop_null())
        needed_columns = fragment.select(
            [name for name in column_names if name in _SCHEMA.names or name in receipts.COLUMNS]
        )
        kept_rows = taken_down.without(needed_columns.filter(pc.equal(fragment["outcome"], "kept")))
        columns = [
            kept_rows[field.name] if field.name in column_names else pa.nulls(len(kept_rows), field.type)
            for field in _SCHEMA
        ]
        tables.append(pa.table(columns, _SCHEMA))
    return pa.concat_tables(tables), pa.concat_tables(stretches)


def _compute_durations(
    rows: pa.Table, numbers: Mapping[str, Floats], stretches: pa.Table, config: Mapping[str, Any]
) -> Floats:
    """Return the duration of each sample in seconds, from the best information available.

    In order of preference, that is its stretch, the configured duration of exported clips (only for rows without a
    track), its own time span (only for additional samples), and the configured window length, limited by the shot.
    """
    stretch_index = pc.index_in(rows["clip_id"], stretches["sample"].combine_chunks())
    stretch_s = stretches["seconds"].take(stretch_index).to_numpy()
    # Only an additional sample has a time span of its own in its row.
    span_s = np.where(rows["of_clip"].is_valid().to_numpy(), numbers["t1_s"] - numbers["t0_s"], np.nan)
    # The duration of exported clips applies only to rows without a track. A row with a track but no stretch, as in a
    # repack, falls back on its own span or on the window length.
    export_s = np.where(rows["track"].is_valid().to_numpy(), np.nan, config.get("export", {}).get("seconds", 0))
    window_s = config.get("window", {}).get("frames", FRAMES) / np.nan_to_num(numbers["analysis_fps"], nan=FPS)
    seconds = np.fmin(window_s, numbers["shot_run_s"])

    # Each later candidate overrides the earlier ones, except where it is NaN or 0.
    for preferred_s in (span_s, export_s, stretch_s):
        seconds = np.where(preferred_s > 0, preferred_s, seconds)
    return np.asarray(seconds, np.float64)


def _replace_empty_with_null(texts: pa.ChunkedArray) -> pa.ChunkedArray:
    """Return the strings with each empty one replaced by null."""
    return null_where(pc.equal(texts, ""), texts)


def _prefix_with_dataset(rows: pa.Table, names: pa.ChunkedArray) -> pa.ChunkedArray:
    """Return each name as ``DATASET/NAME``, because it is unique only within its dataset. Empty names become null."""
    return pc.binary_join_element_wise(rows["dataset"].fill_null(""), _replace_empty_with_null(names), "/")


def _classify_pose(yaw: Floats, pitch: Floats, is_older: npt.NDArray[np.bool_]) -> CategoricalColumn:
    """Classify each sample's head pose from its yaw and pitch in degrees. A turn takes precedence over facing up or down.

    Args:
        is_older: Marks the samples whose head angles were measured in another way than those of the dataset's later
            runs. These samples get classes of their own, such as "turned (older)".
    """
    cases = {
        UNKNOWN: np.isnan(yaw),
        "turned far": yaw >= _FAR_TURNED_DEG,
        "turned": yaw >= _TURNED_DEG,
        "up or down": np.abs(pitch) >= _TILTED_DEG,
    }
    codes = np.select(list(cases.values()), list(range(len(cases))), len(cases))
    names = [*cases, "frontal"]
    if is_older.any():
        codes += (len(names) - 1) * (is_older & ~cases[UNKNOWN])
        names += [f"{name} (older)" for name in names[1:]]
    return CategoricalColumn(codes.astype(np.int32), pa.array(names))


def _bin_values(values: Floats, names: tuple[str, ...], edges: tuple[float, ...]) -> CategoricalColumn:
    """Sort values into named bins. A value on an edge belongs to the higher bin, and NaN becomes :data:`UNKNOWN`."""
    codes = np.where(np.isnan(values), len(names), np.searchsorted(edges, values, side="right"))
    return CategoricalColumn(codes.astype(np.int32), pa.array([*names, UNKNOWN]))


def _compute_face_fraction(numbers: Mapping[str, Floats], config: Mapping[str, Any]) -> Floats:
    """Return the height of each sample's face as a fraction of the height of its crop.

    Where the ledger lacks this value, the crop's height is derived from ``upscale``. With several export sizes, the
    result is then NaN unless all plausible sizes give the same framing.
    """
    face_height_px = numbers["face_height_px"]
    upscale = numbers["upscale"]
    derived_fraction = face_height_px * upscale / HEIGHT
    if sizes := config.get("export", {}).get("sizes"):
        # The ledger does not say which export size a sample got. A size is plausible if its crop has a whole number of
        # pixel rows and lies within the frame.
        fractions = []
        for width, height in sizes:
            crop_height_px = height / upscale
            fits_frame = (np.round(crop_height_px) <= numbers["height_px"]) & (
                width / upscale <= numbers["width_px"] + 1
            )
            fractions.append(
                np.where(
                    fits_frame & (np.abs(crop_height_px - np.round(crop_height_px)) < 1e-6),
                    face_height_px / crop_height_px,
                    np.nan,
                )
            )
        min_fraction = np.fmin.reduce(fractions)
        max_fraction = np.fmax.reduce(fractions)
        is_same_bin = np.searchsorted(_FRAMING_BINS[1], min_fraction, side="right") == np.searchsorted(
            _FRAMING_BINS[1], max_fraction, side="right"
        )
        derived_fraction = np.where(is_same_bin, min_fraction, np.nan)
    return np.where(np.isnan(numbers["face_crop_share"]), derived_fraction, numbers["face_crop_share"])
