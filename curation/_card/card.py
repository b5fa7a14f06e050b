"""The dataset card, ``README.md``: files and features for Hugging Face ``datasets``, and a description for people.

It names no file of the footage and no person, only the addresses of downloads. It has no time stamp: equal datasets have
equal cards.
"""

import hashlib
import json
from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from functools import partial
from heapq import nsmallest
from itertools import islice
from logging import getLogger
from pathlib import Path
from typing import Any

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
import yaml

from faceloom.curation._card.sections import (
    MAX_LISTED_SOURCES,
    UNCHECKED_SECTION,
    declare_licence,
    describe_sources,
    describe_spot_checks,
    escape_cell,
    format_table,
    load_rule_names,
    summarise_spot_checks,
)
from faceloom.errors import UserError
from faceloom.host._commands import quote_path
from faceloom.host._counting import iter_with_progress
from faceloom.host._plural import pluralize as in_words
from faceloom.shards._contents.kinds import CARD_NAME, SHARDS_CARD_NAME
from faceloom.shards._decisions.decisions import read_decisions
from faceloom.shards._decisions.left_out import read_barred, read_left_out, summarise_reasons
from faceloom.shards._decisions.replaced import ReplacedRows
from faceloom.shards._format.aside import offload_if_large
from faceloom.shards._format.catalogue import VOLUME_BLOCKS, Catalogue
from faceloom.shards._format.inventory import has_file, read_dataset_file
from faceloom.shards._format.ledger_columns import to_display_rules
from faceloom.shards._format.ledger_reading import LEDGER_CATALOGUE_TABLE, read_ledger_files
from faceloom.shards._format.tracks import get_track_ids
from faceloom.shards._side_tables.people import read_people
from faceloom.shards._side_tables.prompts import PROMPTS_NAME
from faceloom.shards.dataset import SHARD_FOLDER, DatasetRecord, index_path, ledger_path
from faceloom.shards.index import DamageError, read_index
from faceloom.shards.schema import BASE_LAYER, FRAMES, HEIGHT, WIDTH, Field, stored_fields
from faceloom.storage._whole_files import make_folder, read_bytes, write_atomic

logger = getLogger("faceloom.shards.card")

ADDRESS_LABEL = "downloaded_from"
"""The label with the address of a download."""
_MARK = "Written by Faceloom, which keeps this file up to date unless you edit it:"
_COLUMNS = ["dataset", "licence", "of_clip", "outcome", "rule", "threshold", "clip_id", "track"]
_BYTES_PER_SAMPLE = 300
"""An allowance for joining the samples to their people, and for counting the downloads."""
_DIFFERENCE = "## The tars differ from what training gets\n"


def update_card(root: Path, record: DatasetRecord | None = None, people: pa.Table | None = None) -> bool:
    """Write the card of the dataset at ``root``, whose ``record`` and ``people`` need not be saved yet.

    The caller holds the lease. Returns False, after a warning, if a file that somebody else wrote or edited is in the way;
    that file stays. Raises :class:`UserError` if the dataset is not complete or is damaged, or if the card cannot be
    written.
    """
    record = record or DatasetRecord.load_complete(root)
    try:
        fields = _fields(root, record)
        description = offload_if_large(partial(_describe, record, people), root, record, _BYTES_PER_SAMPLE)
    except (DamageError, pa.ArrowException, FileNotFoundError) as error:
        raise UserError(f"{error}; find all damage with: faceloom verify {quote_path(root)}") from None
    declared = declare_licence(record.licences) + _declaration(record, fields, f"{SHARD_FOLDER}/")
    card = f"---\n{declared}---\n\n{description}\n\n"
    make_folder(root / SHARD_FOLDER)  # there is none if all clips were taken down in advance
    # Given the folder of the shards, `datasets` would otherwise load their indexes.
    beside_shards = _write_unless_edited(
        root / SHARD_FOLDER / SHARDS_CARD_NAME, _declaration(record, fields, ""), "# {}\n"
    )
    return _write_unless_edited(root / CARD_NAME, card, "<!-- {} -->\n") and beside_shards


def is_card_outdated(root: Path, record: DatasetRecord, left_out: pa.Table) -> bool:
    """Whether the card is wrong about what training gets, or how fit it is. Finding that out does not read the ledger."""
    card = read_dataset_file(root, CARD_NAME) or b""
    section = "\n".join(_training(root, record, left_out))
    if "\n".join(describe_spot_checks(summarise_spot_checks(root, record, lambda: left_out))).encode() not in card:
        return True
    return section.encode() not in card if section else _DIFFERENCE.encode() in card


