"""Verify a dataset: recompute every digest, and report everything that is damaged, missing or unexpected.

The chain of trust starts at ``dataset.json`` and, for another layer, at ``layers/<layer>.json``. Each contains its own
checksum and the sha256 of every tar, index and ledger fragment. From there, :mod:`faceloom.shards.format.tar_check`
continues byte by byte.
"""

import hashlib
from collections import Counter
from collections.abc import Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from pathlib import Path

import pyarrow as pa
import pyarrow.parquet as pq

from faceloom.errors import UserError
from faceloom.host.files import FILE_BROWSER_FILES
from faceloom.host.messages.commands import format_command
from faceloom.shards.catalogue.files import check_catalogue
from faceloom.shards.catalogue.parallel_map import map_large_blocks
from faceloom.shards.contents.kinds import DATASET_FILE_KINDS, SHARDS_CARD_NAME
from faceloom.shards.contents.presence import find_lost_files
from faceloom.shards.dataset import (
    LEDGER_FOLDER,
    NEXT_RECORD_NAME,
    RECORD_NAME,
    SHARD_FOLDER,
    DatasetRecord,
    block_name,
    index_path,
    ledger_path,
    tar_path,
)
from faceloom.shards.format.dataset_path import find_dataset
from faceloom.shards.format.inventory import LostFile
from faceloom.shards.format.layer_files import list_stored_layers
from faceloom.shards.format.tar_check import Problem, cannot_read, check_tar
from faceloom.shards.index import DamageError, read_layer_file
from faceloom.shards.layers import (
    LAYERS_FOLDER,
    LayerRecord,
    is_made_by_add,
    layer_command,
    layer_ledger_path,
    layer_names,
    layer_record_path,
)
from faceloom.shards.schema import BASE_LAYER
from faceloom.shards.side_tables.analysis_check import check_analysis
from faceloom.storage.location import AnyPath
from faceloom.storage.whole_files import is_temporary, map_blocks, read_bytes

_UNEXPECTED_MESSAGE = "unexpected file: not listed in the dataset, and not part of a completed block"


def verify(dataset_dir: AnyPath) -> list[Problem]:
    """Check every kind of file in a dataset, and return the problems. An empty list means that nothing is damaged or
    lost.

    A damaged, missing or unreadable file never raises an error, but is reported as a :class:`Problem`. Memory grows
    only with the tables of people, copies and review decisions. If ``dataset.json`` itself cannot be trusted, that is
    the only problem reported. If the record of a layer cannot be trusted, that is the only problem reported for this
    layer.
    """
    dataset_dir = find_dataset(dataset_dir)
    try:
        record = DatasetRecord.load(dataset_dir)
    except UserError as error:
        return [Problem(RECORD_NAME, None, str(error))]
    manifest = record.manifest

    # A row with a sample in the tar has the outcome `kept` in the ledger of the base.
    base = _LayerChecker(dataset_dir, BASE_LAYER, RECORD_NAME, record, "kept", _get_base_remedy(record))
    layers, problems = _load_layers(dataset_dir, record)

    # The manifest's stated number of blocks must be the one that follows from its row counts.
    if manifest.block_clips < 1 or manifest.blocks != manifest.blocks_of_clips:
        message = (
            f"{manifest.clips} manifest entries do not add up to {manifest.blocks} blocks of {manifest.block_clips}"
        )
        problems.append(Problem(RECORD_NAME, None, message))
    for layer in (base, *layers):
        problems += layer.check_record(manifest.blocks)

    # Check the blocks, on a Ray cluster if one is allowed. Their total size decides whether that is worth it.
    blocks = range(manifest.blocks)
    nbytes = sum(file.bytes for layer in (base, *layers) for file in layer.record.shards)
    for block_problems in map_large_blocks(
        [dataset_dir], partial(_check_block, record, base, layers), blocks, len(blocks), nbytes
    ):
        problems += block_problems
    # An unfinished run that adds videos may have written some of their blocks, which are not stray files. `in_work`
    # returns the record of that run, or else `record` itself.
    num_blocks = manifest.blocks
    try:
        num_blocks = record.in_work(dataset_dir).manifest.blocks
    except UserError as error:
        problems.append(Problem(NEXT_RECORD_NAME, None, str(error)))

    # Check the rest: the analysis (intermediate results of curation), the other side files, the catalogue, and files
    # that should not be there.
    problems += [*check_analysis(dataset_dir, record, base.remedy), *_check_side_files(dataset_dir, record)]
    return [
        *problems,
        *check_catalogue(dataset_dir, nbytes),
        *_check_stray_files(dataset_dir, num_blocks, base, layers),
    ]


