"""What the ledger says about each sample: duration, person, source, head pose, expression, framing and language."""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

import numpy as np
import numpy.typing as npt
import pyarrow as pa
import pyarrow.compute as pc

from faceloom._arrow.nulls import null_unless, null_where
from faceloom.errors import UserError
from faceloom.host._commands import quote_path
from faceloom.shards._contents.table import SampleTable
from faceloom.shards._decisions import places
from faceloom.shards._side_tables import receipts
from faceloom.shards._side_tables.measures import MeasureRecord, read_measures, read_part
from faceloom.shards._side_tables.people import COLUMNS as PEOPLE_COLUMNS
from faceloom.shards._side_tables.people import join_people_columns, read_people
from faceloom.shards._side_tables.people_of_samples import has_people, read_reviewed_tracks
from faceloom.shards._side_tables.relations import read_relations_table, related
from faceloom.shards.dataset import DatasetRecord
from faceloom.shards.schema import FPS, FRAMES, HEIGHT

UNKNOWN = "unknown"
PERSON_NAMED, PERSON_RECOGNISED, PERSON_MAY_SHOW, UNNAMED_IN_GROUP, UNNAMED_IN_SOURCE = (
    "named",
    "recognised",
    "may show",
    "unnamed, group",
    "unnamed, in",
)
"""How much is known of a sample's person."""

_LANGUAGE = "transcript_language"
_TURNED_DEG = 15
_FAR_TURNED_DEG = 30
_TILTED_DEG = 15
_EXPRESSION_BINS = ("weak", "medium", "strong"), (0.65, 1.0)  # see bench.strength
_ACTIVITIES = ("calm", "moderate", "lively"), (0.05, 0.08)
_FRAMINGS = ("medium shot", "medium close-up", "close-up"), (0.3, 0.5)  # as in captions
_TEXTS = (
    *("clip_id", "of_clip", "track", "dataset", "source_key", "duplicate_of", "person_id", "may_show"),
    _LANGUAGE,
)
_NUMBERS = (
    *("t0_s", "t1_s", "analysis_fps", "shot_run_s", "yaw_p95_deg", "pitch_median_deg", "expression_activity"),
    "expression_strength",
    *("face_crop_share", "face_height_px", "upscale", "width_px", "height_px", "picture_clear_px"),
)
_SCHEMA = pa.schema([*((name, pa.string()) for name in _TEXTS), *((name, pa.float64()) for name in _NUMBERS)])
COLUMNS = list(dict.fromkeys([*_SCHEMA.names, *receipts.COLUMNS, "outcome", "stretches"]))
"""What is read of the ledger."""
_Floats = npt.NDArray[np.float64]


@dataclass(frozen=True)
class CategoricalColumn:
    """Sample ``n`` has the value ``names[codes[n]]``."""

    codes: npt.NDArray[np.int32]
    names: pa.Array

    @classmethod
    def from_values(cls, values: pa.Array | pa.ChunkedArray) -> "CategoricalColumn":
        """The category of these texts; null is :data:`UNKNOWN`."""
        texts = values if isinstance(values, pa.ChunkedArray) else pa.chunked_array([values])
        encoded = pc.dictionary_encode(texts.combine_chunks().fill_null(UNKNOWN))
        return cls(encoded.indices.to_numpy(), encoded.dictionary)


@dataclass(frozen=True)
class SampleTraits:
    """The kept samples of a dataset. ``categories`` has person, source, pose, expression, framing and language.

    If the dataset does not measure the strength of expressions, it also has activity: how much they change.

    Samples that may show one person have the same ``person``, and ``known`` says on what grounds. ``track`` is one person in
    one shot, or in one clip if shots were not told apart. ``notes`` say what is missing, and how to get it.
    """

    clip_id: pa.Array
    seconds: _Floats
    categories: Mapping[str, CategoricalColumn]
    known: CategoricalColumn
    track: CategoricalColumn
    clear_px: _Floats
    """NaN without the measure ``picture``."""
    notes: tuple[str, ...] = ()

    def __len__(self) -> int:
        return len(self.seconds)

    def take(self, rows: npt.NDArray[np.int64] | npt.NDArray[np.bool_]) -> "SampleTraits":
        """Only these samples, given by their numbers or by a mask."""

        def some(category: CategoricalColumn) -> CategoricalColumn:
            return replace(category, codes=category.codes[rows])

        return SampleTraits(
            self.clip_id.take(pa.array(np.arange(len(self))[rows])),
            self.seconds[rows],
            {name: some(category) for name, category in self.categories.items()},
            some(self.known),
            some(self.track),
            self.clear_px[rows],
            self.notes,
        )

    def mask_clips(self, clips: pa.Array | pa.ChunkedArray) -> npt.NDArray[np.bool_]:
        """Which samples have one of these ids."""
        return np.asarray(pc.is_in(self.clip_id, clips).to_numpy(zero_copy_only=False), bool)


