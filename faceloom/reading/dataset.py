"""The object that :func:`faceloom.open` returns for a single dataset.

The classes for a mix and for an export are subclasses of :class:`Dataset`, and override the methods that select and
open samples.

:class:`SampleTable` joins the ledger with the files beside it (its ``sources``), which hold captions, people and review
decisions. It caches what it has read, so each call here creates a new one.

Methods import their dependencies on first use, because a machine that only reads datasets may have few packages
installed.
"""

import os
from collections.abc import Mapping, Sequence
from functools import partial
from numbers import Integral
from pathlib import Path
from typing import TYPE_CHECKING, Any

import pyarrow as pa
import pyarrow.compute as pc

from faceloom.errors import UserError
from faceloom.host.messages.plural import pluralize
from faceloom.reading.notebook import NotebookSample, render_html_table
from faceloom.reading.packages import explain_missing_package
from faceloom.reading.search import get_query_vector, read_best_matches, score_samples
from faceloom.reading.selection import SelectedSamples
from faceloom.shards.contents.columns import LEFT_OUT_COLUMN
from faceloom.shards.contents.table import META_JSON_COLUMNS, SampleTable, Scope
from faceloom.shards.dataset import DatasetRecord
from faceloom.shards.decisions.left_out import summarise_reasons
from faceloom.shards.format.dataset_path import find_dataset
from faceloom.shards.query.vocabulary import Vocabulary, read_vocabulary
from faceloom.shards.schema import FRAMES, HEIGHT, WIDTH
from faceloom.storage.location import location
from faceloom.usable.samples import UsableSamples, Work, find_usable_samples

if TYPE_CHECKING:
    from faceloom.reading.sample_dataset import SampleDataset
    from faceloom.reading.streaming import SampleStream
    from faceloom.shards.cache import ShardCache
    from faceloom.shards.loader import Loader

_LEADING_COLUMNS = ("clip_id", "source_key", *META_JSON_COLUMNS, LEFT_OUT_COLUMN)
"""The columns that come first when all columns are read."""
DEFAULT_FIELDS = ("video", "landmarks", "valid", "prompt")
"""The fields that :meth:`Dataset.torch` reads by default."""


class NothingFound(UserError):
    """Raised when a dataset has none of the requested samples. A mix catches it, because another dataset may have some."""


