"""The object that :func:`faceloom.open` returns. Each method imports what it needs, since a reader has few packages."""

import os
from collections.abc import Mapping, Sequence
from functools import partial
from numbers import Integral
from pathlib import Path
from typing import TYPE_CHECKING, Any

import pyarrow as pa
import pyarrow.compute as pc

from faceloom._opening.notebook import NotebookSample, render_html_table
from faceloom._opening.packages import explain_missing_package
from faceloom._opening.searching import get_query_vector, read_best_matches, score_samples
from faceloom._opening.selection import SelectedSamples
from faceloom.errors import UserError
from faceloom.host._plural import pluralize
from faceloom.shards._contents.columns import LEFT_OUT_COLUMN
from faceloom.shards._contents.table import META_JSON_COLUMNS, SampleTable, Scope
from faceloom.shards._decisions.left_out import summarise_reasons
from faceloom.shards._format.finding import find_dataset
from faceloom.shards._format.unfinished import warn_of_missing_steps
from faceloom.shards.dataset import DatasetRecord
from faceloom.shards.schema import FRAMES, HEIGHT, WIDTH
from faceloom.storage.location import location

if TYPE_CHECKING:
    from faceloom._opening.clips import ClipDataset
    from faceloom._opening.streaming import SampleStream
    from faceloom.shards.cache import ShardCache
    from faceloom.shards.loader import Loader

_FIRST = ("clip_id", "source_key", *META_JSON_COLUMNS, LEFT_OUT_COLUMN)
_USUAL = ("video", "landmarks", "valid", "prompt")


class NothingFound(UserError):
    """A dataset has none of the wanted samples. Another one in a mix may have some."""


