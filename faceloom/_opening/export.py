"""What :func:`faceloom.open` returns for the shards of ``--for webdataset``."""

import json
from collections import Counter
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Any, NoReturn

import pyarrow as pa

from faceloom._opening.dataset import Dataset, NothingFound
from faceloom._opening.export_table import ExportTable
from faceloom._opening.notebook import NotebookSample, render_html_table
from faceloom._opening.packages import explain_missing_package
from faceloom.errors import UserError
from faceloom.host._commands import quote_path
from faceloom.shards._contents.table import Scope
from faceloom.shards._format.clip_shards import SHARDS_NAME, ClipShape, ClipShardList, read_clip_shards
from faceloom.shards._format.finding import _lacks_file, is_build
from faceloom.shards.cache import ShardCache, shared_cache
from faceloom.storage._whole_files import read_bytes
from faceloom.storage.location import is_remote

if TYPE_CHECKING:
    from faceloom._opening.clips import ClipDataset


def find_export(path: Path) -> "ExportDataset | None":
    """None if ``path`` is no export. Raises :class:`UserError` if it has loose files, or is unfinished."""
    try:
        if (
            _lacks_file(path, SHARDS_NAME)
            and (trainer := json.loads(read_bytes(path / "export.json"))["trainer"]) != "webdataset"
        ):
            build = quote_path(path.parent) if is_build(path.parent) else "BUILD"
            raise UserError(
                f"no readable dataset at {path}: it has loose files for {trainer}; open the build, or make shards in "
                f"any --size, --frames and --fps with: faceloom export-clips {build} --for webdataset --out DIR"
            )
        return ExportDataset(path)
    except (OSError, ValueError, KeyError, TypeError):
        return None


class ExportDataset(Dataset):
    """It needs no dataset, and has only the scope ``training``. For its columns, see :class:`ExportTable`."""

    def __init__(self, path: Path) -> None:
        self.path = path.absolute()
        self._read_shard_list()

    def count(self, scope: Scope = "training") -> int:
        """The number of samples."""
        return sum(shard.samples for shard in self._read_shard_list(scope).shards)

    def batches(
        self, columns: Sequence[str] | None = None, *, where: str | None = None, scope: Scope = "training"
    ) -> pa.RecordBatchReader:
        """The rows of :meth:`samples`, in the order of :meth:`torch`."""
        table = ExportTable(self.path, self._read_shard_list(scope))
        return table.read([columns] if isinstance(columns, str) else columns, where).to_reader()

    def sample(self, which: int | str = 0, *, scope: Scope = "training") -> NotebookSample:
        """One sample, by its row in :meth:`samples` or by its clip id."""
        row = self.samples("clip_id")[0].index(which).as_py() if isinstance(which, str) else which
        if isinstance(which, str) and row < 0:
            raise NothingFound(f"{self.path} has no sample {which!r}; samples(['clip_id']) lists them")
        sample = self.torch(self._read_shard_list(scope).fields)[row]
        return NotebookSample(
            {name: value.numpy() if name.endswith(".npy") else value for name, value in sample.items()}
        )

    def _select_samples(self, *_: Any, **__: Any) -> NoReturn:
        """Refuses, because the tars need no filter."""
        raise UserError(f"give the tars in {self.path / 'shards'} to webdataset.WebDataset itself, or use torch()")

    def search(self, *_: Any, **__: Any) -> NoReturn:
        """Refuses, because the vectors are a dataset's."""
        raise UserError(f"{self.path} is an export; open its build for search()")

    def sql(self, query: str) -> NoReturn:  # noqa: ARG002
        """Refuses, because the views are a dataset's."""
        raise UserError(f"{self.path} is an export; use samples(where=…), or open its build for sql()")

    def _open_clips(
        self,
        fields: Sequence[str],
        where: str | None,
        scope: Scope,
        audio_rate: int,
        cache: ShardCache | None,
        state: Mapping[str, Any] | None,
    ) -> "ClipDataset":
        with explain_missing_package("torch()"):
            from faceloom._opening.clips import ClipDataset
            from faceloom._opening.decoding import SampleDecoder
            from faceloom._opening.packed import ExportShardReader, ShardRun, restore_shard_runs

        table = ExportTable(self.path, listed := self._read_shard_list(scope))
        runs = restore_shard_runs(state) if state else None
        if not state and where is not None:
            runs = [ShardRun(*each) for each in table.iter_shard_runs(where)]
        if not state and (runs == [] or not listed.shards):
            raise NothingFound(f"{self.path} has no samples to read" + f": none meets: {where}" * bool(where))
        members = {"audio", *listed.fields, *(name.partition(".")[0] for name in listed.fields)}
        keys = {} if members.issuperset(fields) else dict.fromkeys(table.meta_keys)
        decoder = SampleDecoder(self.path, fields, listed.fields, keys, audio_rate)
        cache = cache or (shared_cache() if is_remote(self.path) else None)
        reader = ExportShardReader(self.path, listed, runs, decoder.stored, cache)
        if not reader.sample_nbytes:
            raise UserError(
                f"{self.path} has none of the samples that this run began with; open its data, or start a new run"
            )
        return ClipDataset(reader, reader.shapes, decoder)

    def _read_checksum(self) -> str:
        return self._read_shard_list().checksum

    def _read_shard_list(self, scope: Scope = "training") -> ClipShardList:
        if scope != "training":
            raise UserError(f"an export has only what training gets; for the scope {scope!r}, open its build")
        return read_clip_shards(self.path)

    def _repr_html_(self) -> str:
        listed = self._read_shard_list()
        counts = sum((Counter(dict(shard.shapes)) for shard in listed.shards), Counter[ClipShape]())
        shapes = {f"clips of {w}×{h}, {t} frames": f"{count:,}" for (t, h, w), count in sorted(counts.items())}
        return render_html_table({"export": self.path, **shapes, "fps": listed.fps, "fields": ", ".join(listed.fields)})