def _write_unless_edited(
    path: Path, text: str, comment: str, remedy: str = "move it away, then run: faceloom card"
) -> bool:
    """Write ``text`` and, as a ``comment``, its hash, unless the file is there without a hash that matches."""

    def signed(body: bytes) -> bytes:
        return body + comment.format(f"{_MARK} {hashlib.sha256(body).hexdigest()[:16]}").encode()

    try:
        before = read_bytes(path) if path.exists() else b""
        now = signed(text.encode())
        if before and before != signed(before[: -len(signed(b""))]):
            logger.warning("%s has your own text and was not updated; %s", path, remedy)
            return False
        if before != now:
            write_atomic(path, now)
    except OSError as error:
        raise UserError(
            f"cannot write {path}: {error.strerror}; free some space or fix its permissions, then run the same command again"
        ) from None
    return True


def _fields(root: Path, record: DatasetRecord) -> tuple[Field, ...]:
    part = next((shard.part for shard in record.shards if shard.samples), None)
    entries = () if part is None else read_index(index_path(root, part)).entries
    return stored_fields(BASE_LAYER, {entry.field for entry in entries})


def _declaration(record: DatasetRecord, fields: Sequence[Field], folder: str) -> str:
    features = [declare_field(field.name, field.dtype, field.shape) for field in fields]
    return declare(f"Faceloom dataset {record.checksum}", f"{folder}*.{BASE_LAYER}.tar", features)


def declare(description: str, tars: str, features: Sequence[dict[str, Any]]) -> str:
    """YAML that spares ``datasets`` its guesses: of the files by their names, and of the types by the first five samples."""
    config = {
        "config_name": "default",
        # The cache of `datasets` is keyed by this declaration, so it must change when clips are added or taken down.
        "description": description,
        "data_files": [{"split": "train", "path": tars}],
    }
    features = [*features, *({"name": name, "dtype": "string"} for name in ("__key__", "__url__"))]
    tree = {"tags": ["webdataset", "video"], "configs": [config], "dataset_info": {"features": features}}
    return yaml.safe_dump(tree, sort_keys=False, default_flow_style=None)


def declare_field(name: str, dtype: str | None, shape: Sequence[int | None] | None) -> dict[str, Any]:
    """The feature for a member of the samples. Only an array has ``dtype`` and ``shape``."""
    if shape is None:
        # The type `video` would need torchcodec and FFmpeg's libraries. `json` takes keys that only some samples have.
        types = {".mp4": "binary", ".jpg": "image", ".json": "json", ".txt": "string"}
        return {"name": name, "dtype": types[Path(name).suffix]}
    if len(shape) == 1:
        return {"name": name, "list": dtype}
    return {"name": name, "dtype": {f"array{len(shape)}_d": {"shape": list(shape), "dtype": dtype}}}


def _describe(record: DatasetRecord, people: pa.Table | None, root: Path) -> str:
    return "\n".join(_description(root, record, read_people(root, ["track", "person"]) if people is None else people))


