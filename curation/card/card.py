"""Write the dataset card, ``README.md``.

Its text describes the dataset for people. Its YAML header declares the files and features for Hugging Face
``datasets``, but offers the tars only if they hold what training gets. The card names no person and no file of the
footage, only the addresses of downloads. It has no time stamp, so equal datasets have equal cards. Its last line
is a hash of the rest, which reveals whether somebody has edited it.

- A *track* is a face track that has samples, and its id is in the ledger column ``track``.
- *Left-out* samples are in the tars but are not used for training, for example because a reviewer dropped them.
- A *replaced* row no longer counts, because its video was processed again or left the input list.
- The *base layer* is the tars that curation writes. The *catalogue* caches the ledger in *volumes* of many blocks.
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

from faceloom.curation.card.sections import (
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
from faceloom.host.messages.commands import quote_path
from faceloom.host.messages.plural import pluralize as in_words
from faceloom.host.messages.progress_hook import iter_with_progress
from faceloom.shards.catalogue.ledger_reader import LEDGER_CATALOGUE_TABLE, read_ledger_files
from faceloom.shards.catalogue.offload import offload_if_large
from faceloom.shards.catalogue.tables import VOLUME_BLOCKS, Catalogue
from faceloom.shards.contents.kinds import CARD_NAME, SHARDS_CARD_NAME
from faceloom.shards.contents.table import SampleTable
from faceloom.shards.dataset import SHARD_FOLDER, DatasetRecord, index_path, ledger_path
from faceloom.shards.decisions.decisions import read_decisions
from faceloom.shards.decisions.left_out import summarise_reasons
from faceloom.shards.decisions.replaced import ReplacedRows
from faceloom.shards.format.inventory import has_file, read_dataset_file
from faceloom.shards.format.leases import lease_for_writing
from faceloom.shards.format.ledger_columns import to_display_rules
from faceloom.shards.format.own_layers import list_dataset_arrays
from faceloom.shards.format.tracks import get_track_ids
from faceloom.shards.index import DamageError, read_index
from faceloom.shards.schema import BASE_LAYER, FRAMES, HEIGHT, WIDTH, Field, stored_fields
from faceloom.shards.side_tables.people import read_people
from faceloom.shards.side_tables.prompts import PROMPTS_NAME
from faceloom.shards.side_tables.sources import SOURCES_NAME
from faceloom.storage.whole_files import make_folder, read_bytes, write_atomic

logger = getLogger(__name__)

ADDRESS_LABEL = "downloaded_from"
"""The key in a video's ``labels`` that holds the address from which it was downloaded."""
_HASH_PREFIX = "Written by Faceloom, which keeps this file up to date unless you edit it:"
"""The text before the hash in the last line of a generated file."""
_COUNTED_COLUMNS = ["dataset", "licence", "of_clip", "outcome", "rule", "threshold", "clip_id", "track"]
"""The ledger columns that are needed to count videos and samples."""
_BYTES_PER_SAMPLE = 300
"""The memory to allow per sample for joining the samples to their people, and for counting the downloads."""
_DIFFERENCE_HEADING = "## The tars differ from what training gets\n"
_OPEN_EXAMPLE = '```python\nimport faceloom\n\nfaceloom.open("./FOLDER").torch()\n```\n'
_PLAIN_EXAMPLE = (
    '```python\nfrom datasets import load_dataset\n\nload_dataset("./FOLDER", split="train", streaming=True)\n```\n\n'
    "This reads the base layer only. To read flow, face tokens and latents that were added later, use `faceloom.open`.\n"
)
_NO_TARS = "use-faceloom.open-or-run-faceloom-shards-repack.tar"
"""A file that does not exist. Without a declared file, ``datasets`` would find the tars itself. With this one, it raises
an error that quotes the name.
"""
_ARRAYS_HEADING = "## Added arrays\n"


