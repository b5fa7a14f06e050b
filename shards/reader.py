"""Read the samples of a dataset by number: selected fields of selected layers, checked, and straight into tensors.

In this module, a *shard* is one block with the tars of all requested layers.

Two helpers hold the state of a dataset. The :class:`Join` lists the blocks, their tars and their sample counts as they
were when the run began; a dataset's checksum changes when it grows or has a takedown, and ``Join.base`` is the one it
had then. The :class:`TakedownWatcher` looks for takedowns once a minute and after a failed read. Its ``gaps`` say which
samples are gone and which tars have replaced the listed ones, and become a new object whenever that changes.

The index of a tar says where each member is, so fields that were not requested are neither read nor fetched. Every
member is checked against its crc32c (see :mod:`faceloom.shards.reading.open_shard`), and every index against the sha256
in the dataset's record.
"""

import bisect
import contextlib
import json
import logging
import os
import threading
import time
from collections import OrderedDict
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from dataclasses import replace
from functools import lru_cache, partial
from itertools import accumulate, chain
from pathlib import Path
from typing import Any

import numpy as np
import numpy.typing as npt
import torch

from faceloom.errors import UserError
from faceloom.host.system import WINDOWS
from faceloom.shards.cache import FetchError, ShardCache
from faceloom.shards.decisions.left_out import group_ids_by_block
from faceloom.shards.format.own_arrays import EXTENSION_BY_DTYPE, OWN_PREFIX
from faceloom.shards.index import DamageError
from faceloom.shards.layers import amended_meta
from faceloom.shards.plan import draw_numbers
from faceloom.shards.reading import skipped
from faceloom.shards.reading.files import UNNAMED, DatasetFiles
from faceloom.shards.reading.gaps import TakedownGaps, TakenDown, read_first_available
from faceloom.shards.reading.join import FieldName, Join
from faceloom.shards.reading.open_shard import (
    OpenField,
    OpenShard,
    OpenTar,
    fill_from_bytes,
    fill_from_tar,
    find_tar_rows,
)
from faceloom.shards.reading.own_fields import resolve_own_field
from faceloom.shards.reading.ranges import TarMember, coalesce_members
from faceloom.shards.reading.remote_tar import RemoteTar
from faceloom.shards.reading.watch import TakedownWatcher
from faceloom.shards.schema import FLOW_LAYER, TOKENS_LAYER
from faceloom.storage.location import location
from faceloom.storage.threads import map_ahead
from faceloom.usable.samples import find_usable_samples, refuse_unfit_dataset

logger = logging.getLogger(__name__)

OPEN_SHARDS = 64
"""The number of shards whose local tars a dataset keeps open. A process may be allowed only 1 024 descriptors."""

MAX_CACHED_INDEXES = 512
"""How many shards' indexes a dataset keeps. That covers two shuffle windows, even if a shard has only 16 samples."""
_NUM_OPENING_LOCKS = 64
"""The number of locks over which the shards are spread, so that several can be opened at the same time."""
_AFTER_FORK_LOCK = threading.Lock()
"""Lets one thread reset a dataset's open files after a fork. The child gets this lock in the released state."""
if not WINDOWS:
    os.register_at_fork(after_in_child=_AFTER_FORK_LOCK._at_fork_reinit)  # type: ignore[attr-defined]  # noqa: SLF001
_MAX_NAMED_SAMPLES = 20
"""How many excluded samples a warning names."""
_FLOW_META = f"{FLOW_LAYER}/flow.json"
"""The field of the added flow layer with the values that replace those about flow in ``meta.json``."""
_TORCH_DTYPES = {name: getattr(torch, name) for name in ("uint16", *EXTENSION_BY_DTYPE)}