class Dataset:
    """A dataset of training samples, as returned by :func:`faceloom.open`.

    Use :meth:`torch`, :meth:`loader` or :meth:`webdataset` for training, and :meth:`samples` for a table of metadata. Each
    call reads the dataset's current state, including its captions, people and review decisions.

    Many methods take a ``scope``, which selects the samples:

    - ``"training"``: the samples that ``faceloom train`` reads, and that an export contains if they suit its trainer;
    - ``"not_dropped"``: also lower-quality duplicates of other samples, and people whom ``--person`` did not select;
    - ``"stored"``: also the samples that were dropped in review, their duplicates, and those that were replaced when
      their source video was processed again.

    Many also take ``where``, a SQL condition on the columns of :meth:`samples`, which requires DuckDB.

    Methods raise :class:`UserError` for an invalid argument or a missing or damaged table, and :class:`DamageError` for
    a damaged shard. A build that has not finished its last steps has only the scope ``"stored"``, and so has a copy
    from ``faceloom shards repack`` that still holds samples which were taken down from its original.
    """

    path: Path
    """The folder of the dataset. For a build, this is its subfolder ``dataset``."""
    usable_in_mix: UsableSamples | None = None
    """Set by a mix, on a copy that serves one call: the samples that may be used together with the other datasets."""

    def __init__(self, path: str | os.PathLike[str]) -> None:
        with explain_missing_package("this storage"):
            self.path = find_dataset(parse_location(path)).absolute()
        SampleTable(self.path)  # This raises if the folder has no dataset, or has lost a file.

    def count(self, scope: Scope = "training") -> int:
        """Return the number of samples in ``scope``."""
        return self.find_usable(scope).table.count(scope)

    def samples(
        self, columns: Sequence[str] | None = None, *, where: str | None = None, scope: Scope = "training"
    ) -> pa.Table:
        """Return a table with one row per sample, in the order of the tar files. By default, it has all columns.

        Besides the columns of the ledger (the dataset's table of outcomes and statistics) and of added measures, there
        are ``caption``, ``prompt`` (the caption with the build's trigger word), ``person``, ``person_name`` and
        ``left_out`` (why the sample is excluded from training, or null). The sample's id is ``clip_id``, and
        ``t0_s`` and ``t1_s`` are its start and end in its source video.
        """
        return self.batches(columns, where=where, scope=scope).read_all()

    def batches(
        self, columns: Sequence[str] | None = None, *, where: str | None = None, scope: Scope = "training"
    ) -> pa.RecordBatchReader:
        """Stream the rows of :meth:`samples` in record batches, for tables that do not fit into memory."""
        usable = self.find_usable(scope, where)
        table = usable.table
        table.read_left_out(scope)  # This raises for an unknown scope.
        if columns is None:
            columns = [name for name in (*_LEADING_COLUMNS, *table.schema.names) if name in table.schema.names]

        # Reading no blocks of the dataset (the empty tuple) validates the columns and gives their types. The id is
        # always read, because `where` filters by it.
        schema = table.read([columns] if isinstance(columns, str) else columns, scope, ()).schema
        tables = table.iter_batches([*schema.names, "clip_id"], scope)
        if (ids := _get_matching_ids(usable)) is not None:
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
        """Return the samples that best match a phrase or an example sample, best first.

        This requires ``faceloom add DATASET search``; samples for which that command failed are omitted. The model
        stays in memory after the call, and so do the vectors of a remote dataset, up to 1 GiB.

        Args:
            phrase: A description of what to look for. Pass either this or ``like``.
            like: The id of a sample that serves as the example.
            limit: The maximum number of rows, or None for all samples.

        Returns:
            The requested columns, followed by ``match``. For a phrase, that is its log-odds against a neutral
            description of a person. For an example, it is the cosine similarity.
        """
        if limit is not None and not (isinstance(limit, Integral) and limit > 0):
            raise UserError(f"limit must be a whole number above 0, or None for all samples, not {limit!r}")
        usable = self.find_usable(scope, where)
        table = usable.table
        scores = score_samples(self.path, get_query_vector(self.path, phrase, like))
        if (ids := _get_matching_ids(usable)) is not None:
            scores = scores.filter(pc.is_in(scores["clip_id"], ids))
        return read_best_matches(table, scores, [columns] if isinstance(columns, str) else columns, scope, limit)

    def sql(self, query: str) -> pa.Table:
        """Run one SELECT statement on the views of ``faceloom audit sql``, such as ``ledger`` and ``people``."""
        with explain_missing_package("sql()", "faceloom"):
            from faceloom.audit.sql import execute_query

        with execute_query(self.path, query) as result:
            return result.to_arrow_table()

    def sample(self, which: int | str = 0, *, scope: Scope = "training") -> NotebookSample:
        """Read one sample, which plays as a video in a notebook.

        Arrays and JSON are decoded; videos and images stay bytes. It includes the arrays of your own layers, if they
        are up to date and cover this sample.

        Args:
            which: A row number in :meth:`samples`, or a sample's id. An id is looked up regardless of ``scope``.

        Raises:
            IndexError: If there is no such row.
        """
        if isinstance(which, str):
            return self.read_sample_by_id(which)
        selection = SelectedSamples(self.find_usable(scope).table, scope, with_own_arrays=True)
        if not -len(selection) <= which < len(selection):
            raise IndexError(f"sample {which} of {len(selection)}")
        return _read_row(selection, which % len(selection), which)

    def read_sample_by_id(self, clip_id: str, blocks: Sequence[int] | None = None) -> NotebookSample:
        """Read a stored sample for :meth:`sample`. Raises :class:`NothingFound` if there is none with this id.

        Args:
            blocks: The blocks in which to look for it, or None for all.
        """
        selection = SelectedSamples(
            SampleTable(self.path), "stored", pa.array([clip_id]), with_own_arrays=True, blocks=blocks
        )
        if not len(selection):
            raise NothingFound(f"{self.path} has no sample {clip_id!r}; samples(['clip_id']) lists all ids")
        return _read_row(selection, 0, clip_id)

    def torch(
        self,
        fields: Sequence[str] | None = None,
        *,
        where: str | None = None,
        scope: Scope = "training",
        audio_rate: int = 16_000,
        cache: "ShardCache | None" = None,
    ) -> "SampleDataset":
        """Return a map-style dataset of decoded samples, for use with a ``DataLoader``.

        Only the requested fields are read. These are available:

        - ``video``: uint8 RGB ``[T, H, W, 3]``;
        - ``landmarks``: float32 ``[T, 478, 3]``, in pixels of that video, with z scaled like x;
        - ``valid``: bool ``[T]``, False for padding and where no face was measured;
        - ``audio``: float32 ``[N]``, mono, as long as the video;
        - ``speaking_mask`` and ``other_voice_mask``: bool ``[T]``, where the person or somebody else is heard;
        - ``speech_role`` and ``timed_words``: strings, which are empty if they are unknown;
        - ``control``: the drawn landmarks, uint8 RGB ``[T, H, W, 3]``;
        - ``face_mask`` and ``lip_mask``: uint8 ``[T, H, W]``, 255 inside;
        - ``pose``: float32 ``[T, 4, 4]``, as the camera sees the head, whichever version made the sample;
        - any other stored field, such as ``reference`` or ``flow``, decoded if it is named without its extension;
        - an array of your own :class:`Layer`, such as ``speech.features``. Samples without it are excluded;
        - any text or number column of :meth:`samples`, such as ``prompt``. Null becomes ``""`` or NaN. An export offers
          the keys of its ``meta.json`` instead.

        Review decisions that are made after this call do not affect the returned dataset. Samples that ``faceloom takedown``
        removes later are replaced by others, as described in :class:`ShardedDataset`.

        Args:
            fields: The fields to read. The default is ``video``, ``landmarks``, ``valid`` and ``prompt``.
            audio_rate: The sample rate of ``audio``, in Hz.
            cache: The cache through which a remote dataset is read. The default is the one that ``faceloom train`` uses.
        """
        fields = DEFAULT_FIELDS if fields is None else [fields] if isinstance(fields, str) else list(fields)
        return self.open_sample_dataset(fields, where, scope, audio_rate, cache, None)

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
        """Return a ``webdataset.WebDataset`` whose ``meta.json`` includes each sample's caption, prompt and person.

        It also has ``speech_role``, ``speaking_mask``, ``other_voice_mask`` and ``timed_words``, as strings.

        Values are bytes until you call ``decode()`` on it. A pass yields each sample once, split evenly over the ranks
        and their ``DataLoader`` workers. In a process group, up to ``world - 1`` samples are repeated so that all ranks
        get the same number.

        Args:
            fields: The stored fields to read. The default is those of the base layer, plus flow and face tokens if they
                were added later. An array of your own :class:`Layer` is named as in ``speech.features``.
            shuffle: A seed for the order of the shards and of the samples within each. It must be the same on all
                ranks. None keeps the stored order.
            rank: The rank of this process. By default, it is taken from ``torch.distributed``.
            world: The number of ranks, with the same default.
        """
        with explain_missing_package("webdataset()"):
            from faceloom.reading.streaming import SampleStream

        selection = self.select_samples([fields] if isinstance(fields, str) else fields, where, scope)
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
        """Return an endless, resumable iterator over shuffled batches, which background threads read and decode.

        Args:
            fields: The fields to read, named as in :meth:`torch`.
            global_batch: The batch size summed over all ranks.
            state: The result of an earlier loader's ``state()``. The run then resumes exactly, with the set of samples
                that it started with.
            cache: The cache through which a remote dataset is read. The default is the one that ``faceloom train`` uses.
            options: Passed to :class:`Loader`. ``rank`` and ``world`` default to the values of ``torch.distributed``.
        """
        from faceloom.reading.loader import SampleLoader

        fields = [fields] if isinstance(fields, str) else list(fields)
        open_sample_dataset = partial(self.open_sample_dataset, fields, where, scope, audio_rate, cache)
        return SampleLoader(open_sample_dataset, global_batch, state, seed, options)

    def find_usable(self, scope: Scope, where: str | None = None, work: Work = "new") -> UsableSamples:
        """Find the samples that may be used now. Every method that selects samples starts here."""
        return self.usable_in_mix or find_usable_samples([self.path], scope, work=work, where=where)[0]

    def read_vocabulary(self, where: str) -> Vocabulary:
        """Read the people and the joined columns that a condition may name in a mix with this dataset."""
        return read_vocabulary(SampleTable(self.path), where)

    def read_checksum(self) -> str:
        """Read the checksum of the dataset's record, by which a mix recognises a dataset that is listed twice."""
        return DatasetRecord.load(self.path).checksum

    def select_samples(self, fields: Sequence[str] | None, where: str | None, scope: Scope) -> SelectedSamples:
        """Select the samples for :meth:`webdataset`. Raises :class:`NothingFound` if there are none."""
        usable = self.find_usable(scope, where)
        table = usable.table
        if not len(selection := SelectedSamples(table, scope, _get_matching_ids(usable), fields)):
            raise _make_no_samples_error(table, where, selection.num_lacking)
        return selection

    def open_sample_dataset(
        self,
        fields: Sequence[str],
        where: str | None,
        scope: Scope,
        audio_rate: int,
        cache: "ShardCache | None",
        state: Mapping[str, Any] | None,
    ) -> "SampleDataset":
        """Open the decoded samples for :meth:`torch` and :meth:`loader`.

        Args:
            state: The state of a loader to resume. If it is passed, it selects the samples instead of ``where`` and
                ``scope``.

        Raises:
            NothingFound: If there are no samples to read.
        """
        with explain_missing_package("torch()"):
            from faceloom.reading.labelled_samples import make_decoder, open_samples

        usable = self.find_usable(scope, work="resumed") if state else self.find_usable(scope, where)
        table = usable.table
        decoder = make_decoder(table, fields, audio_rate)
        _get_matching_ids(usable)
        if not len(samples := open_samples(usable, decoder, cache, state)):
            raise _make_no_samples_error(table, where, samples.reader.excluded_count)
        return samples

    def __len__(self) -> int:
        return self.count()

    def __bool__(self) -> bool:
        """Return True, even if the dataset has no samples."""
        return True

    def __contains__(self, clip_id: object) -> bool:
        """Return whether the sample with this id is in the scope ``"training"``."""
        return any(clip_id in batch[0].to_pylist() for batch in self.batches(["clip_id"]))

    def __getitem__(self, which: int | str) -> NotebookSample:
        """Read one sample with :meth:`sample`. This opens the dataset on every call, so use :meth:`torch` for training."""
        return self.sample(which)

    def __repr__(self) -> str:
        return f"faceloom.open({str(self.path)!r})"

    def _repr_html_(self) -> str:
        """Render a summary of the dataset for notebooks."""
        table = SampleTable(self.path)
        record = table.record
        left_out = table.read_left_out()

        # This table has one row per face track, whose id is that of its first sample. Count the people, without the
        # tracks that were replaced when their footage was curated again.
        people_rows = table.sources.people
        people = table.sources.replaced.drop_replaced(people_rows.rename_columns({"track": "clip_id"}))[
            "person"
        ].unique()
        size = f"{sum(file.bytes for file in record.shards) / 1e9:,.2f} GB" if record.complete else "unfinished"
        summary = {
            "dataset": self.path,
            "used for training": pluralize(table.count(), "sample", grouped=True),
            "each sample": f"{FRAMES} frames, {HEIGHT} px high and {WIDTH} wide; exported clips can have other shapes",
            "excluded": summarise_reasons(left_out),
            "stored": f"{pluralize(table.count('stored'), 'sample', grouped=True)}, {size}",
            "people with samples": len(people),
            "trigger": table.sources.captions.trigger,
            "licences": ", ".join(record.licences),
        }
        return render_html_table(summary)