def _check_block(
    record: DatasetRecord, base: "_LayerChecker", layers: Sequence["_LayerChecker"], block: int
) -> list[Problem]:
    """Check one block in all layers, and return its problems. This may run on any node of the cluster."""
    fragment, problems = base.check_block(block)

    # A block has one row for each manifest entry, plus one for each additional sample. A repack may be filtered and
    # shuffled, so there every row counts, and an additional sample need not follow its entry.
    num_expected_entries = record.manifest.block_rows(block)
    num_entries = 0 if fragment is None else len(fragment.clips if record.repacked else fragment.manifest_clips)
    if fragment and num_entries != num_expected_entries:
        message = f"has {num_entries} manifest entries, but its block has {num_expected_entries}"
        problems.append(Problem(base.fragment_file(block), None, message))
    if fragment and not record.repacked and fragment.first_misplaced_window:
        message = (
            f"the row of {fragment.first_misplaced_window}, an additional sample, does not follow the row of its video"
        )
        problems.append(Problem(base.fragment_file(block), None, message))

    # The ledger of a further layer has one row for each sample of the base, whether it was encoded or not.
    for layer in layers:
        layer_fragment, layer_problems = layer.check_block(block)
        problems += layer_problems
        if fragment and layer_fragment and layer_fragment.clips != fragment.done:
            message = _describe_difference(layer_fragment.clips, fragment.done, "the kept samples of the base layer")
            problems.append(Problem(layer.fragment_file(block), None, message))
    return problems


@dataclass(frozen=True)
class _LedgerFragment:
    """The columns of a ledger fragment that verification needs.

    Attributes:
        clips: The id of each row.
        done: The ids of the rows that have a sample in the tar, in the order of the tar.
        of_clips: For the row of an additional sample, the id of its manifest entry. For other rows, None.
    """

    clips: list[str]
    done: list[str]
    of_clips: list[str | None]

    @property
    def manifest_clips(self) -> list[str]:
        """The ids of the rows that stand for manifest entries, without those of additional samples."""
        return [row_id for row_id, entry_id in zip(self.clips, self.of_clips, strict=True) if entry_id is None]

    @property
    def first_misplaced_window(self) -> str | None:
        """The id of the first additional sample that follows neither its entry nor another sample of that entry, or None."""
        current_entry_id = None
        for row_id, entry_id in zip(self.clips, self.of_clips, strict=True):
            if entry_id is None:
                current_entry_id = row_id
            elif entry_id != current_entry_id:
                return row_id
        return None