@dataclass(frozen=True)
class LedgerSamples:
    """What the kept ``rows`` of a ledger say by themselves. ``categories`` lacks the person, who depends on other rows.

    ``name`` is that of the person if the sample is ``named``, or else of one that it may show.
    """

    rows: pa.Table
    seconds: _Floats
    categories: Mapping[str, CategoricalColumn]
    source: pa.ChunkedArray
    track: pa.ChunkedArray
    name: pa.ChunkedArray
    named: pa.ChunkedArray


def read_traits(root: Path, record: DatasetRecord) -> SampleTraits:
    """The traits of all samples that are kept and not taken down. Raises :class:`UserError` if a file cannot be read."""
    return compute_traits(root, record, ledger_fragments(root, COLUMNS))


def mask_matching_samples(
    table: SampleTable, traits: SampleTraits, where: str | None, *, may_be_none: bool = False
) -> npt.NDArray[np.bool_]:
    """Which samples meet the condition, if there is one. Raises :class:`UserError` if it is not valid, or if none does."""
    if where is None:
        return np.ones(len(traits), bool)
    from faceloom.shards._selecting.where import select_ids  # DuckDB is slow to import

    meet = traits.mask_clips(select_ids(table, where, "not_dropped")) if len(traits) else np.zeros(0, bool)
    if not (meet.any() or may_be_none):
        raise UserError(f"no kept clip meets: {where}")
    return meet


def ledger_fragments(root: Path, columns: list[str] | None = None) -> Iterable[pa.Table]:
    """The fragments of the ledger, with those of ``columns`` that they have."""
    return (rows for _, rows in places.iter_ledger_fragments(root, columns))


def compute_traits(root: Path, record: DatasetRecord, fragments: Iterable[pa.Table]) -> SampleTraits:
    """Like :func:`read_traits`, for a ledger that is read already."""
    measures, unfinished = find_language_measures(root, record)
    languages = (
        pa.concat_tables(read_part(root, each, part).select(["clip_id", _LANGUAGE]) for part in range(len(each.parts)))
        for each in measures
    )
    samples = extract_ledger_samples(fragments, receipts.kept_out(root), record.config, languages)
    person, known, notes = _people(root, samples)
    return SampleTraits(
        clip_id=samples.rows["clip_id"].combine_chunks(),
        seconds=samples.seconds,
        categories={"person": CategoricalColumn.from_values(person), **samples.categories},
        known=known,
        track=CategoricalColumn.from_values(samples.track),
        clear_px=np.asarray(samples.rows["picture_clear_px"].to_numpy(), np.float64),
        notes=(*notes, *unfinished),
    )


def extract_ledger_samples(
    fragments: Iterable[pa.Table],
    taken_down: receipts.KeptOut,
    config: Mapping[str, Any],
    languages: Iterable[pa.Table],
) -> LedgerSamples:
    """The samples in ``fragments``. ``languages`` are the values of the :func:`find_language_measures`."""
    rows, stretches = _kept(fragments, taken_down)
    numbers = {name: np.asarray(rows[name].to_numpy(), np.float64) for name in _NUMBERS}
    source = _within_dataset(rows, pc.coalesce(rows["duplicate_of"], rows["source_key"]))
    named, maybe = (_within_dataset(rows, rows[name]) for name in ("person_id", "may_show"))
    language = _filled(rows[_LANGUAGE])
    for values in languages:
        later = values[_LANGUAGE].take(pc.index_in(rows["clip_id"], values["clip_id"].combine_chunks()))
        language = pc.coalesce(_filled(later), language)
    return LedgerSamples(
        rows,
        seconds=_seconds(rows, numbers, stretches, config),
        categories={
            "source": CategoricalColumn.from_values(source),
            "pose": _pose(numbers["yaw_p95_deg"], numbers["pitch_median_deg"]),
            "expression": _binned(numbers["expression_strength"], *_EXPRESSION_BINS),
            **({} if _has_strength(config) else {"activity": _binned(numbers["expression_activity"], *_ACTIVITIES)}),
            "framing": _binned(_face_share(numbers, config), *_FRAMINGS),
            "language": CategoricalColumn.from_values(language),
        },
        source=source,
        track=pc.coalesce(rows["track"], rows["of_clip"], rows["clip_id"]),
        name=pc.coalesce(named, maybe),
        named=named.is_valid(),
    )