def update_card(root: Path, record: DatasetRecord | None = None, people: pa.Table | None = None) -> bool:
    """Write the card of the dataset at ``root``, and a smaller one in the folder of its shards.

    The caller must hold the dataset's lease.

    Args:
        record: The dataset's record, which need not be saved yet. By default, the saved one is loaded.
        people: The ``person`` of each ``track``, which need not be saved yet either.

    Returns:
        False if somebody else wrote or edited one of the two files. That file is left alone, and a warning is logged.

    Raises:
        UserError: If the dataset is incomplete or damaged, or the card cannot be written.
    """
    record = record or DatasetRecord.load_complete(root)
    try:
        fields = _read_stored_fields(root, record)

        # For a large dataset, this may run as a Ray task that reserves the memory. ``root`` is passed as the last
        # argument.
        description = offload_if_large(partial(_render_description, record, people), root, record, _BYTES_PER_SAMPLE)
    except (DamageError, pa.ArrowException, FileNotFoundError) as error:
        raise UserError(f"{error}; find all damage with: faceloom verify {quote_path(root)}") from None
    is_plain = _PLAIN_EXAMPLE in description
    tars = f"*.{BASE_LAYER}.tar" if is_plain else _NO_TARS
    yaml_header = declare_licence(record.licences) + _declare_dataset(record, fields, f"{SHARD_FOLDER}/{tars}")
    card = f"---\n{yaml_header}---\n\n{description}\n\n"
    make_folder(root / SHARD_FOLDER)  # It does not exist if all videos were taken down before the run.
    # If `datasets` is pointed at the folder of the shards, it would load their indexes without this second card.
    is_shards_card_current = write_unless_edited(
        root / SHARD_FOLDER / SHARDS_CARD_NAME, _declare_dataset(record, fields, tars), "# {}\n"
    )
    return write_unless_edited(root / CARD_NAME, card, "<!-- {} -->\n") and is_shards_card_current


def update_arrays_in_card(root: Path) -> None:
    """Write the card again if it does not list exactly the arrays of the dataset's users' layers.

    The layer is stored whether or not that succeeds, so a failure is only logged. The next build also updates the card.
    """
    try:
        if not _has_section(read_dataset_file(root, CARD_NAME) or b"", _ARRAYS_HEADING, _describe_arrays(root)):
            with lease_for_writing(root, "card", "card"):
                update_card(root)
    except UserError as error:
        logger.warning("the dataset card is not up to date (%s); run: faceloom card %s", error, quote_path(root))


def is_card_outdated(root: Path, record: DatasetRecord, left_out: pa.Table) -> bool:
    """Return whether the card misstates what training gets, the spot checks or the added arrays, without reading the ledger.

    Args:
        left_out: The samples that are excluded from training.
    """
    card = read_dataset_file(root, CARD_NAME) or b""
    if "\n".join(describe_spot_checks(summarise_spot_checks(root, record, lambda: left_out))).encode() not in card:
        return True
    return not (
        _choose_example(root, record, left_out).encode() in card
        and _has_section(card, _DIFFERENCE_HEADING, _describe_training_data(root, record, left_out))
        and _has_section(card, _ARRAYS_HEADING, _describe_arrays(root))
    )


def _has_section(card: bytes, heading: str, lines: Iterable[str]) -> bool:
    """Return whether the card has a section with these lines or, if there are none, lacks the section's heading."""
    section = "\n".join(lines)
    return section.encode() in card if section else heading.encode() not in card


def write_unless_edited(
    path: Path, text: str, comment: str, remedy: str = "to regenerate it, move it elsewhere and run: faceloom card"
) -> bool:
    """Write ``text`` followed by its hash, unless the existing file was written or edited by somebody else.

    Args:
        comment: A format string that turns the hash line into a comment in the file's syntax.
        remedy: The advice in the warning that is logged if the file is left alone.

    Returns:
        Whether the file is now up to date. It is False if the file has content that does not end with its own hash.

    Raises:
        UserError: If the file cannot be read or written.
    """

    def append_hash(body: bytes) -> bytes:
        return body + comment.format(f"{_HASH_PREFIX} {hashlib.sha256(body).hexdigest()[:16]}").encode()

    try:
        old_content = read_bytes(path) if path.exists() else b""
        new_content = append_hash(text.encode())

        # The hash line has a fixed length. The file is unedited if removing that line and computing it again gives
        # the same bytes.
        if old_content and old_content != append_hash(old_content[: -len(append_hash(b""))]):
            logger.warning("%s contains your own text, so it was not updated; %s", path, remedy)
            return False
        if old_content != new_content:
            write_atomic(path, new_content)
    except OSError as error:
        raise UserError(
            f"cannot write {path}: {error.strerror}; free some space or fix its permissions, then run the same command again"
        ) from None
    return True