@dataclass(frozen=True)
class _LayerChecker:
    """Checks the tars, indexes and ledger fragments of the base or a further layer against the record that lists them.

    Attributes:
        file: The path of the record, relative to the dataset.
        done: The outcome that the ledger gives to samples that are in a tar: ``kept`` or ``encoded``.
        remedy: The advice in messages, which names the command to run again.
    """

    root: Path
    name: str
    file: str
    record: DatasetRecord | LayerRecord
    done: str
    remedy: str

    def fragment_path(self, block: int) -> Path:
        """Return the path of this layer's ledger fragment for a block."""
        if self.name == BASE_LAYER:
            return ledger_path(self.root, block)
        return layer_ledger_path(self.root, self.name, block)

    def fragment_file(self, block: int) -> str:
        """Return the path of this layer's ledger fragment for a block, relative to the dataset."""
        return str(self.fragment_path(block).relative_to(self.root))

    def list_known_files(self, num_blocks: int) -> set[Path]:
        """Return the paths of the layer's ledger fragments, and of the tars and indexes of its blocks.

        These are the blocks that the record lists and, while the record is incomplete, those that a fragment commits.
        """
        known_paths = {self.fragment_path(block) for block in range(num_blocks)}
        blocks = {file.part for file in self.record.shards}
        if not self.record.complete:
            blocks |= {
                block
                for block, has_fragment in enumerate(map_blocks(self.root, self._has_fragment, range(num_blocks)))
                if has_fragment
            }
        for block in blocks:
            known_paths |= {tar_path(self.root, block, self.name), index_path(self.root, block, self.name)}
        return known_paths

    def _has_fragment(self, block: int) -> bool:
        """Return whether the ledger fragment of a block exists."""
        return _exists(self.fragment_path(block))

    def check_record(self, num_blocks: int) -> Iterator[Problem]:
        """Yield the problems of the record itself.

        It must be complete, and list the tar of every block exactly once, and one ledger fragment per block.
        """
        if not self.record.complete:
            yield Problem(self.file, None, f"the run is not finished; {self.remedy} to resume it")
        listing_counts = Counter((file.layer, file.part) for file in self.record.shards)
        expected_tars = {(self.name, block) for block in range(num_blocks)}
        for (layer, block), times in sorted(listing_counts.items()):
            if times > 1:
                yield Problem(self.file, None, f"lists {block_name(block)}.{layer} {times} times")
            if (layer, block) not in expected_tars:
                yield Problem(self.file, None, f"lists {block_name(block)}.{layer}, but there is no such block")
        if self.record.complete:
            if len(self.record.ledger) != num_blocks:
                yield Problem(
                    self.file, None, f"lists {len(self.record.ledger)} ledger fragments for {num_blocks} blocks"
                )
            for layer, block in sorted(expected_tars - set(listing_counts)):
                yield Problem(self.file, None, f"does not list {block_name(block)}.{layer}")

    def check_block(self, block: int) -> tuple[_LedgerFragment | None, list[Problem]]:
        """Check the ledger fragment, the tar and the index of one block.

        Returns:
            The fragment, or None if it cannot be read, and the problems of the three files.
        """
        fragment, problems = self._read_fragment(block)
        files = [file for file in self.record.shards if (file.layer, file.part) == (self.name, block)]
        if not files and not self.record.complete and self._has_fragment(block):
            # A run lists its shards when it ends. Until then, a block is committed by its fragment.
            try:
                files = [read_layer_file(self.root, block, self.name)]
            except DamageError as error:
                file = index_path(self.root, block, self.name).relative_to(self.root)
                problems.append(Problem(str(file), None, str(error)))
        for listed_file in files:
            keys, tar_problems = check_tar(self.root, listed_file, self.file)
            problems += tar_problems
            if fragment and keys is not None and list(keys) != fragment.done:
                message = _describe_difference(keys, fragment.done, f"the {self.done} samples of the ledger")
                tar = tar_path(self.root, block, self.name).relative_to(self.root)
                problems.append(Problem(str(tar), None, message))
        return fragment, problems

    def _read_fragment(self, block: int) -> tuple[_LedgerFragment | None, list[Problem]]:
        """Read the ledger fragment of a block, and check its checksum and its consistency.

        Returns:
            The fragment, or None if it is missing or unreadable, and its problems.
        """
        path = self.fragment_path(block)
        file = self.fragment_file(block)
        if not _exists(path):
            return None, [Problem(file, None, f"the ledger fragment of block {block} is missing; {self.remedy}")]
        problems = []
        listed_checksums = self.record.ledger
        try:
            data = read_bytes(path)
            if block < len(listed_checksums) and hashlib.sha256(data).hexdigest() != listed_checksums[block]:
                problems.append(Problem(file, None, f"altered since the run ended: sha256 differs from {self.file}"))
            with pq.ParquetFile(pa.BufferReader(data), page_checksum_verification=True) as parquet:
                table = parquet.read()  # Read all columns, to verify the checksum of every page.
                stated_rows = int(parquet.schema_arrow.metadata[b"rows"])
            columns = (table.column(name).to_pylist() for name in ("clip_id", "outcome", "shard_sample"))
            row_ids, outcomes, positions = columns
            # Only the base has the column `of_clip`.
            entry_ids = table["of_clip"].to_pylist() if "of_clip" in table.column_names else [None] * len(row_ids)
            if not all(isinstance(row_id, str) for row_id in row_ids):
                raise ValueError("column clip_id is not text")
        except Exception as error:  # pyarrow reports a damaged file with half a dozen unrelated exception types
            message = f"unreadable ledger fragment ({type(error).__name__}: {error}); delete it and {self.remedy}"
            return None, [*problems, Problem(file, None, message)]
        if len(row_ids) != stated_rows:
            problems.append(Problem(file, None, f"has {len(row_ids)} rows, but its metadata says {stated_rows}"))
        if len(set(row_ids)) != len(row_ids):
            problems.append(Problem(file, None, "lists an id more than once"))

        # `shard_sample` is the position of a row's sample in the tar.
        sample_rows = [row for row, outcome in enumerate(outcomes) if outcome == self.done]
        if [positions[row] for row in sample_rows] != list(range(len(sample_rows))):
            problems.append(Problem(file, None, f"the {self.done} samples are not numbered 0, 1, 2, … in shard_sample"))
        return _LedgerFragment(row_ids, [row_ids[row] for row in sample_rows], entry_ids), problems