def find_language_measures(root: Path, record: DatasetRecord) -> tuple[list[MeasureRecord], list[str]]:
    """The measures that say which language a sample has, and notes on those that lack some."""
    usable = []
    notes = []
    for measure in read_measures(root):
        if not any(column.name == _LANGUAGE and column.kind == "text" for column in measure.columns):
            continue
        if why := measure.explain_unusable(record):
            notes.append(f"some languages are not known: {why}")
        if measure.complete and measure.parts and (measure.declaration is None or measure.matches_dataset(record)):
            usable.append(measure)
    return usable, notes


def describe_unnamed_people(root: Path) -> str:
    """What to say if a person is only known as :data:`UNNAMED_IN_SOURCE`."""
    if has_people(root):
        return (
            "some samples have no person, and those of a source count as one; "
            f"if footage was added since people were looked for, run: faceloom people {quote_path(root)}"
        )
    return (
        "the unnamed people of a source count as one person, and as another one in each other source; "
        f"to match them across sources, run: faceloom copies {quote_path(root)}"
    )


def _kept(fragments: Iterable[pa.Table], taken_down: receipts.KeptOut) -> tuple[pa.Table, pa.Table]:
    """The kept rows, and the ``seconds`` of each ``sample`` that a stretch names. Its clip's own row need not be kept."""
    tables = [_SCHEMA.empty_table()]
    stretches = [pa.schema([("sample", pa.string()), ("seconds", pa.float64())]).empty_table()]
    for fragment in fragments:
        names = fragment.column_names
        if "stretches" in names:
            flat = pc.list_flatten(fragment["stretches"])
            sample, start, end = (pc.struct_field(flat, name) for name in ("sample", "t0_s", "t1_s"))
            stretches.append(pa.table({"sample": sample, "seconds": pc.subtract(end, start)}).drop_null())
        needed = fragment.select([name for name in names if name in _SCHEMA.names or name in receipts.COLUMNS])
        kept = taken_down.without(needed.filter(pc.equal(fragment["outcome"], "kept")))
        cells = [kept[field.name] if field.name in names else pa.nulls(len(kept), field.type) for field in _SCHEMA]
        tables.append(pa.table(cells, _SCHEMA))
    return pa.concat_tables(tables), pa.concat_tables(stretches)


def _seconds(rows: pa.Table, numbers: Mapping[str, _Floats], stretches: pa.Table, config: Mapping[str, Any]) -> _Floats:
    at = pc.index_in(rows["clip_id"], stretches["sample"].combine_chunks())
    stretch = stretches["seconds"].take(at).to_numpy()
    # A further window has a span of its own.
    span = np.where(rows["of_clip"].is_valid().to_numpy(), numbers["t1_s"] - numbers["t0_s"], np.nan)
    # A repack drops the stretches. Their samples still last as long as their windows.
    exported = np.where(rows["track"].is_valid().to_numpy(), np.nan, config.get("export", {}).get("seconds", 0))
    frames = config.get("window", {}).get("frames", FRAMES) / np.nan_to_num(numbers["analysis_fps"], nan=FPS)
    seconds = np.fmin(frames, numbers["shot_run_s"])
    for better in (span, exported, stretch):
        seconds = np.where(better > 0, better, seconds)
    return np.asarray(seconds, np.float64)


def _filled(texts: pa.ChunkedArray) -> pa.ChunkedArray:
    return null_where(pc.equal(texts, ""), texts)


def _within_dataset(rows: pa.Table, names: pa.ChunkedArray) -> pa.ChunkedArray:
    """``DATASET/NAME``, because a name is unique only there."""
    return pc.binary_join_element_wise(rows["dataset"].fill_null(""), _filled(names), "/")