class ShardedDataset:
    """A map-style dataset over stored samples, in the order of the blocks, with ``len`` and ``[i]`` for PyTorch and Grain.

    The dataset has the samples that all layers in ``fields`` have. Samples that ``faceloom encode`` could not encode
    are counted in ``excluded_count`` instead of ``len(dataset)``, and a warning names them. It skips the samples
    that ``faceloom train`` skips, and refuses the datasets that it refuses.

    Flow and face tokens come from the layers of ``faceloom add`` if the dataset has them. ``meta.json`` then describes
    the flow and tokens that are read with it.

    Within a minute of a takedown, the number of a removed sample leads to another sample, the same one in every
    process. The length and the other numbers do not change. ``[i]`` always has all its fields from one sample.

    Several threads may use the dataset. It can be pickled and survives a fork: each process opens the files itself, at
    most ``OPEN_SHARDS`` shards at a time.

    Args:
        root: A folder or, with a ``cache``, a URL.
        fields: Field names from the schema. Those of other layers than the base have the layer in front, as in
            ``latents/video_moments.safetensors``. An array of a user's layer is named as in ``speech.features``.
        expect: Maps a layer to the fingerprint that it must have. For ``base``, this is the fingerprint of its
            configuration.
        cache: The local cache through which the files are read. With one, the dataset counts as remote.
        ignore: Layers of ``faceloom add`` that should not override the base.
        leave_out: Pass False to get worse copies of the same footage, and people who were not chosen, too. These are
            the samples of the scope ``not_dropped``.
        resuming: The loader state of a run that is being resumed. The dataset then has the samples that the run began
            with, whatever was decided since.

    Raises:
        UserError: If the dataset, a layer or a field is missing, incomplete or not the expected one.
        DamageError: If no shard can be read at all.
    """

    def __init__(
        self,
        root: Path | str,
        fields: Sequence[str],
        *,
        expect: Mapping[str, str] | None = None,
        cache: ShardCache | None = None,
        ignore: Collection[str] = (),
        leave_out: bool | None = None,
        resuming: Mapping[str, Any] | None = None,
    ) -> None:
        files = DatasetFiles(root, cache)

        # Find the layer that each field is read from. Flow and face tokens go to an added layer, if there is one.
        self.names = {
            field: resolve_own_field(files.root, field, files.has_layer)
            or FieldName.resolve(field, files.has_layer, ignore)
            for field in fields
        }
        self.requested_fields = tuple(self.names)
        if not self.names:
            raise UserError(f"no fields to read from {root}; pass at least one")
        layers = list(dict.fromkeys(name.layer for name in self.names.values()))

        # `meta.json` must describe the flow that is read with it, so this field is needed although it was not
        # requested.
        if FLOW_LAYER in layers and "meta.json" in self.names:
            self.names[_FLOW_META] = FieldName.parse(_FLOW_META)

        # A resumed run sees the dataset as it was when the run began, and skips the samples that it skipped then.
        saved_skips = None if resuming is None else resuming.get(skipped.LEFT_OUT_KEY, {})
        loaded_at = time.time()

        # The keys of `saved_skips` are the checksums that the run's datasets had when it began. A dataset may be
        # missing there if it had no skipped samples and no recorded changes then. `UNNAMED` covers that case: it stands
        # for the dataset's checksum before its first recorded change.
        join = Join.load(files, layers, expect or {}, [*(saved_skips or ()), UNNAMED] if resuming else ())

        # `join.checksum` is the dataset's checksum now, which differs from `join.base` if it has changed since the run
        # began.
        self.watch = TakedownWatcher(
            files.root, join.base, last_checksum=join.checksum, gaps=join.gaps, checked_at=loaded_at, cache=cache
        )
        if saved_skips is None:
            (usable,) = find_usable_samples([location(files.root)], "not_dropped" if leave_out is False else "training")
            skipped_ids = group_ids_by_block(usable.left_out)
        else:
            skipped_ids = skipped.restore_skipped_samples(join, saved_skips, leave_out=bool(leave_out))
        self.join = join.without(skipped_ids)

        # A bare list of skipped samples comes from a reader that has checked the dataset itself. A remote
        # dataset is not checked, because its run must be able to resume with fsspec alone.
        if resuming and resuming.keys() != {skipped.LEFT_OUT_KEY} and "://" not in files.root:
            refuse_unfit_dataset(Path(files.root), "resumed")

        # If a loader's state lacks this dataset's checksum, a resumed run does two things that can change its
        # numbering. With `leave_out`, it works out anew which samples to skip. And it reads the dataset as it was
        # before its first recorded change, which is wrong if the run began after that change (`has_history`).
        self.is_named = leave_out is not False or join.has_history
        """Whether a loader's state must name this dataset's checksum even if no sample is skipped."""
        self.initialise_reading()

    def initialise_reading(self) -> None:
        """Set up the state for reading, warn about excluded samples, and find the dtypes and shapes of the arrays."""
        self._ends = list(accumulate(self.shard_sizes))
        """The cumulative shard sizes: for each shard, the number of the first sample after it."""
        self._thread = threading.local()
        self.reset_open_files()
        if self.excluded_count:
            self._report_excluded()
        self.arrays, self.sample_nbytes = self.watch.read_with_retry(lambda _: self._inspect_first_shard())

    arrays: Mapping[str, tuple[torch.dtype, tuple[int, ...]]]
    """The dtype and shape of each field that is an array, taken from the first shard that opens and has a sample left."""
    sample_nbytes: int
    """The mean size of a sample, summed over the fields, in the first shard that opens and has a sample left. It is 0
    if the dataset had no sample left when it was opened.
    """

    @property
    def root(self) -> str:
        """The folder or URL of the dataset."""
        return self.join.files.root

    @property
    def fields(self) -> tuple[str, ...]:
        """The fields of a sample, as they were requested."""
        return self.requested_fields

    @property
    def digest(self) -> str:
        """A hexadecimal sha256 that identifies the samples and their order.

        It covers the records of the layers, which determine the indexes, and the ids of the skipped samples.
        """
        return self.join.digest

    @property
    def shard_sizes(self) -> tuple[int, ...]:
        """The number of samples in each shard, in reading order. Damage to the shards does not change it."""
        return self.join.sizes

    @property
    def shard_bytes(self) -> tuple[int, ...]:
        """For each shard, the total size of its tars in the requested layers."""
        return tuple(sum(file.bytes for file in block.files.values()) for block in self.join.blocks)

    @property
    def excluded_count(self) -> int:
        """The number of samples that are left out because a requested layer lacks them."""
        return self.join.excluded_count

    def excluded(self) -> Iterator[tuple[str, str]]:
        """Yield the id of each sample that a requested layer lacks, with the name of that layer.

        Raises:
            DamageError: If an index cannot be read.
        """
        return self.join.excluded()

    def serialise_left_out(self) -> skipped.SkippedSamples:
        """Return the dataset's checksum and skipped samples, in the form in which a loader's state stores them.

        The result is empty if no sample is skipped and ``is_named`` is False. A resumed run then finds the checksum
        through :data:`UNNAMED`.
        """
        skipped_by_block = {block.base.part: block.skipped for block in self.join.blocks if block.skipped}
        return skipped.serialise_skipped(self.join.base, skipped_by_block) if skipped_by_block or self.is_named else {}

    @property
    def is_remote(self) -> bool:
        """Whether the files are read through a cache."""
        return self.join.files.cache is not None

    def __len__(self) -> int:
        return self._ends[-1] if self._ends else 0

    def __getitem__(self, i: int) -> dict[str, Any]:
        """Return sample ``i`` as a dictionary of its fields, with its id under ``__key__``.

        Arrays are tensors, JSON is decoded, and other files are bytes.

        Raises:
            IndexError: If ``i`` is out of range.
            DamageError: If any byte is not as it was written. The message names the file and the member.
            UserError: If all samples were taken down.
        """
        return self.read_with_fallback(i, self.read_sample)

    def read_sample(self, i: int) -> dict[str, Any]:
        """Read the id and all requested fields of sample ``i`` into a new dictionary."""
        sample: dict[str, Any] = {"__key__": self.key(i)}
        with self.prefetch_sample(i):
            for field in self.requested_fields:
                shape = self.shape(i, field)
                if shape is None:
                    sample[field] = self.read_file(i, field)
                else:
                    sample[field] = torch.empty(shape, dtype=self.arrays[field][0])
                    self.read_into(i, field, sample[field])
        return sample

    def key(self, i: int) -> str:
        """Return the id of sample ``i``. Raise :class:`DamageError` if its shard cannot be opened."""
        shard, row = self.read_with_fallback(i, self.locate)
        return shard.keys[row]

    def shape(self, i: int, field: str) -> tuple[int, ...] | None:
        """Return the shape of a field of sample ``i``, or None if the field is not an array.

        Raises:
            DamageError: If the sample's shard cannot be opened.
        """
        shard, row = self.read_with_fallback(i, self.locate)
        return shard.fields[field].shape(row)

    def read_into(self, i: int, field: str, out: torch.Tensor | memoryview | npt.NDArray[Any]) -> None:
        """Read an array of sample ``i`` directly into ``out``, a contiguous tensor or buffer of the same size.

        Raises:
            DamageError: If the member is damaged. The message names the file and the member, and the content of ``out``
                is undefined.
            UserError: If ``out`` does not have the size of the array.
        """
        if isinstance(out, torch.Tensor):
            out = out.view(-1).view(torch.uint8).numpy()
        target = np.frombuffer(out, np.uint8)
        self.read_with_fallback(i, lambda number: self._read_member(number, field, target))

    def read_file(self, i: int, field: str) -> Any:
        """Read a field of sample ``i`` that is not an array. JSON is decoded, and other files are returned as bytes.

        Raises:
            DamageError: If the member is damaged. The message names the file and the member.
        """
        return self.read_with_fallback(i, lambda number: self.read_stored_file(number, field))

    def read_with_fallback[T](self, i: int, read: Callable[[int], T]) -> T:
        """Return ``read(i)``, or call ``read`` with the number of a substitute if sample ``i`` was taken down.

        Calls that are nested in ``read`` choose no substitute of their own, so that all fields come from one sample.

        Raises:
            UserError: If all samples were taken down.
        """
        # `read_without_fallback` sets this flag while it runs, so this is a nested call, and the outer one handles
        # takedowns.
        if hasattr(self._thread, "is_reading"):
            return read(i)
        for number in chain([i], self.draw_stand_ins(i)):
            with contextlib.suppress(TakenDown):
                return self.read_without_fallback(number, read)
        raise make_all_taken_down_error([self])

    def draw_stand_ins(self, i: int) -> Iterator[int]:
        """Yield the numbers of all other samples, in the fixed order in which they substitute for sample ``i``."""
        sample_number = int(i) % len(self)
        yield from draw_numbers(len(self), sample_number, "stand-in", sample_number)

    def read_without_fallback[T](self, i: int, read: Callable[[int], T]) -> T:
        """Return ``read(i)``, and retry if a takedown replaces the files during the call.

        Raises:
            TakenDown: If sample ``i`` itself was taken down.
        """
        self._thread.is_reading = True
        try:
            return self.watch.read_with_retry(lambda _: read(i))
        finally:
            del self._thread.is_reading

    def poll_gaps(self) -> TakedownGaps:
        """Return what takedowns have removed. The result is a new object if earlier reads may be out of date."""
        self.watch.poll_gaps()
        return self._refresh_join().gaps

    def _refresh_join(self) -> Join:
        """Drop the files that were opened before a fork or a takedown, and return the current :class:`Join`."""
        if os.getpid() != self._process:
            # The other locks may be held by the parent's threads, which do not exist in this process.
            with _AFTER_FORK_LOCK:
                if os.getpid() != self._process:
                    self.reset_open_files()
        if self.join.gaps is not self.watch.gaps:
            with self._lock:
                if self.join.gaps is not (gaps := self.watch.gaps):
                    self._close_shards()
                    self.join = replace(self.join, gaps=gaps)
        return self.join

    def read_stored_file(self, i: int, field: str) -> Any:
        """Read a field that is not an array, and decode it if it is JSON. ``meta.json`` is amended for the added layers."""
        data = self._read_member(i, field, None).tobytes()
        if field == "meta.json":
            flow = self.read_file(i, _FLOW_META) if _FLOW_META in self.names else None
            return amended_meta(json.loads(data), flow, TOKENS_LAYER in self.join.layers)
        return json.loads(data) if field.endswith(".json") else data

    def _read_member(self, i: int, field: str, target: npt.NDArray[np.uint8] | None) -> npt.NDArray[np.uint8]:
        """Read and check one field of sample ``i``.

        Args:
            target: The buffer for an array's values. If None, the whole member is returned in a new buffer.
        """
        shard, row = self.locate(i)
        if not self.is_remote:
            return shard.fields[field].read(row, target, partial(fill_from_tar, shard.local[self.names[field].layer]()))

        # Use what `prefetch_sample` has fetched for this thread, or else fetch this field alone.
        fetched_members = self._fetched.get((threading.get_ident(), i)) or self._fetch_members(i, [field])
        return shard.fields[field].read(
            row, target, lambda buffers, _: fill_from_bytes(fetched_members[field], buffers)
        )

    @contextlib.contextmanager
    def prefetch_sample(self, i: int) -> Iterator[None]:
        """Fetch all fields of a remote sample together, and keep them for this thread during the ``with`` block.

        This does nothing for a local dataset.
        """
        key = (threading.get_ident(), i)
        if self.is_remote:
            self._fetched[key] = self._fetch_members(i, self.names)
        try:
            yield
        finally:
            self._fetched.pop(key, None)

    def _fetch_members(self, i: int, fields: Collection[str]) -> dict[str, bytes]:
        """Fetch fields of the remote sample ``i``, and return their bytes by field name. The caller must check them.

        Neighbouring members share a request, and the requests run concurrently.
        """
        shard, row = self.locate(i)
        members_by_field = {field: (self.names[field].layer, shard.fields[field].member(row)) for field in fields}

        # Each request is a layer and a run of neighbouring members in its tar.
        requests = [
            (layer, run)
            for layer in shard.remote
            for run in coalesce_members(
                member for member_layer, member in members_by_field.values() if member_layer == layer
            )
        ]
        data_by_layer: dict[str, dict[TarMember, bytes]] = {layer: {} for layer in shard.remote}

        # The threads of `map_ahead` keep the order of the requests. A tar that a takedown is still moving into place
        # has two possible paths, which are tried in turn.
        try:
            responses = map_ahead(
                lambda request: read_first_available(shard.remote[request[0]], lambda tar: tar.fetch(request[1])),
                requests,
            )
            for (layer, _), members in zip(requests, responses, strict=True):
                data_by_layer[layer] |= members
        except FetchError as error:  # Mark the shard as damaged, because another attempt would not help.
            with self._lock:
                if self._shards.get(shard.number) is shard:
                    self._damaged[shard.number] = str(error)
            raise
        return {field: data_by_layer[layer][member] for field, (layer, member) in members_by_field.items()}

    def locate(self, i: int) -> tuple["OpenShard", int]:
        """Return the open shard that holds sample ``i``, and the sample's row in it.

        Raises:
            TakenDown: If the sample was taken down.
        """
        if not -len(self) <= i < len(self):
            raise IndexError(f"sample {i} of {len(self)}")
        i %= len(self)
        shard_number = bisect.bisect_right(self._ends, i)
        shard = self._get_shard(shard_number)
        row = i - self._ends[shard_number] + self.shard_sizes[shard_number]
        if int(row) in shard.gaps:
            raise TakenDown
        return shard, row

    def _get_shard(self, number: int) -> "OpenShard":
        """Return shard ``number``, and open it if it is not cached.

        Raises:
            DamageError: If the shard is damaged. The error is remembered, and later calls raise it without trying again.
        """
        self._refresh_join()
        with self._lock:
            if number in self._damaged:
                raise DamageError(self._damaged[number])
            if number in self._shards:
                self._shards.move_to_end(number)
                return self._shards[number]

        # Open the shard under a separate lock, because fetching its files may take long.
        with self._opening[number % _NUM_OPENING_LOCKS]:
            with self._lock:
                if number in self._shards:
                    return self._shards[number]
                # Keep references to the current state. If a takedown is noticed meanwhile, these objects are replaced,
                # and the outdated shard that is added to them is dropped with them.
                join = self.join
                shards = self._shards
                damage_messages = self._damaged
                open_tar = self._open_tar
            try:
                shard = self.open_shard(join, number, open_tar)
            except DamageError as error:
                with self._lock:
                    damage_messages[number] = str(error)
                raise
            with self._lock:
                shards[number] = shard
                if len(shards) > MAX_CACHED_INDEXES:
                    shards.popitem(last=False)
            return shard

    def open_shard(self, join: Join, number: int, open_tar: Callable[[tuple[str, ...], str], "OpenTar"]) -> "OpenShard":
        """Read the indexes of shard ``number``, join its layers by sample id, and open its tars or prepare to fetch
        from them.

        Args:
            open_tar: Opens a local tar, given the paths that it may have and its sha256.

        Raises:
            DamageError: If an index is damaged, a local tar is missing, or the layers do not have the listed samples.
        """
        block = join.blocks[number]
        fields_by_layer = {
            layer: [name.field for name in self.names.values() if name.layer == layer] for layer in block.files
        }
        rows_by_layer = {layer: join.rows(file, fields_by_layer[layer]) for layer, file in block.files.items()}

        # These are the samples that all layers have and that are not skipped. A sample that was taken down keeps its
        # place under a placeholder key, so the count must equal the listed one.
        keys = join.list_samples(block, rows_by_layer)
        if len(keys) != self.shard_sizes[number]:
            names = ", ".join(self.join.files.name(file.file) for file in block.files.values())
            raise DamageError(
                f"{names}: these files do not contain the same samples, although the dataset's records say that they do"
            )

        files = self.join.files
        tar_names = {layer: files.name(file.file) for layer, file in block.files.items()}
        tar_rows = {layer: find_tar_rows(keys, rows_by_layer[layer].keys) for layer in block.files}
        fields = {
            field: OpenField(
                tar_names[name.layer], rows_by_layer[name.layer].fields[name.field], keys, tar_rows[name.layer]
            )
            for field, name in self.names.items()
        }
        shard = OpenShard(
            number, keys, fields, {}, {}, {row for row, key in enumerate(keys) if join.gaps.is_removed(key)}
        )

        # `block.files` lists the tars as they were when the run began. `join.gaps.locate` gives the present version of
        # one, once for each path that it may have while a takedown moves it into place. Its final path comes last.
        for layer, file in block.files.items():
            current_files = join.gaps.locate(file)
            if files.cache is None:
                shard.local[layer] = partial(
                    open_tar, tuple(current_file.file for current_file in current_files), current_files[-1].sha256
                )
                shard.local[layer]()  # Open it now, so that a missing tar marks the whole shard as damaged.
            else:
                # A cache that is too small would evict each sample before the next epoch comes to it.
                should_cache = self._nbytes <= files.cache.max_bytes
                shard.remote[layer] = [
                    RemoteTar(files, files.cache, current_file, keep=should_cache) for current_file in current_files
                ]
        return shard

    def _report_excluded(self) -> None:
        """Log a warning that counts the samples which a requested layer lacks, and names the first of them."""
        names = []
        with contextlib.suppress(DamageError):  # With a damaged index, their number is still known.
            for (key, layer), _ in zip(self.excluded(), range(_MAX_NAMED_SAMPLES), strict=False):
                names.append(f"{key} (the layer {layer.removeprefix(OWN_PREFIX)} failed on it or skipped it)")
        if len(names) < self.excluded_count:
            names.append("…")
        logger.warning(
            "%s: %d of %d samples are excluded: %s",
            self.root,
            self.excluded_count,
            self.excluded_count + len(self),
            ", ".join(names),
        )

    def _inspect_first_shard(self) -> tuple[dict[str, tuple[torch.dtype, tuple[int, ...]]], int]:
        """Return the values for ``arrays`` and ``sample_nbytes``, from the first shard that opens and has a sample left.

        The result is ``({}, 0)`` if no sample is left and no shard is damaged.

        Raises:
            DamageError: If no shard qualifies and at least one is damaged.
        """
        first_error = None
        for number, size in enumerate(self.shard_sizes):
            if size:
                try:
                    shard = self._get_shard(number)
                except DamageError as error:
                    first_error = first_error or error
                    continue
                if len(shard.gaps) == size:
                    continue
                fields = shard.fields
                first_row = min(set(range(size)) - shard.gaps)
                shapes = {field: fields[field].shape(first_row) for field in fields}
                arrays = {
                    field: (_TORCH_DTYPES[str(fields[field].rows.dtype)], shape)
                    for field, shape in shapes.items()
                    if shape is not None
                }
                return arrays, sum(field.rows.mean_nbytes for field in fields.values())
        if first_error:
            raise first_error
        return {}, 0

    def reset_open_files(self) -> None:
        """Create new locks and forget all open files. A tar's descriptor is closed once no thread reads it any more."""
        self._lock = threading.Lock()
        self._opening = [threading.Lock() for _ in range(_NUM_OPENING_LOCKS)]
        self._close_shards()

        # The size of all requested tars, which decides whether fetched members are worth caching.
        self._nbytes = sum(self.shard_bytes)
        self._fetched: dict[tuple[int, int], dict[str, bytes]] = {}  # Keyed by thread id and sample number.
        # This must come last: from here on, other threads assume that the locks above belong to this process.
        self._process = os.getpid()

    def _close_shards(self) -> None:
        """Forget the open shards and tars, and which shards were found to be damaged."""
        self._shards: OrderedDict[int, OpenShard] = OrderedDict()
        self._damaged: dict[int, str] = {}
        self._open_tar = lru_cache(OPEN_SHARDS * len(self.join.layers))(partial(OpenTar, self.join.files))

    def __getstate__(self) -> dict[str, Any]:
        return {
            name: self.__dict__[name]
            for name in ("names", "requested_fields", "join", "watch", "is_named", "_ends", "arrays", "sample_nbytes")
        }

    def __setstate__(self, state: dict[str, Any]) -> None:
        self.__dict__.update(state, _thread=threading.local())
        self.reset_open_files()


def make_all_taken_down_error(datasets: Sequence[ShardedDataset]) -> UserError:
    """Create the error for a run that has no sample left in ``datasets``."""
    roots = " and ".join(dataset.root for dataset in datasets)
    return UserError(f"all of this run's samples from {roots} were taken down; use other data")