def _description(root: Path, record: DatasetRecord, people: pa.Table) -> Iterator[str]:
    downloads = Counter[tuple[str, str]]()
    tracks = []
    lost_s = defaultdict[tuple[str, str], float](float)
    replaced = ReplacedRows(root, record)
    parts = range(record.manifest.blocks)

    def read_ledger() -> Iterator[pa.Table]:
        for table in map(replaced.drop_replaced, _read_volumes(root, record)):
            kept = table.filter(pc.equal(table["outcome"], "kept"))
            downloads.update(_count_downloads(kept))
            for row in () if record.repacked else _sum_rejected(table):
                lost_s[row["rule"], f"{row['threshold']:.4g}"] += row["t1_s_sum"] - row["t0_s_sum"]
            if len(people):
                tracks.append(get_track_ids(kept))
            yield table.select([name for name in _COLUMNS if name in table.column_names])

    sources, rules = _counts(read_ledger(), record)
    total = sum(sources.values(), Counter[str]())
    yield "# Portrait video clips\n"
    yield f"Curated with Faceloom. Each sample shows one person in {FRAMES} frames of {HEIGHT}×{WIDTH} px.\n"
    made_by = [
        escape_cell(record.config.get(section, {}).get(key))
        for section, key in (("landmarks", "backend"), ("flow", "model"), ("face", "encoder"))
    ]
    size = f"{sum(shard.bytes for shard in record.shards) / 1e9:,.2f}"
    yield from format_table(
        ("samples", "GB", "landmarks", "optical flow", "face tokens"), [(total["samples"], size, *made_by)]
    )
    yield '```python\nfrom datasets import load_dataset\n\nload_dataset("./FOLDER", split="train", streaming=True)\n```\n'
    yield "That reads the base layer. Flow, face tokens and latents that were added later need Faceloom's own reader.\n"
    left_out = read_left_out(root, parts, read_barred(root, parts, replaced), replaced)
    yield from _training(root, record, left_out)
    yield from describe_spot_checks(summarise_spot_checks(root, record, lambda: left_out))
    yield from describe_sources(sources, ("clips", "kept", "rejected", "failed", "samples"))
    if downloads:
        shown = (
            "" if len(downloads) <= MAX_LISTED_SOURCES else f" These are {MAX_LISTED_SOURCES} of {len(downloads):,}."
        )
        yield f"The ledger has the address of each download in the label `{ADDRESS_LABEL}`.{shown}\n"
        most = nsmallest(MAX_LISTED_SOURCES, downloads.items(), key=lambda download: (-download[1], download[0]))
        yield from format_table(
            ("address", "licence", "samples"), [(*map(escape_cell, names), count) for names, count in most]
        )
    yield from _people(tracks, people)
    yield UNCHECKED_SECTION
    yield "## Rules\n"
    yield "Clips were filtered for a single, visible, moving face. A rejected clip counts for the first rule that it broke.\n"
    if rules or lost_s:
        name = load_rule_names(record)
        keys = sorted({*rules, *lost_s}, key=lambda key: (-rules[key], -lost_s[key], key))
        rows = [
            (
                escape_cell(key[0]),
                key[1],
                rules[key],
                f"{lost_s[key]:,.1f}" * bool(lost_s[key]),
                escape_cell(name(key[0])),
            )
            for key in keys
        ]
        yield from format_table(("rule", "threshold", "clips rejected", "seconds, of each person", "meaning"), rows)
    yield "`dataset.json` has the thresholds of all rules, and `ledger/` the outcome and statistics of each clip."


def _read_volumes(root: Path, record: DatasetRecord) -> Iterator[pa.Table]:
    """The ledger of ``record``, which need not be the saved one, many blocks at a time."""
    columns = [*_COLUMNS, "labels", "stretches"]
    parts = range(record.manifest.blocks)

    def read_each(some: Sequence[int]) -> Iterator[pa.Table]:
        paths = [ledger_path(root, part) for part in some]
        return read_ledger_files(paths, columns, f"find all damage with: faceloom verify {quote_path(root)}")

    blocks = iter_with_progress(
        Catalogue(root, record).read_blocks(LEDGER_CATALOGUE_TABLE, parts, columns, read_each), len(parts), "block"
    )
    while tables := list(islice(blocks, VOLUME_BLOCKS)):
        yield pa.concat_tables(tables, promote_options="permissive").combine_chunks()


def _counts(
    ledger: Iterable[pa.Table], record: DatasetRecord
) -> tuple[dict[tuple[str, str], Counter[str]], Counter[tuple[str, str]]]:
    """Clips, outcomes and samples by source and licence; and rejected clips by rule and threshold. Sources are Markdown."""
    sources: dict[tuple[str, str], Counter[str]] = defaultdict(Counter)
    rules: Counter[tuple[str, str]] = Counter()
    seen: set[str] = set()
    for table in ledger:
        table = table.append_column("saved", pa.repeat(False, len(table)) if record.repacked else _saved(table))
        if record.repacked and "track" in table.column_names:
            table = _by_first_rows(table, seen)
        table = table.drop_columns([name for name in ("clip_id", "track") if name in table.column_names])
        if "of_clip" in table.column_names:
            table = table.append_column("further", table["of_clip"].is_valid()).drop_columns("of_clip")
        groups = table.append_column("row", [np.arange(len(table))]).group_by(table.column_names, use_threads=False)
        for row in groups.aggregate([([], "count_all"), ("row", "min")]).sort_by("row_min").to_pylist():
            counts = sources[escape_cell(row.get("dataset")), escape_cell(row.get("licence"))]
            rows = row["count_all"]
            counts["samples"] += rows * (row["outcome"] == "kept")
            if row["saved"]:
                counts.update({"clips": rows, "kept": rows})
            elif not row.get("further"):
                counts.update({"clips": rows, row["outcome"]: rows})
                if row.get("rule"):
                    threshold = row.get("threshold")
                    rules[row["rule"], "" if threshold is None else f"{threshold:.4g}"] += rows
    return sources, rules