def parse_location(path: str | os.PathLike[str]) -> Path:
    """Convert a user's path or URL to a path object, and expand ``~``. Raises :class:`UserError` for any other type."""
    if not isinstance(path, str | os.PathLike) and not hasattr(path, "iterdir"):  # Remote paths may not be PathLike.
        raise UserError(f"{path!r} is not a path or URL; to mix datasets, write faceloom.open([a, b], weights=[3, 1])")
    return location(os.path.expanduser(path) if isinstance(path, str | Path) else path)  # noqa: PTH111


def _read_row(selection: SelectedSamples, row: int, which: int | str) -> NotebookSample:
    """Read and decode one sample of a selection.

    Args:
        which: The row number or the id that the user has asked for.
    """
    # The read yields nothing if the sample was taken down, or if an added layer lacks it.
    for sample in selection.read(selection.slice(row, row + 1)):
        return sample.decode()
    raise UserError(f"sample {which!r} was taken down, or failed in a layer of `faceloom add`; choose another one")


def _get_matching_ids(usable: UsableSamples) -> pa.Array | None:
    """Evaluate the condition, if there is one, and say how to install DuckDB if that is missing."""
    with explain_missing_package("where="):
        return usable.matching_ids


def _make_no_samples_error(table: SampleTable, where: str | None = None, num_lacking: int = 0) -> UserError:
    """Create the error that explains why a dataset has no samples to read.

    Args:
        num_lacking: The number of samples that would be read if the layers of the requested fields had them.
    """
    if num_lacking:
        return NothingFound(
            f"{table.root} has no samples to read: every sample was skipped by a requested layer, or failed in it"
        )
    reason = (
        f"none satisfies the condition: {where}" if where else table.describe_training_subset() or "no footage was kept"
    )
    return NothingFound(f"{table.root} has no samples to read: {reason}")