def _read_stored_fields(root: Path, record: DatasetRecord) -> tuple[Field, ...]:
    """Return the sample fields of the base layer's tars, judging by the index of the first shard that has samples."""
    block = next((shard.part for shard in record.shards if shard.samples), None)
    entries = () if block is None else read_index(index_path(root, block)).entries
    return stored_fields(BASE_LAYER, {entry.field for entry in entries})


def _declare_dataset(record: DatasetRecord, fields: Sequence[Field], tars: str) -> str:
    """Return the YAML that declares a dataset's tars and fields.

    Args:
        tars: The glob pattern of the tars, relative to the card.
    """
    features = [declare_field(field.name, field.dtype, field.shape) for field in fields]
    return declare(f"Faceloom dataset {record.checksum}", tars, features)


def declare(description: str, tars: str, features: Sequence[dict[str, Any]], validation_tars: str | None = None) -> str:
    """Return the YAML that declares the files and features of a WebDataset to Hugging Face ``datasets``.

    Without it, ``datasets`` guesses the files from their names, and the types from the first five samples.

    Args:
        description: A text that changes whenever the data does, so that ``datasets`` renews its cache.
        tars: The glob pattern of the tars, relative to the card.
        features: The results of :func:`declare_field`.
        validation_tars: The glob pattern of the tars of the split ``validation``, if there is one.
    """
    patterns = {"train": tars, "validation": validation_tars}
    config = {
        "config_name": "default",
        # The cache of `datasets` is keyed by this declaration, so it must change when videos are added or taken down.
        "description": description,
        "data_files": [{"split": split, "path": pattern} for split, pattern in patterns.items() if pattern],
    }
    features = [*features, *({"name": name, "dtype": "string"} for name in ("__key__", "__url__"))]
    tree = {"tags": ["webdataset", "video"], "configs": [config], "dataset_info": {"features": features}}
    return yaml.safe_dump(tree, sort_keys=False, default_flow_style=None)


def declare_field(name: str, dtype: str | None, shape: Sequence[int | None] | None) -> dict[str, Any]:
    """Return the ``datasets`` feature for one field of the samples.

    An array is described by ``dtype`` and ``shape``. For any other field they are None, and the suffix of ``name``
    decides.
    """
    if shape is None:
        # The type `video` would need torchcodec and FFmpeg's libraries. The type `json` accepts keys that only some
        # samples have.
        types = {".mp4": "binary", ".jpg": "image", ".json": "json", ".txt": "string"}
        return {"name": name, "dtype": types[Path(name).suffix]}
    if len(shape) == 1:
        return {"name": name, "list": dtype}
    return {"name": name, "dtype": {f"array{len(shape)}_d": {"shape": list(shape), "dtype": dtype}}}


def _render_description(record: DatasetRecord, people: pa.Table | None, root: Path) -> str:
    """Return the card's Markdown text. If ``people`` is None, the dataset's stored table of people is read."""
    return "\n".join(
        _iter_description_lines(root, record, read_people(root, ["track", "person"]) if people is None else people)
    )