def _load_layers(root: Path, base: DatasetRecord) -> tuple[list[_LayerChecker], list[Problem]]:
    """Return a checker for each further layer whose record can be trusted, and a problem for each of the others."""
    layers = []
    problems = []
    for name in layer_names(root):
        file = str(layer_record_path(root, name).relative_to(root))
        command = layer_command(root, name) if is_made_by_add(name) else f"faceloom encode --layer {name}"
        remedy = f"run the same `{command}` command again"
        try:
            layers.append(_LayerChecker(root, name, file, LayerRecord.load(root, name, base), "encoded", remedy))
        except UserError as error:
            problems.append(Problem(file, None, str(error)))
    return layers, problems


def _check_side_files(root: Path, record: DatasetRecord) -> list[Problem]:
    """Return the problems of the files beside the tars and the ledger, such as captions, people and review decisions."""
    problems = []

    # A file is lost if it is missing although `inventory.json` lists it. `command` and `advice` say how to make it
    # again.
    with suppress(UserError):  # The check of the unreadable file reports this error below.
        problems += [
            Problem(file, None, str(LostFile.of(root, file, kind.command, kind.advice)))
            for kind, file in find_lost_files(root)
        ]

    # `kind.check` is not a function if the files are checked elsewhere in this module, or not at all.
    for kind in DATASET_FILE_KINDS:
        try:
            kind_problems = list(kind.check(root, kind.name, record)) if callable(kind.check) else []
        except (OSError, UserError) as error:
            kind_problems = [Problem(kind.name, None, str(error))]

        # A damaged inventory makes several checks fail with the same message, so report that only once.
        reported_messages = {problem.message for problem in problems}
        problems += [
            problem
            for problem in kind_problems
            if problem.file != kind.name or problem.message not in reported_messages
        ]
    return problems


def _get_base_remedy(record: DatasetRecord) -> str:
    """Return the advice to run the command that made this dataset again."""
    # Two commands make a dataset from another, and note that in its configuration. `shards repack` sets what `repacked`
    # tests, and `apply` sets `redecided_from`.
    command = "curate"
    if record.repacked:
        command = "shards repack"
    if "redecided_from" in record.config:
        command = "apply"
    return f"run the same `faceloom {command}` command again"