def _people(root: Path, samples: LedgerSamples) -> tuple[pa.ChunkedArray, CategoricalColumn, list[str]]:
    """Who each sample counts for, how that is known, and notes.

    A sample's own name comes first, unless a reviewer has overruled it, and then its person in ``people.parquet``. Unnamed
    people who cannot be told apart count as one, so that a cap errs on the safe side. ``running_composition.py`` has the
    same in SQL.
    """
    rows = samples.rows
    name = samples.name
    relations = read_relations_table(root)
    group = pa.chunked_array([pa.nulls(len(rows), pa.string())])
    if relations is not None:
        group = related(rows, relations)["person_group"]
    unit = pc.coalesce(group, samples.source.fill_null(UNKNOWN))
    # Where a group or source has only one name, its unnamed samples may show that person, too.
    names = pa.table({"unit": unit, "name": name}).drop_null().group_by("unit").aggregate([("name", "min_max")])
    first, last = (pc.struct_field(names["name_min_max"], end) for end in ("min", "max"))
    only = null_unless(pc.equal(first, last), first)
    name = pc.coalesce(name, only.take(pc.index_in(unit, names["unit"].combine_chunks())))
    seen = join_people_columns(pa.table({"track": samples.track}), read_people(root, ["track", *PEOPLE_COLUMNS]))
    named = pc.and_not(samples.named, pc.is_in(samples.track, read_reviewed_tracks(root)))
    cases = {
        PERSON_NAMED: pc.or_(named, seen["person_name"].is_valid()),
        PERSON_RECOGNISED: seen["person"].is_valid(),
        PERSON_MAY_SHOW: name.is_valid(),
        UNNAMED_IN_GROUP: group.is_valid(),
    }
    grounds = np.select([each.to_numpy() for each in cases.values()], list(range(len(cases))), len(cases)).astype(
        np.int32
    )
    known = CategoricalColumn(grounds, pa.array([*cases, UNNAMED_IN_SOURCE]))
    notes = [describe_unnamed_people(root)] if np.any(grounds == len(cases)) else []
    name = pc.if_else(named, name, pc.coalesce(seen["person_name"], seen["person"], name))
    unnamed = pc.binary_join_element_wise(pa.chunked_array([known.names.take(pa.array(grounds))]), unit, " ")
    return pc.coalesce(name, unnamed), known, notes


def _has_strength(config: Mapping[str, Any]) -> bool:
    """Whether a dataset with this recorded ``config`` measures ``expression_strength``."""
    least = config.get("motion", {}).get("min_expression_strength")
    return bool(config.get("history", {}).get("fixes")) or least is not None


def _pose(yaw: _Floats, pitch: _Floats) -> CategoricalColumn:
    cases = {
        UNKNOWN: np.isnan(yaw),
        "turned far": yaw >= _FAR_TURNED_DEG,
        "turned": yaw >= _TURNED_DEG,
        "up or down": np.abs(pitch) >= _TILTED_DEG,
    }
    codes = np.select(list(cases.values()), list(range(len(cases))), len(cases))
    return CategoricalColumn(codes.astype(np.int32), pa.array([*cases, "frontal"]))


def _binned(values: _Floats, names: tuple[str, ...], edges: tuple[float, ...]) -> CategoricalColumn:
    codes = np.where(np.isnan(values), len(names), np.searchsorted(edges, values, side="right"))
    return CategoricalColumn(codes.astype(np.int32), pa.array([*names, UNKNOWN]))


def _face_share(numbers: Mapping[str, _Floats], config: Mapping[str, Any]) -> _Floats:
    """The face's height as a share of the crop's. Where the ledger lacks it, ``upscale`` gives the crop's height."""
    face = numbers["face_height_px"]
    upscale = numbers["upscale"]
    derived = face * upscale / HEIGHT
    if sizes := config.get("export", {}).get("sizes"):
        # The ledger does not say which size a window got. Its crop has a whole number of rows, and lies within the frame.
        shares = []
        for width, height in sizes:
            tall = height / upscale
            fits = (np.round(tall) <= numbers["height_px"]) & (width / upscale <= numbers["width_px"] + 1)
            shares.append(np.where(fits & (np.abs(tall - np.round(tall)) < 1e-6), face / tall, np.nan))
        least = np.fmin.reduce(shares)
        most = np.fmax.reduce(shares)
        agree = np.searchsorted(_FRAMINGS[1], least, side="right") == np.searchsorted(_FRAMINGS[1], most, side="right")
        derived = np.where(agree, least, np.nan)
    return np.where(np.isnan(numbers["face_crop_share"]), derived, numbers["face_crop_share"])