def _iter_description_lines(root: Path, record: DatasetRecord, people: pa.Table) -> Iterator[str]:
    """Yield the lines of the card's Markdown text, reading the ledger once.

    Args:
        people: The ``person`` of each ``track``. It is empty if faces have not been clustered by identity.
    """
    downloads = Counter[tuple[str, str]]()
    track_ids = []
    rejected_s = defaultdict[tuple[str, str], float](float)
    replaced_rows = ReplacedRows(root, record)
    blocks = range(record.manifest.blocks)

    def read_ledger() -> Iterator[pa.Table]:
        """Yield the ledger's current rows for counting, and collect downloads, rejected time and tracks on the way."""
        for table in map(replaced_rows.drop_replaced, _read_volumes(root, record)):
            kept_rows = table.filter(pc.equal(table["outcome"], "kept"))
            downloads.update(_count_downloads(kept_rows))
            for row in () if record.repacked else _sum_rejected(table):
                rejected_s[row["rule"], f"{row['threshold']:.4g}"] += row["t1_s_sum"] - row["t0_s_sum"]
            if len(people):
                track_ids.append(get_track_ids(kept_rows))
            yield table.select([name for name in _COUNTED_COLUMNS if name in table.column_names])

    source_counts, rule_counts = _count_outcomes(read_ledger(), record)
    totals = sum(source_counts.values(), Counter[str]())

    yield "# Portrait video dataset\n"
    yield f"Curated with Faceloom. Each sample shows one person in {FRAMES} frames of {HEIGHT}×{WIDTH} px.\n"
    model_cells = [
        escape_cell(record.config.get(section, {}).get(key))
        for section, key in (("landmarks", "backend"), ("flow", "model"), ("face", "encoder"))
    ]
    size_gb = f"{sum(shard.bytes for shard in record.shards) / 1e9:,.2f}"
    yield from format_table(
        ("samples", "GB", "landmarks", "optical flow", "face tokens"), [(totals["samples"], size_gb, *model_cells)]
    )

    left_out = SampleTable(root, record, blocks=blocks, checks_files=False).read_left_out()
    yield _choose_example(root, record, left_out)
    if record.runs:
        versions = ", ".join(dict.fromkeys([record.begun_by, *(run.version for run in record.runs)]))
        yield (
            f"The samples were made with the algorithms of several versions of Faceloom ({versions}). The column "
            "`made_by` of `faceloom.open` and `faceloom audit sql` gives each sample's.\n"
        )
    yield from _describe_arrays(root)
    yield from _describe_training_data(root, record, left_out)
    yield from describe_spot_checks(summarise_spot_checks(root, record, lambda: left_out))

    yield from describe_sources(source_counts, ("videos", "kept", "rejected", "failed", "samples"))
    if downloads:
        truncation_note = (
            ""
            if len(downloads) <= MAX_LISTED_SOURCES
            else f" The table shows {MAX_LISTED_SOURCES} of {len(downloads):,}."
        )
        yield (
            f"The label `{ADDRESS_LABEL}` in the ledger records where each video was downloaded "
            f"from.{truncation_note}\n"
        )
        top_downloads = nsmallest(
            MAX_LISTED_SOURCES, downloads.items(), key=lambda download: (-download[1], download[0])
        )
        yield from format_table(
            ("address", "licence", "samples"), [(*map(escape_cell, names), count) for names, count in top_downloads]
        )
    yield from _describe_people(track_ids, people)
    yield UNCHECKED_SECTION

    yield "## Filters\n"
    yield (
        "The videos were filtered for a single, visible, moving face. A rejected video is counted under the first "
        "filter that it failed.\n"
    )
    if rule_counts or rejected_s:
        get_rule_label = load_rule_names(record)
        rule_keys = sorted({*rule_counts, *rejected_s}, key=lambda key: (-rule_counts[key], -rejected_s[key], key))
        rows = [
            (
                escape_cell(key[0]),
                key[1],
                rule_counts[key],
                f"{rejected_s[key]:,.1f}" * bool(rejected_s[key]),
                escape_cell(get_rule_label(key[0])),
            )
            for key in rule_keys
        ]
        yield from format_table(
            ("filter", "threshold", "videos rejected", "seconds, summed over people", "meaning"), rows
        )
    yield (
        "`dataset.json` contains the thresholds of all filters, and `ledger/` contains the outcome and statistics of "
        "each video."
    )


def _read_volumes(root: Path, record: DatasetRecord) -> Iterator[pa.Table]:
    """Yield the ledger in tables of many blocks each. ``record`` need not be the saved one."""
    columns = [*_COUNTED_COLUMNS, "labels", "stretches"]
    block_numbers = range(record.manifest.blocks)

    def read_fragments(requested_blocks: Sequence[int]) -> Iterator[pa.Table]:
        paths = [ledger_path(root, block) for block in requested_blocks]
        return read_ledger_files(paths, columns, f"find all damage with: faceloom verify {quote_path(root)}")

    blocks = iter_with_progress(
        Catalogue(root, record).read_blocks(LEDGER_CATALOGUE_TABLE, block_numbers, columns, read_fragments),
        len(block_numbers),
        "block",
    )
    while tables := list(islice(blocks, VOLUME_BLOCKS)):
        yield pa.concat_tables(tables, promote_options="permissive").combine_chunks()


