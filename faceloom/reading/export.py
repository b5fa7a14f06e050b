"""The object that :func:`faceloom.open` returns for an export that was made with ``--for webdataset``.

This kind of export packs its clips into tar shards. It contains only the scope ``"training"``.

The export's *shard list*, ``shards.json``, names the fields that every sample has, and each tar with its number of
samples of each ``(frames, height, width)`` shape.
"""

import json
from collections import Counter
from collections.abc import Mapping, Sequence
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any, NoReturn

import pyarrow as pa

from faceloom.curation.audio.clip_speech import SPEECH_KEYS
from faceloom.errors import UserError
from faceloom.host.messages.commands import quote_path
from faceloom.lineage.originals import UNREADABLE
from faceloom.reading.dataset import Dataset, NothingFound
from faceloom.reading.export_table import ExportTable
from faceloom.reading.exported_dataset import find_exported_dataset
from faceloom.reading.notebook import NotebookSample, render_html_table
from faceloom.reading.packages import explain_missing_package
from faceloom.shards.cache import ShardCache, shared_cache
from faceloom.shards.contents.table import Scope
from faceloom.shards.format.clip_shards import SHARDS_NAME, ClipShape, ClipShardList, read_clip_shards
from faceloom.shards.format.dataset_path import is_build, lacks_file
from faceloom.shards.query.vocabulary import Vocabulary
from faceloom.storage.urls import is_remote
from faceloom.storage.whole_files import read_bytes
from faceloom.usable.samples import ExportedClips

if TYPE_CHECKING:
    from faceloom.reading.sample_dataset import SampleDataset


def find_export(path: Path) -> "ExportDataset | None":
    """Open the export at ``path``, or return None if the folder is not recognisable as one.

    Raises:
        UserError: If the export has loose files instead of shards, or its list of shards is missing, damaged or
            unfinished.
    """
    # Without a shard list, `export.json` tells which trainer the export was made for. If that file is missing or
    # malformed too, the folder is not an export.
    try:
        if (
            lacks_file(path, SHARDS_NAME)
            and (trainer := json.loads(read_bytes(path / "export.json"))["trainer"]) != "webdataset"
        ):
            build = quote_path(path.parent) if is_build(path.parent) else "BUILD"
            raise UserError(
                f"no readable dataset at {path}: it is an export of separate files for {trainer}; open the build "
                f"instead, or export shards (at any --size, --frames and --fps) with: faceloom export-clips {build} "
                "--for webdataset --out DIR"
            )
        return ExportDataset(path)
    except OSError, ValueError, KeyError, TypeError:
        return None