def _sum_rejected(ledger: pa.Table) -> list[dict[str, Any]]:
    """The starts and ends of rejected stretches, by rule and threshold. Kept clips have some too."""
    if "stretches" not in ledger.column_names or ledger["stretches"].null_count == len(ledger):
        return []
    flat = pc.list_flatten(ledger["stretches"])
    found = {name: pc.struct_field(flat, name) for name in ("rule", "threshold", "t0_s", "t1_s")}
    table = pa.table(found | {"rule": to_display_rules(found["rule"], pc.struct_field(flat, "face"))}).drop_null()
    groups = table.group_by(["rule", "threshold"], use_threads=False)
    return list(groups.aggregate([("t0_s", "sum"), ("t1_s", "sum")]).to_pylist())


def _count_downloads(kept: pa.Table) -> Counter[tuple[str, str]]:
    """The samples that were downloaded, by address and licence."""
    samples = Counter[tuple[str, str]]()
    if "labels" in kept.column_names and len(
        found := kept.filter(pc.match_substring(kept["labels"], f'"{ADDRESS_LABEL}":'))
    ):
        for row in found.group_by(["labels", "licence"], use_threads=False).aggregate([([], "count_all")]).to_pylist():
            if address := find_address(row["labels"]):
                samples[address, row["licence"]] += row["count_all"]
    return samples


def find_address(labels: str | None) -> str:
    """Of a download, from the ledger's ``labels``; empty for other footage."""
    with suppress(ValueError, TypeError, KeyError):  # the labels of an edited manifest may be any text
        return str(json.loads(labels or "{}")[ADDRESS_LABEL])
    return ""


def _people(tracks: Sequence[pa.Array], people: pa.Table) -> Iterator[str]:
    """How many people the samples show, without a name or an id; nothing if the dataset does not know them."""
    if not len(people):
        return
    shown = people["person"].take(pc.index_in(pa.chunked_array(tracks, pa.string()), people["track"].combine_chunks()))
    if samples := pc.value_counts(shown.drop_null()).field("counts").to_pylist():
        yield "## People\n"
        yield (
            f"A face recognition network tells {in_words(len(samples), 'person', 'people', grouped=True)} apart in the "
            f"samples, and may count one twice. The most frequent one is in {max(samples) / len(shown):.0%} of the samples.\n"
        )


def _training(root: Path, record: DatasetRecord, left_out: pa.Table) -> Iterator[str]:
    """How the plain tars differ from what training gets; nothing if they do not."""
    lines = []
    if len(left_out):
        stored = sum(shard.samples for shard in record.shards)
        lines.append(
            f"Training gets {stored - len(left_out):,} of {in_words(stored, 'sample', grouped=True)} "
            f"({summarise_reasons(left_out)}). `load_dataset` and `webdataset` read them all."
        )
    if not record.repacked and has_file(root, PROMPTS_NAME):
        lines.append("Captions and people are stored beside the tars.")
    if record.repacked and any(each.action in ("caption", "name", "merge", "split") for each in read_decisions(root)):
        lines.append("A review has changed captions or people since the tars were written.")
    if lines:
        yield _DIFFERENCE
        yield from lines
        yield "Read the dataset with `faceloom.open`, or write plain tars with `faceloom shards repack --scope training`.\n"
    elif record._has_labels:
        yield "Every sample is meant for training. Its `meta.json` has `caption`, `prompt` and `person`.\n"


def _saved(table: pa.Table) -> pa.ChunkedArray | pa.Array:
    """Marks the own rows of clips with tracks of which a further window is kept, whatever became of the first."""
    if "track" not in table.column_names:
        return pa.repeat(False, len(table))
    kept = table.filter((pc.field("outcome") == "kept") & pc.field("track").is_valid())
    return pc.is_in(table["clip_id"], kept["of_clip"].combine_chunks())


def _by_first_rows(table: pa.Table, seen: set[str]) -> pa.Table:
    """Repacked rows, in which a clip with tracks counts in the first that is ``seen``: its own row may be left behind."""
    rows = table.select(["clip_id", "of_clip", "track"]).to_pylist()
    for row in rows:
        if row["track"] is not None:
            clip = row["of_clip"] or row["clip_id"]
            row["of_clip"] = clip if clip in seen else None
            seen.add(clip)
    return table.drop_columns("of_clip").append_column(
        "of_clip", pa.array([row["of_clip"] for row in rows], pa.string())
    )