def _count_outcomes(
    ledger: Iterable[pa.Table], record: DatasetRecord
) -> tuple[dict[tuple[str, str], Counter[str]], Counter[tuple[str, str]]]:
    """Count the videos and samples of a ledger.

    A video with tracks counts as kept if any of its windows is kept.

    Returns:
        The numbers of ``videos``, of videos with each outcome and of ``samples``, by source and licence, both escaped
        for Markdown; and the number of rejected videos, by rule and formatted threshold.
    """
    source_counts: dict[tuple[str, str], Counter[str]] = defaultdict(Counter)
    rule_counts: Counter[tuple[str, str]] = Counter()
    seen_clip_ids: set[str] = set()

    # The added column ``saved`` marks a video's own row if a further window of the video has a track and is kept,
    # except in a repacked dataset. ``further`` marks the row of any further window.
    for table in ledger:
        table = table.append_column(
            "saved", pa.repeat(False, len(table)) if record.repacked else _find_clips_with_kept_windows(table)
        )
        if record.repacked and "track" in table.column_names:
            table = _reassign_clip_rows(table, seen_clip_ids)
        table = table.drop_columns([name for name in ("clip_id", "track") if name in table.column_names])
        if "of_clip" in table.column_names:
            table = table.append_column("further", table["of_clip"].is_valid()).drop_columns("of_clip")

        # Group identical rows, so that Python sees only a few. They are visited in the order of their first occurrence.
        groups = table.append_column("row", [np.arange(len(table))]).group_by(table.column_names, use_threads=False)
        for row in groups.aggregate([([], "count_all"), ("row", "min")]).sort_by("row_min").to_pylist():
            counts = source_counts[escape_cell(row.get("dataset")), escape_cell(row.get("licence"))]
            num_rows = row["count_all"]
            counts["samples"] += num_rows * (row["outcome"] == "kept")
            if row["saved"]:
                counts.update({"videos": num_rows, "kept": num_rows})
            elif not row.get("further"):
                counts.update({"videos": num_rows, row["outcome"]: num_rows})
                if row.get("rule"):
                    threshold = row.get("threshold")
                    rule_counts[row["rule"], "" if threshold is None else f"{threshold:.4g}"] += num_rows
    return source_counts, rule_counts


def _sum_rejected(ledger: pa.Table) -> list[dict[str, Any]]:
    """Sum the start and end times of the rejected stretches, by rule and threshold. Kept videos have such stretches too.

    Returns:
        Rows with ``rule``, ``threshold``, ``t0_s_sum`` and ``t1_s_sum``. The difference of the sums is the rejected time.
    """
    if "stretches" not in ledger.column_names or ledger["stretches"].null_count == len(ledger):
        return []
    stretches = pc.list_flatten(ledger["stretches"])
    columns = {name: pc.struct_field(stretches, name) for name in ("rule", "threshold", "t0_s", "t1_s")}

    # The rule ``no_face`` is shown as ``face_lost`` if the stretch has a face box. Stretches without a rule or a
    # threshold are dropped.
    table = pa.table(
        columns | {"rule": to_display_rules(columns["rule"], pc.struct_field(stretches, "face"))}
    ).drop_null()
    groups = table.group_by(["rule", "threshold"], use_threads=False)
    return list(groups.aggregate([("t0_s", "sum"), ("t1_s", "sum")]).to_pylist())


def _count_downloads(kept_rows: pa.Table) -> Counter[tuple[str, str]]:
    """Count the samples that come from downloaded videos, by address and licence."""
    sample_counts = Counter[tuple[str, str]]()
    if "labels" in kept_rows.column_names and len(
        downloaded_rows := kept_rows.filter(pc.match_substring(kept_rows["labels"], f'"{ADDRESS_LABEL}":'))
    ):
        for row in (
            downloaded_rows.group_by(["labels", "licence"], use_threads=False)
            .aggregate([([], "count_all")])
            .to_pylist()
        ):
            if address := find_address(row["labels"]):
                sample_counts[address, row["licence"]] += row["count_all"]
    return sample_counts


def find_address(labels: str | None) -> str:
    """Return the download address in a video's ``labels`` (JSON text), or an empty string if there is none."""
    with suppress(ValueError, TypeError, KeyError):  # The labels of an edited manifest may be any text.
        return str(json.loads(labels or "{}")[ADDRESS_LABEL])
    return ""


def _describe_arrays(root: Path) -> Iterator[str]:
    """Yield the section on the arrays of users' own layers, or nothing if the dataset has none."""
    if arrays := list_dataset_arrays(root):
        yield _ARRAYS_HEADING
        rows = [
            (escape_cell(array.name), array.dtype, "×".join(map(str, array.shape)), escape_cell(array.meaning))
            for array in arrays
        ]
        yield from format_table(("field", "type", "shape", "meaning"), rows)
        yield (
            "These arrays were computed from the samples with the author's own code. Like the videos, they may "
            "identify people. They are stored in `shards/*.own-*.tar`, and you can read them with `faceloom.open`.\n"
        )