def _check_stray_files(
    root: Path, num_blocks: int, base: _LayerChecker, layers: Sequence[_LayerChecker]
) -> Iterator[Problem]:
    """Yield a problem for each leftover of an interrupted write, and for each unexpected file among the tars and ledgers.

    The files of a layer without a record are named as its orphans. A folder that cannot be listed is reported too,
    unless the dataset has no blocks.
    """
    known_paths = base.list_known_files(num_blocks).union(*(layer.list_known_files(num_blocks) for layer in layers))

    # This file declares the samples' format to Hugging Face's `datasets`.
    known_paths.add(root / SHARD_FOLDER / SHARDS_CARD_NAME)
    # If the record of a layer cannot be trusted, its files are not known, so none of them can be called unexpected.
    untrusted_layers = set(layer_names(root)) - {layer.name for layer in layers}
    orphans = _list_orphans(root)
    folders = [root / SHARD_FOLDER, root / LEDGER_FOLDER]
    if _exists(root / LAYERS_FOLDER):
        known_paths |= {layer_record_path(root, name) for name in layer_names(root)}
        known_paths |= {root / LAYERS_FOLDER / name for name in layer_names(root)}
        folders += [root / LAYERS_FOLDER, *(root / LAYERS_FOLDER / layer.name for layer in layers)]

    # In the dataset folder itself, only leftovers are reported. The files that file browsers create are ignored
    # everywhere.
    for folder in (root, *folders):
        try:
            paths = sorted(path for path in folder.iterdir() if path.name not in FILE_BROWSER_FILES)
        except OSError as error:
            if num_blocks:
                yield Problem(str(folder.relative_to(root)), None, cannot_read(error))
            continue
        for path in paths:
            file = str(path.relative_to(root))
            if is_temporary(path):
                message = f"left by an interrupted write; {base.remedy}, or delete it"
                yield Problem(file, None, message)
            elif folder != root and path not in known_paths and _parse_layer_name(path) not in untrusted_layers:
                layer = path.name if folder.name == LAYERS_FOLDER else _parse_layer_name(path)
                yield Problem(file, None, _describe_orphan(root, layer) if layer in orphans else _UNEXPECTED_MESSAGE)


def _list_orphans(root: Path) -> set[str]:
    """Return the names of the layers that have files, but no record."""
    try:
        return set(list_stored_layers(root)) - set(layer_names(root))
    except OSError:  # The search for unexpected files reports the folder that cannot be listed.
        return set()


def _describe_orphan(root: Path, layer: str) -> str:
    """Return the message for a file of a layer that has no record."""
    return (
        f"belongs to the layer {layer}, whose record is missing; run the same `{layer_command(root, layer)}` command again, "
        f"or delete the layer: {format_command('verify', root, '--forget', f'{LAYERS_FOLDER}/{layer}')}"
    )


def _parse_layer_name(path: Path) -> str:
    """Return the layer in the name of a tar or index such as ``part-00042.latents.tar``, or "" if the name has none."""
    return path.stem.partition(".")[2]


def _describe_difference(keys: Sequence[str], expected: Sequence[str], expected_label: str) -> str:
    """Describe how two unequal lists of sample ids differ. The message calls the expected list ``expected_label``."""
    missing_keys = sorted(set(expected) - set(keys))
    extra_keys = sorted(set(keys) - set(expected))
    if not missing_keys and not extra_keys:
        return "its samples are not in the order of the ledger"
    phrases = [
        f"lacks {', '.join(missing_keys)}" if missing_keys else "",
        f"also has {', '.join(extra_keys)}" if extra_keys else "",
    ]
    return f"differs from {expected_label}: {'; '.join(phrase for phrase in phrases if phrase)}"


def _exists(path: Path) -> bool:
    """Return whether ``path`` exists. Any ``OSError`` counts as absence."""
    try:
        path.stat()
    except OSError:
        return False
    return True