class ExportDataset(Dataset):
    """An export's shards behind the interface of :class:`Dataset`. It works without the dataset that it was extracted from.

    The only scope is ``"training"``. :class:`ExportTable` describes the columns.
    """

    vocabulary_in_mix: Vocabulary | None = None
    """Set by a mix, on a copy that serves one call: what the condition may name in any member."""
    excluded_in_mix: pa.ChunkedArray | None = None
    """Set likewise: the ids of the clips that the other members exclude or supply, or None if there are none."""

    def __init__(self, path: Path) -> None:
        self.path = path.absolute()

        # Fail now if the shard list is missing, damaged or unfinished.
        self.read_shard_list()

    def count(self, scope: Scope = "training") -> int:
        """Return the number of samples in the export."""
        if self.excluded_in_mix is not None:
            return len(self.samples("clip_id", scope=scope))
        return sum(shard.samples for shard in self.read_shard_list(scope).shards)

    def batches(
        self, columns: Sequence[str] | None = None, *, where: str | None = None, scope: Scope = "training"
    ) -> pa.RecordBatchReader:
        """Stream the rows of :meth:`samples`, in the order in which :meth:`torch` indexes the samples."""
        table = ExportTable(self.path, self.read_shard_list(scope), self.vocabulary_in_mix, self.excluded_in_mix)
        return table.read([columns] if isinstance(columns, str) else columns, where).to_reader()

    def sample(self, which: int | str = 0, *, scope: Scope = "training") -> NotebookSample:
        """Read one sample, by its row number in :meth:`samples` or by its id."""
        # Arrow's `index` returns -1 for an id that is absent.
        row = self.samples("clip_id")[0].index(which).as_py() if isinstance(which, str) else which
        if isinstance(which, str) and row < 0:
            raise NothingFound(f"{self.path} has no sample {which!r}; samples(['clip_id']) lists all ids")
        sample = self.torch(self.read_shard_list(scope).fields)[row]
        return NotebookSample(
            {name: value.numpy() if name.endswith(".npy") else value for name, value in sample.items()}
        )

    def select_samples(self, *_: Any, **__: Any) -> NoReturn:
        """Raise :class:`UserError`, because an export's tars need no filtering and ``webdataset`` can read them directly."""
        raise UserError(
            f"for an export, pass the tar files in {self.path / 'shards'} directly to webdataset.WebDataset, or use torch()"
        )

    def search(self, *_: Any, **__: Any) -> NoReturn:
        """Raise :class:`UserError`, because only a dataset stores the vectors for searching."""
        raise UserError(f"{self.path} is an export; open its build for search()")

    def sql(self, query: str) -> NoReturn:  # noqa: ARG002
        """Raise :class:`UserError`, because only a dataset has the SQL views."""
        raise UserError(f"{self.path} is an export; use samples(where=…), or open its build for sql()")

    def open_sample_dataset(
        self,
        fields: Sequence[str],
        where: str | None,
        scope: Scope,
        audio_rate: int,
        cache: ShardCache | None,
        state: Mapping[str, Any] | None,
    ) -> "SampleDataset":
        """Open the decoded samples for :meth:`torch` and :meth:`loader`.

        Args:
            state: The state of a loader to resume. If it is passed, it selects the samples instead of ``where``.

        Raises:
            NothingFound: If a new run has no samples to read.
            UserError: If none of the samples of a resumed run is left.
        """
        with explain_missing_package("torch()"):
            from faceloom.reading.decoding import SampleDecoder
            from faceloom.reading.export_reader import ExportShardReader, ShardRun, restore_shard_runs
            from faceloom.reading.sample_dataset import SampleDataset

        table = ExportTable(
            self.path, shard_list := self.read_shard_list(scope), self.vocabulary_in_mix, self.excluded_in_mix
        )

        # A `ShardRun` lists the selected samples of one shape in one tar. None selects all samples, and an empty list
        # selects none.
        runs = restore_shard_runs(state) if state else None
        if not state and (where is not None or self.excluded_in_mix is not None):
            runs = [ShardRun(*run_fields) for run_fields in table.iter_shard_runs(where)]
        if not state and (runs == [] or not shard_list.shards):
            reasons = [f"none satisfies the condition: {where}"] if where else []
            reasons += (
                [] if self.excluded_in_mix is None else ["other datasets of the mix exclude or supply its footage"]
            )
            raise NothingFound(f"{self.path} has no samples to read" + f": {', or '.join(reasons)}" * bool(reasons))

        # Listing the keys of `meta.json` reads a shard, so do it only if a requested field is not a stored one.
        stored_names = {"audio", *shard_list.fields, *(name.partition(".")[0] for name in shard_list.fields)}
        keys = (
            {} if stored_names.issuperset(fields) else dict.fromkeys(table.meta_keys) | dict.fromkeys(SPEECH_KEYS, "")
        )
        decoder = SampleDecoder(self.path, fields, shard_list.fields, keys, audio_rate)
        cache = cache or (shared_cache() if is_remote(self.path) else None)
        reader = ExportShardReader(self.path, shard_list, runs, decoder.stored, cache)

        # The mean size of a sample is 0 only if none of the selected samples is still in the export.
        if not reader.sample_nbytes:
            raise UserError(
                f"{self.path} has none of the samples that this run started with; open the run's original data, or "
                "start a new run"
            )
        return SampleDataset(reader, reader.shapes, decoder)

    def find_clips(self, candidates: Sequence[Path]) -> ExportedClips | None:
        """Describe the export for the comparison with the other members of a mix.

        Args:
            candidates: Datasets from which it may have been made, besides those in the folders around it.

        Returns:
            None if its dataset cannot be found or read.
        """
        shard_list = self.read_shard_list()
        with suppress(*UNREADABLE):
            if table := find_exported_dataset(self.path, candidates):
                read_clips = partial(
                    ExportTable(self.path, shard_list).read, ["clip_id", "frames", "height", "width"], None
                )
                return ExportedClips(table, shard_list.checksum, read_clips)
        return None

    def read_vocabulary(self, where: str) -> Vocabulary:
        """Read the people and the joined columns that a condition may name in a mix with this export."""
        return ExportTable(self.path, self.read_shard_list()).read_vocabulary(where)

    def read_checksum(self) -> str:
        """Read the checksum of the list of shards, by which a mix recognises an export that is listed twice."""
        return self.read_shard_list().checksum

    def read_shard_list(self, scope: Scope = "training") -> ClipShardList:
        """Read the export's current ``shards.json``. Raises :class:`UserError` for any scope but ``"training"``."""
        if scope != "training":
            raise UserError(
                f"an export contains only the samples for training; for the scope {scope!r}, open its build"
            )
        return read_clip_shards(self.path)

    def _repr_html_(self) -> str:
        """Render a summary of the export for notebooks."""
        shard_list = self.read_shard_list()
        counts = sum((Counter(dict(shard.shapes)) for shard in shard_list.shards), Counter[ClipShape]())
        shapes = {f"clips of {w}×{h}, {t} frames": f"{count:,}" for (t, h, w), count in sorted(counts.items())}
        return render_html_table(
            {"export": self.path, **shapes, "fps": shard_list.fps, "fields": ", ".join(shard_list.fields)}
        )
