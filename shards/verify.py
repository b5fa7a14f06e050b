"""Proves that a dataset is whole: recomputes every digest and names everything that is damaged, missing or unexpected.

The chain of trust starts at ``dataset.json`` and, for a further layer, at ``layers/<layer>.json``. Each contains its own
checksum and the sha256 of every tar, index and ledger fragment. From there, :mod:`faceloom.shards._format.tar_check`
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
from faceloom.host._files import FILE_BROWSER_FILES
from faceloom.shards._contents.kinds import DATASET_FILE_KINDS, SHARDS_CARD_NAME
from faceloom.shards._contents.presence import find_lost_files
from faceloom.shards._format.catalogue_files import check_catalogue
from faceloom.shards._format.finding import find_dataset
from faceloom.shards._format.inventory import LostFile
from faceloom.shards._format.spreading import map_large_parts
from faceloom.shards._format.tar_check import Problem, cannot_read, check_tar
from faceloom.shards._side_tables.analysis_check import check_analysis
from faceloom.shards.dataset import (
    LEDGER_FOLDER,
    NEXT_RECORD_NAME,
    RECORD_NAME,
    SHARD_FOLDER,
    DatasetRecord,
    index_path,
    ledger_path,
    part_name,
    tar_path,
)
from faceloom.shards.index import DamageError, read_layer_file
from faceloom.shards.layers import (
    LAYERS_FOLDER,
    LayerRecord,
    layer_command,
    layer_ledger_path,
    layer_names,
    layer_record_path,
)
from faceloom.shards.schema import ADDED_LAYERS, BASE_LAYER
from faceloom.storage._whole_files import is_temporary, map_parts, read_bytes
from faceloom.storage.location import AnyPath


def verify(dataset_dir: AnyPath) -> list[Problem]:
    """Check every kind of file in a dataset. An empty list means that none is damaged or lost.

    A damaged, missing or unreadable file never raises an error, but is reported as a :class:`Problem`. Memory grows
    only with the tables of people, copies and decisions. If ``dataset.json`` itself cannot be trusted, that is the only
    problem reported. If the record of a layer cannot be trusted, that is the only problem reported for this layer.
    """
    dataset_dir = find_dataset(dataset_dir)
    try:
        record = DatasetRecord.load(dataset_dir)
    except UserError as error:
        return [Problem(RECORD_NAME, None, str(error))]
    manifest = record.manifest
    base = _Layer(dataset_dir, BASE_LAYER, RECORD_NAME, record, "kept", _base_remedy(record))
    layers, problems = _load_layers(dataset_dir, record)
    if manifest.block_clips < 1 or manifest.blocks != manifest.blocks_of_clips:
        message = f"{manifest.clips} clips do not make {manifest.blocks} blocks of {manifest.block_clips}"
        problems.append(Problem(RECORD_NAME, None, message))
    for layer in (base, *layers):
        problems += layer.check_record(manifest.blocks)
    parts = range(manifest.blocks)
    nbytes = sum(file.bytes for layer in (base, *layers) for file in layer.record.shards)
    for found in map_large_parts([dataset_dir], partial(_check_part, record, base, layers), parts, len(parts), nbytes):
        problems += found
    # A run that adds clips may have written some of their blocks.
    blocks = manifest.blocks
    try:
        blocks = record.in_work(dataset_dir).manifest.blocks
    except UserError as error:
        problems.append(Problem(NEXT_RECORD_NAME, None, str(error)))
    problems += [*check_analysis(dataset_dir, record, base.remedy), *_check_beside(dataset_dir, record)]
    return [*problems, *check_catalogue(dataset_dir, nbytes), *_check_strays(dataset_dir, blocks, base, layers)]


def _check_part(record: DatasetRecord, base: "_Layer", layers: Sequence["_Layer"], part: int) -> list[Problem]:
    """The problems of one part in all layers. This may run on any node."""
    fragment, problems = base.check_part(part)
    rows = record.manifest.block_rows(part)
    counted = 0 if fragment is None else len(fragment.clips if record.repacked else fragment.manifest_clips)
    if fragment and counted != rows:
        message = f"has {counted} clips of the manifest, but its block has {rows}"
        problems.append(Problem(base.fragment_file(part), None, message))
    if fragment and not record.repacked and fragment.strayed:
        message = f"the row of {fragment.strayed}, a further window, does not follow the row of its clip"
        problems.append(Problem(base.fragment_file(part), None, message))
    for layer in layers:
        outcomes, found = layer.check_part(part)
        problems += found
        if fragment and outcomes and outcomes.clips != fragment.done:
            message = _difference(outcomes.clips, fragment.done, "the kept clips of the base")
            problems.append(Problem(layer.fragment_file(part), None, message))
    return problems


@dataclass(frozen=True)
class _Fragment:
    """The content of a ledger fragment: its clips, and in ``done`` those that are in the tar, in that order.

    For a further window, ``of_clips`` names its clip.
    """

    clips: list[str]
    done: list[str]
    of_clips: list[str | None]

    @property
    def manifest_clips(self) -> list[str]:
        """The clips that are not further windows of another clip."""
        return [clip for clip, of_clip in zip(self.clips, self.of_clips, strict=True) if of_clip is None]

    @property
    def strayed(self) -> str | None:
        """The first further window that does not follow its clip or another window of it."""
        last = None
        for clip, of_clip in zip(self.clips, self.of_clips, strict=True):
            if of_clip is None:
                last = clip
            elif of_clip != last:
                return clip
        return None


@dataclass(frozen=True)
class _Layer:
    """The base or a further layer: its tars, indexes and ledger fragments, and the record that lists them.

    ``file`` is the record's name in the dataset. ``done`` is the outcome of clips that are in a tar.
    """

    root: Path
    name: str
    file: str
    record: DatasetRecord | LayerRecord
    done: str
    remedy: str

    def fragment_path(self, part: int) -> Path:
        if self.name == BASE_LAYER:
            return ledger_path(self.root, part)
        return layer_ledger_path(self.root, self.name, part)

    def fragment_file(self, part: int) -> str:
        return str(self.fragment_path(part).relative_to(self.root))

    def known_files(self, blocks: int) -> set[Path]:
        """All files that belong to the layer: its ledger fragments, and the tars and indexes of its parts.

        Parts are those that the record lists or, as long as it lists none, those that a fragment commits.
        """
        known = {self.fragment_path(part) for part in range(blocks)}
        parts = {file.part for file in self.record.shards}
        if not self.record.complete:
            parts |= {
                part for part, there in enumerate(map_parts(self.root, self._has_fragment, range(blocks))) if there
            }
        for part in parts:
            known |= {tar_path(self.root, part, self.name), index_path(self.root, part, self.name)}
        return known

    def _has_fragment(self, part: int) -> bool:
        return _exists(self.fragment_path(part))

    def check_record(self, blocks: int) -> Iterator[Problem]:
        """A finished record lists the tar of every part exactly once, and every ledger fragment."""
        if not self.record.complete:
            yield Problem(self.file, None, f"the run is not finished; {self.remedy} to resume it")
        listed = Counter((file.layer, file.part) for file in self.record.shards)
        expected = {(self.name, part) for part in range(blocks)}
        for (layer, part), times in sorted(listed.items()):
            if times > 1:
                yield Problem(self.file, None, f"lists {part_name(part)}.{layer} {times} times")
            if (layer, part) not in expected:
                yield Problem(self.file, None, f"lists {part_name(part)}.{layer}, but there is no such part")
        if self.record.complete:
            if len(self.record.ledger) != blocks:
                yield Problem(self.file, None, f"lists {len(self.record.ledger)} ledger fragments for {blocks} blocks")
            for layer, part in sorted(expected - set(listed)):
                yield Problem(self.file, None, f"does not list {part_name(part)}.{layer}")

    def check_part(self, part: int) -> tuple[_Fragment | None, list[Problem]]:
        """The ledger fragment of a part (``None`` if it cannot be read), and all problems of fragment, tar and index."""
        fragment, problems = self._read_fragment(part)
        files = [file for file in self.record.shards if (file.layer, file.part) == (self.name, part)]
        if not files and not self.record.complete and self._has_fragment(part):
            # A run lists its shards when it ends. Until then, a part is committed by its fragment.
            try:
                files = [read_layer_file(self.root, part, self.name)]
            except DamageError as error:
                file = index_path(self.root, part, self.name).relative_to(self.root)
                problems.append(Problem(str(file), None, str(error)))
        for listed in files:
            keys, found = check_tar(self.root, listed, self.file)
            problems += found
            if fragment and keys is not None and list(keys) != fragment.done:
                message = _difference(keys, fragment.done, f"the {self.done} clips of the ledger")
                tar = tar_path(self.root, part, self.name).relative_to(self.root)
                problems.append(Problem(str(tar), None, message))
        return fragment, problems

    def _read_fragment(self, part: int) -> tuple[_Fragment | None, list[Problem]]:
        path = self.fragment_path(part)
        file = self.fragment_file(part)
        if not _exists(path):
            return None, [Problem(file, None, f"the ledger fragment of block {part} is missing; {self.remedy}")]
        problems = []
        listed = self.record.ledger
        try:
            data = read_bytes(path)
            if part < len(listed) and hashlib.sha256(data).hexdigest() != listed[part]:
                problems.append(Problem(file, None, f"altered since the run ended: sha256 differs from {self.file}"))
            with pq.ParquetFile(pa.BufferReader(data), page_checksum_verification=True) as parquet:
                table = parquet.read()  # all columns, to check the checksum of every page
                stated = int(parquet.schema_arrow.metadata[b"rows"])
            columns = (table.column(name).to_pylist() for name in ("clip_id", "outcome", "shard_sample"))
            clips, outcomes, positions = columns
            # Only the base has further windows.
            of_clips = table["of_clip"].to_pylist() if "of_clip" in table.column_names else [None] * len(clips)
            if not all(isinstance(clip, str) for clip in clips):
                raise ValueError("column clip_id is not text")
        except Exception as error:  # pyarrow reports a damaged file with half a dozen unrelated exception types
            message = f"unreadable ledger fragment ({type(error).__name__}: {error}); delete it and {self.remedy}"
            return None, [*problems, Problem(file, None, message)]
        if len(clips) != stated:
            problems.append(Problem(file, None, f"has {len(clips)} rows, but its metadata says {stated}"))
        if len(set(clips)) != len(clips):
            problems.append(Problem(file, None, "lists a clip more than once"))
        rows = [row for row, outcome in enumerate(outcomes) if outcome == self.done]
        if [positions[row] for row in rows] != list(range(len(rows))):
            problems.append(Problem(file, None, f"the {self.done} clips are not numbered 0, 1, 2, … in shard_sample"))
        return _Fragment(clips, [clips[row] for row in rows], of_clips), problems


def _load_layers(root: Path, base: DatasetRecord) -> tuple[list[_Layer], list[Problem]]:
    layers = []
    problems = []
    for name in layer_names(root):
        file = str(layer_record_path(root, name).relative_to(root))
        command = layer_command(root, name) if name in ADDED_LAYERS else f"faceloom encode --layer {name}"
        remedy = f"run the same `{command}` command again"
        try:
            layers.append(_Layer(root, name, file, LayerRecord.load(root, name, base), "encoded", remedy))
        except UserError as error:
            problems.append(Problem(file, None, str(error)))
    return layers, problems


def _check_beside(root: Path, record: DatasetRecord) -> list[Problem]:
    """The problems of the files beside the ledger."""
    problems = []
    with suppress(UserError):  # the check of that kind reports it
        problems += [
            Problem(file, None, str(LostFile.of(root, file, kind.command, kind.advice)))
            for kind, file in find_lost_files(root)
        ]
    for kind in DATASET_FILE_KINDS:
        try:
            found = list(kind.check(root, kind.name, record)) if callable(kind.check) else []
        except (OSError, UserError) as error:
            found = [Problem(kind.name, None, str(error))]
        told = {problem.message for problem in problems}  # a damaged inventory stops several checks
        problems += [problem for problem in found if problem.file != kind.name or problem.message not in told]
    return problems


def _base_remedy(record: DatasetRecord) -> str:
    command = "curate"
    if record.repacked:
        command = "shards repack"
    if "redecided_from" in record.config:
        command = "apply"
    return f"run the same `faceloom {command}` command again"


def _check_strays(root: Path, blocks: int, base: _Layer, layers: Sequence[_Layer]) -> Iterator[Problem]:
    """Files that no run leaves behind: unfinished writes, and shards or fragments that are not part of the dataset."""
    known = base.known_files(blocks).union(*(layer.known_files(blocks) for layer in layers))
    known.add(root / SHARD_FOLDER / SHARDS_CARD_NAME)
    # If the record of a layer cannot be trusted, its files are not known, so none of them can be called unexpected.
    distrusted = set(layer_names(root)) - {layer.name for layer in layers}
    folders = [root / SHARD_FOLDER, root / LEDGER_FOLDER]
    if _exists(root / LAYERS_FOLDER):
        known |= {layer_record_path(root, name) for name in layer_names(root)}
        known |= {root / LAYERS_FOLDER / name for name in layer_names(root)}
        folders += [root / LAYERS_FOLDER, *(root / LAYERS_FOLDER / layer.name for layer in layers)]
    for folder in (root, *folders):
        try:
            paths = sorted(path for path in folder.iterdir() if path.name not in FILE_BROWSER_FILES)
        except OSError as error:
            if blocks:
                yield Problem(str(folder.relative_to(root)), None, cannot_read(error))
            continue
        for path in paths:
            file = str(path.relative_to(root))
            if is_temporary(path):
                message = f"left by an interrupted write; {base.remedy}, or delete it"
                yield Problem(file, None, message)
            elif folder != root and path not in known and _layer_of(path) not in distrusted:
                yield Problem(file, None, "unexpected file: neither listed nor committed by a ledger fragment")


def _layer_of(path: Path) -> str:
    """The layer in the name of a tar or index such as ``part-00042.latents.tar``; empty for other files."""
    return path.stem.partition(".")[2]


def _difference(keys: Sequence[str], expected: Sequence[str], what: str) -> str:
    missing = sorted(set(expected) - set(keys))
    extra = sorted(set(keys) - set(expected))
    if not missing and not extra:
        return "its samples are not in the order of the ledger"
    parts = [f"lacks {', '.join(missing)}" if missing else "", f"also has {', '.join(extra)}" if extra else ""]
    return f"differs from {what}: {'; '.join(part for part in parts if part)}"


def _exists(path: Path) -> bool:
    try:
        path.stat()
    except OSError:
        return False
    return True