class Dataset:
    """A dataset with its captions, people and reviews. Each call reads it as it is at that moment.

    ``scope`` says which samples a call is about:

    - ``"training"``: what ``faceloom train`` gets, and an export as far as they suit its trainer;
    - ``"not_dropped"``: also worse copies, and people whom ``--person`` did not choose;
    - ``"stored"``: also the samples that were dropped in review, or replaced when their source was decided again.

    ``where`` is a SQL condition on the columns of :meth:`samples`, and needs DuckDB. Everything here raises
    :class:`UserError` for a wrong argument or a lost or damaged table, and :class:`DamageError` for a damaged shard.
    """

    path: Path
    """The folder of the dataset; for a build, its ``dataset``."""
    _copies: pa.Table | None = None
    """In a mix: the samples that training leaves out because another dataset has a better copy."""

    def __init__(self, path: str | os.PathLike[str]) -> None:
        with explain_missing_package("this storage"):
            self.path = find_dataset(_parse_location(path)).absolute()
        warn_of_missing_steps(self.path, SampleTable(self.path).record.checksum)

    def count(self, scope: Scope = "training") -> int:
        """The number of samples."""
        return self._read_table().count(scope)

    def samples(
        self, columns: Sequence[str] | None = None, *, where: str | None = None, scope: Scope = "training"
    ) -> pa.Table:
        """A row for each sample, in the order of the tars, with these ``columns`` or with all.

        Besides the ledger's columns and added measures, there are ``caption``, ``prompt`` (the caption with the build's
        trigger), ``person``, ``person_name`` and ``left_out`` (why training does not get the sample, or null).
        """
        return self.batches(columns, where=where, scope=scope).read_all()

    def batches(
        self, columns: Sequence[str] | None = None, *, where: str | None = None, scope: Scope = "training"
    ) -> pa.RecordBatchReader:
        """Like :meth:`samples`, some rows at a time, for tables that do not fit into memory."""
        table = self._read_table()
        table.read_left_out(scope)  # refuses an unknown scope
        if columns is None:
            columns = [name for name in (*_FIRST, *table.schema.names) if name in table.schema.names]
        schema = table.read([columns] if isinstance(columns, str) else columns, scope, ()).schema
        tables = table.iter_batches([*schema.names, "clip_id"], scope)
        if (ids := _select(table, where, scope)) is not None:
            tables = (rows.filter(pc.is_in(rows["clip_id"], ids)) for rows in tables)
        batches = (batch for rows in tables for batch in rows.select(schema.names).to_batches())
        return pa.RecordBatchReader.from_batches(schema, batches)

    def search(
        self,
        phrase: str | None = None,
        *,
        like: str | None = None,
        columns: Sequence[str] = ("clip_id", "source_key"),
        limit: int | None = 100,
        where: str | None = None,
        scope: Scope = "training",
    ) -> pa.Table:
        """The ``limit`` samples that fit ``phrase``, or look ``like`` the clip with that id, best first; None gives all.

        Needs ``faceloom add DATASET search``; samples that failed there are left out. After the ``columns`` comes
        ``match``: the log-odds of the phrase against any person, or the cosine to the example. The model stays in memory,
        and so do remote vectors up to 1 GiB.
        """
        if limit is not None and not (isinstance(limit, Integral) and limit > 0):
            raise UserError(f"limit must be a whole number above 0, or None for all samples, not {limit!r}")
        table = SampleTable(self.path)
        scores = score_samples(self.path, get_query_vector(self.path, phrase, like))
        if (ids := _select(table, where, scope)) is not None:
            scores = scores.filter(pc.is_in(scores["clip_id"], ids))
        return read_best_matches(table, scores, [columns] if isinstance(columns, str) else columns, scope, limit)

    def sql(self, query: str) -> pa.Table:
        """Answer one SELECT over the views of ``faceloom audit sql``, such as ``ledger``, ``stretches`` and ``people``."""
        with explain_missing_package("sql()", "faceloom"):
            from faceloom.audit.sql import _execute_query

        with _execute_query(self.path, query) as found:
            return found.to_arrow_table()

    def sample(self, which: int | str = 0, *, scope: Scope = "training") -> NotebookSample:
        """One sample, by its row in :meth:`samples` or by its clip id in any scope. In a notebook, it plays.

        Arrays and JSON are decoded; videos and images are bytes. Raises ``IndexError`` if there is no such row.
        """
        table = self._read_table()
        if isinstance(which, str):
            selection = SelectedSamples(table, "stored", pa.array([which]))
            row = 0
            if not len(selection):
                raise NothingFound(f"{self.path} has no sample {which!r}; samples(['clip_id']) lists them")
        else:
            selection = SelectedSamples(table, scope)
            row = which
        if not -len(selection) <= row < len(selection):
            raise IndexError(f"sample {row} of {len(selection)}")
        row %= len(selection)
        for sample in selection.read(selection.slice(row, row + 1)):
            return sample.decode()
        raise UserError(f"sample {which!r} was taken down, or failed in a layer of `faceloom add`; choose another one")

    def torch(
        self,
        fields: Sequence[str] | None = None,
        *,
        where: str | None = None,
        scope: Scope = "training",
        audio_rate: int = 16_000,
        cache: "ShardCache | None" = None,
    ) -> "ClipDataset":
        """Decoded samples with a length and an index, for a ``DataLoader``.

        Only ``fields`` are read, by default the first three of these and ``prompt``:

        - ``video``: uint8 RGB ``[T, H, W, 3]``;
        - ``landmarks``: float32 ``[T, 478, 3]``, in px of that video, with z scaled like x;
        - ``valid``: bool ``[T]``, false for padding and where no face was measured;
        - ``audio``: float32 ``[N]``, mono at ``audio_rate``, as long as the video;
        - ``control``, like ``video``; ``face_mask`` and ``lip_mask``: uint8 ``[T, H, W]``, 255 inside;
        - any other stored field, decoded if it is named without its extension: ``reference``, ``pose``, ``flow``;
        - any column of :meth:`samples` with texts or numbers, such as ``prompt``. Null becomes ``""`` or NaN.
          An export has the keys of its ``meta.json`` instead.

        Later reviews change nothing, but takedowns do, as in :class:`ShardedDataset`. ``cache`` is as in :meth:`loader`.
        """
        fields = _USUAL if fields is None else [fields] if isinstance(fields, str) else list(fields)
        return self._open_clips(fields, where, scope, audio_rate, cache, None)

    def webdataset(
        self,
        fields: Sequence[str] | None = None,
        *,
        where: str | None = None,
        scope: Scope = "training",
        shuffle: int | None = None,
        rank: int | None = None,
        world: int | None = None,
    ) -> "SampleStream":
        """A ``webdataset.WebDataset``, whose ``meta.json`` has each sample's caption, prompt and person.

        Values are bytes until you call its ``decode()``. Only ``fields`` are read: by default the base's, with added flow and
        face tokens. A pass gives each sample once, split evenly over the ranks and their ``DataLoader`` workers. ``rank`` and
        ``world`` default to the values of ``torch.distributed``. ``shuffle`` is a seed, the same on all ranks, for the order
        of the shards and of the samples in each. In a process group, up to ``world - 1`` samples come twice, so that all
        ranks get equally many.
        """
        with explain_missing_package("webdataset()"):
            from faceloom._opening.streaming import SampleStream

        selection = self._select_samples([fields] if isinstance(fields, str) else fields, where, scope)
        return SampleStream(selection, shuffle, rank, world)

    def loader(
        self,
        fields: Sequence[str],
        global_batch: int,
        *,
        state: Mapping[str, Any] | None = None,
        seed: int = 0,
        where: str | None = None,
        scope: Scope = "training",
        audio_rate: int = 16_000,
        cache: "ShardCache | None" = None,
        **options: Any,
    ) -> "Loader":
        """Endless shuffled batches of ``fields``, which are named as in :meth:`torch`. Its threads read and decode.

        Given its ``state()``, a run resumes exactly, with the samples that it began with. ``options`` go to the
        :class:`Loader`; ``rank`` and ``world`` default to the values of ``torch.distributed``. A remote dataset is read
        through ``cache``, by default the one that ``faceloom train`` uses.
        """
        from faceloom._opening.loading import ClipLoader

        fields = [fields] if isinstance(fields, str) else list(fields)
        open_clips = partial(self._open_clips, fields, where, scope, audio_rate, cache)
        return ClipLoader(open_clips, global_batch, state, seed, options)

    def _read_table(self) -> SampleTable:
        table = SampleTable(self.path)
        if self._copies is not None:
            vars(table.sources)["left_out"] = pa.concat_tables([table.sources.left_out, self._copies])
        return table

    def _read_checksum(self) -> str:
        return DatasetRecord.load(self.path).checksum

    def _select_samples(self, fields: Sequence[str] | None, where: str | None, scope: Scope) -> SelectedSamples:
        table = self._read_table()
        if not len(selection := SelectedSamples(table, scope, _select(table, where, scope), fields)):
            raise _no_samples(table, where)
        return selection

    def _open_clips(
        self,
        fields: Sequence[str],
        where: str | None,
        scope: Scope,
        audio_rate: int,
        cache: "ShardCache | None",
        state: Mapping[str, Any] | None,
    ) -> "ClipDataset":
        with explain_missing_package("torch()"):
            from faceloom._opening.labelled import make_decoder, open_clips

        table = self._read_table()
        decoder = make_decoder(table, fields, audio_rate)
        if not len(
            clips := open_clips(table, scope, None if state else _select(table, where, scope), decoder, cache, state)
        ):
            raise _no_samples(table, where)
        return clips

    def __len__(self) -> int:
        return self.count()

    def __bool__(self) -> bool:
        """True, even without samples."""
        return True

    def __contains__(self, clip_id: object) -> bool:
        """Whether training gets the sample with this id."""
        return any(clip_id in batch[0].to_pylist() for batch in self.batches(["clip_id"]))

    def __getitem__(self, which: int | str) -> NotebookSample:
        """As :meth:`sample`. It opens the dataset each time, so train with :meth:`torch`."""
        return self.sample(which)

    def __repr__(self) -> str:
        return f"faceloom.open({str(self.path)!r})"

    def _repr_html_(self) -> str:
        table = SampleTable(self.path)
        record = table.record
        left_out = table.read_left_out()
        lanes = table.sources.people
        people = table.sources.replaced.drop_replaced(lanes.rename_columns({"track": "clip_id"}))["person"].unique()
        size = f"{sum(file.bytes for file in record.shards) / 1e9:,.2f} GB" if record.complete else "unfinished"
        summary = {
            "dataset": self.path,
            "training gets": pluralize(table.count(), "sample", grouped=True),
            "each sample": f"{FRAMES} frames, {HEIGHT} px high and {WIDTH} wide; an export has its own shapes",
            "left out": summarise_reasons(left_out),
            "stored": f"{pluralize(table.count('stored'), 'sample', grouped=True)}, {size}",
            "people with samples": len(people),
            "trigger": table.sources.captions.trigger,
            "licences": ", ".join(record.licences),
        }
        return render_html_table(summary)


def _parse_location(path: str | os.PathLike[str]) -> Path:
    if not isinstance(path, str | os.PathLike) and not hasattr(path, "iterdir"):  # a remote path may have only that
        raise UserError(f"{path!r} is no path or URL; to mix datasets, write faceloom.open([a, b], weights=[3, 1])")
    return location(os.path.expanduser(path) if isinstance(path, str | Path) else path)  # noqa: PTH111


def _select(table: SampleTable, where: str | None, scope: Scope) -> pa.Array | None:
    if where is None:
        return None
    with explain_missing_package("where="):
        from faceloom.shards._selecting.where import select_ids

    return select_ids(table, where, scope)


def _no_samples(table: SampleTable, where: str | None = None) -> UserError:
    why = f"none meets: {where}" if where else table.describe_training_subset() or "no clip was kept"
    return NothingFound(f"{table.root} has no samples to read: {why}")