def _describe_people(track_ids: Sequence[pa.Array], people: pa.Table) -> Iterator[str]:
    """Yield the section on how many people the samples show, without names or ids. Yield nothing if that is unknown.

    Args:
        track_ids: The track of each sample, in chunks.
        people: The ``person`` of each ``track``.
    """
    if not len(people):
        return
    sample_people = people["person"].take(
        pc.index_in(pa.chunked_array(track_ids, pa.string()), people["track"].combine_chunks())
    )
    if samples_per_person := pc.value_counts(sample_people.drop_null()).field("counts").to_pylist():
        yield "## People\n"
        yield (
            f"Face recognition found {in_words(len(samples_per_person), 'person', 'people', grouped=True)} in the "
            "samples; the same person may be counted twice. The most frequent person appears in "
            f"{max(samples_per_person) / len(sample_people):.0%} of the samples.\n"
        )


def _choose_example(root: Path, record: DatasetRecord, left_out: pa.Table) -> str:
    """Return the code that the card shows for reading the dataset.

    The example uses Hugging Face ``datasets`` only if the tars hold exactly what training gets, and otherwise
    ``faceloom.open``. A build, which is recognised by its ``sources.parquet``, always gets the latter, because a review
    or a better duplicate in later footage can exclude samples that stay in its tars.
    """
    is_build = not record.repacked and has_file(root, SOURCES_NAME)
    return _OPEN_EXAMPLE if is_build or _list_differences(root, record, left_out) else _PLAIN_EXAMPLE


def _list_differences(root: Path, record: DatasetRecord, left_out: pa.Table) -> list[str]:
    """Return a sentence for each way in which the tars differ from what training gets."""
    lines = []
    if len(left_out):
        num_stored = sum(shard.samples for shard in record.shards)
        lines.append(
            f"Training uses {num_stored - len(left_out):,} of {in_words(num_stored, 'sample', grouped=True)} "
            f"({summarise_reasons(left_out)}). The tars contain all of them."
        )
    if not record.has_labels and has_file(root, PROMPTS_NAME):
        lines.append("Prompts and people are stored outside the tars.")
    if record.repacked and any(
        decision.action in ("caption", "name", "merge", "split") for decision in read_decisions(root)
    ):
        lines.append("A review has changed captions or people since the tars were written.")
    return lines


def _describe_training_data(root: Path, record: DatasetRecord, left_out: pa.Table) -> Iterator[str]:
    """Yield the section on how the plain tars differ from what training gets.

    If they do not differ, yield nothing, or for a dataset that was repacked for training, a sentence that says so.
    """
    if lines := _list_differences(root, record, left_out):
        yield _DIFFERENCE_HEADING
        yield from lines
        yield "Read the dataset with `faceloom.open`, or write plain tars with `faceloom shards repack`.\n"
    elif record.has_labels:
        # The dataset descends from a repack for training, which stores captions and people in the tars.
        yield "Every sample is meant for training. Its `meta.json` has `caption`, `prompt` and `person`.\n"


def _find_clips_with_kept_windows(table: pa.Table) -> pa.ChunkedArray | pa.Array:
    """Return a mask of the videos' own rows for which a further window with a track is kept, whatever became of the first."""
    if "track" not in table.column_names:
        return pa.repeat(False, len(table))
    kept_rows = table.filter((pc.field("outcome") == "kept") & pc.field("track").is_valid())
    return pc.is_in(table["clip_id"], kept_rows["of_clip"].combine_chunks())


def _reassign_clip_rows(table: pa.Table, seen_clip_ids: set[str]) -> pa.Table:
    """Rewrite ``of_clip`` in a repacked ledger, so that the first row of each video with tracks counts as its own row.

    The repack may have left out the video's real row.

    Args:
        seen_clip_ids: The videos that occurred in earlier tables. It is updated in place.
    """
    rows = table.select(["clip_id", "of_clip", "track"]).to_pylist()
    for row in rows:
        if row["track"] is not None:
            clip_id = row["of_clip"] or row["clip_id"]
            row["of_clip"] = clip_id if clip_id in seen_clip_ids else None
            seen_clip_ids.add(clip_id)
    return table.drop_columns("of_clip").append_column(
        "of_clip", pa.array([row["of_clip"] for row in rows], pa.string())
    )
