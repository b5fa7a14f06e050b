"""Reads the samples of a dataset by number: selected fields of selected layers, checked, straight into tensors.

A shard is a plain tar, and its index says where each member is. One positioned read per field puts the numbers of an array
in place (``preadv``; the header of the array's file goes to a scratch buffer). Fields that were not requested are not
read. Every member is checked against its crc32c, and every index against the sha256 in the dataset's record. Of a
remote tar, only the requested members are fetched.

Files are read, not memory-mapped. For data that is used once, a mapping is no faster: 4.5 MB members on tmpfs take 0.8 to
1.0 ms with a fresh mapping and 0.7 to 0.9 ms with ``preadv``. A mapping takes 0.3 to 0.45 ms if the pages have been
touched before, which is rare in an epoch. A mapping also makes a process seem to grow by all it has read. And if a file is
cut short, a mapping kills the process (SIGBUS), while a read just returns less.
"""

import bisect
import contextlib
import io
import json
import logging
import os
import threading
import time
import weakref
from collections import OrderedDict
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import lru_cache, partial
from itertools import accumulate, chain
from pathlib import Path
from typing import Any, TypeVar

import google_crc32c
import numpy as np
import numpy.typing as npt
import torch

from faceloom.errors import UserError
from faceloom.host._files import read_into
from faceloom.host._system import WINDOWS
from faceloom.shards._format.unfinished import warn_of_missing_steps
from faceloom.shards._reading import skipped
from faceloom.shards._reading.files import UNNAMED, DatasetFiles
from faceloom.shards._reading.gaps import TakedownGaps, TakenDown, read_first_available
from faceloom.shards._reading.join import FieldName, Join
from faceloom.shards._reading.ranges import TarMember, coalesce_members, map_ahead
from faceloom.shards._reading.remote_tar import RemoteTar
from faceloom.shards._reading.rows import FieldRows
from faceloom.shards._reading.watch import TakedownWatcher
from faceloom.shards.cache import FetchError, ShardCache
from faceloom.shards.index import DamageError
from faceloom.shards.layers import amended_meta
from faceloom.shards.plan import _draw_numbers
from faceloom.shards.schema import FLOW_LAYER, TOKENS_LAYER

logger = logging.getLogger(__name__)

OPEN_SHARDS = 64
"""How many shards a dataset keeps open. A process may be allowed only 1 024 descriptors."""

_MAX_CACHED_INDEXES = 512
"""Of how many shards it keeps the index: two windows of a plan, even if a shard has only 16 samples."""
_OPENING_LOCKS = 64
_AFTER_FORK = threading.Lock()
if not WINDOWS:
    os.register_at_fork(after_in_child=_AFTER_FORK._at_fork_reinit)  # type: ignore[attr-defined]
_NAMED = 20
_T = TypeVar("_T")
_FLOW_META = f"{FLOW_LAYER}/flow.json"
_TORCH_DTYPES = {name: getattr(torch, name) for name in ("bool", "uint16", "float16", "bfloat16", "float32")}


class ShardedDataset:
    """The samples of a dataset by number, in the order of its parts: ``len`` and ``[i]``, as PyTorch and Grain need them.

    ``root`` is a folder or, with a ``cache``, any fsspec URL. ``fields`` are names of the schema. Fields of other layers
    than the base have the layer in front (``latents/video_moments.safetensors``). ``expect`` maps a layer to the
    fingerprint that it must have; for ``base``, this is the fingerprint of its configuration.

    Flow and face tokens come from the layers of ``faceloom add`` if the dataset has them, unless ``ignore`` names these
    layers. ``meta.json`` then describes the flow and tokens that are read with it.

    The dataset has the samples that every layer in ``fields`` has. Samples that ``faceloom encode`` could not encode are
    not in ``len(dataset)`` but in ``excluded_count``, and a warning names them.

    It lacks the dropped and the replaced samples. With ``leave_out``, it also lacks the rest of what ``faceloom train``
    leaves out: worse copies, and people who were not chosen. ``resuming`` is the state of a loader whose run goes on. The
    dataset then has the samples that the run began with, whatever was decided since.

    Within a minute of a takedown, the number of a removed sample leads to another sample, the same in every process. The
    length and the other numbers stay. ``[i]`` always has all its fields from one sample.

    Several threads may use it. It can be pickled and survives a fork: each process opens the files itself, at most
    ``OPEN_SHARDS`` shards at a time.

    Raises :class:`UserError` if the dataset, a layer or a field is missing, incomplete or not the expected one, and
    :class:`DamageError` if no shard can be read at all.
    """

    def __init__(
        self,
        root: Path | str,
        fields: Sequence[str],
        *,
        expect: Mapping[str, str] | None = None,
        cache: ShardCache | None = None,
        ignore: Collection[str] = (),
        leave_out: bool = False,
        resuming: Mapping[str, Any] | None = None,
    ) -> None:
        files = DatasetFiles(root, cache)
        self._names = {field: FieldName._resolve(field, files.has_layer, ignore) for field in fields}
        self._fields = tuple(self._names)
        if not self._names:
            raise UserError(f"no fields to read from {root}; name one or more")
        layers = list(dict.fromkeys(name.layer for name in self._names.values()))
        if FLOW_LAYER in layers and "meta.json" in self._names:
            self._names[_FLOW_META] = FieldName.parse(_FLOW_META)
        begun = None if resuming is None else resuming.get(skipped.LEFT_OUT_KEY, {})
        looked = time.time()
        join = Join.load(files, layers, expect or {}, [*(begun or ()), UNNAMED] if resuming else ())
        self._watch = TakedownWatcher(
            files.root, join.base, seen=join.latest, gaps=join.gaps, looked=looked, cache=cache
        )
        self._join = join.without(skipped.find_skipped_samples(join, leave_out=leave_out, begun=begun))
        self._is_named = leave_out or join.has_history
        warn_of_missing_steps(files.root, join.latest)
        self._initialise_reading()

    def _initialise_reading(self) -> None:
        self._ends = list(accumulate(self.shard_sizes))
        self._thread = threading.local()
        self._reset_open_files()
        if self.excluded_count:
            self._report_excluded()
        self.arrays, self.sample_nbytes = self._watch.read_with_retry(lambda _: self._look_at_first_shard())

    arrays: Mapping[str, tuple[torch.dtype, tuple[int, ...]]]
    """The dtype and shape of each field that is an array, taken from the first shard."""
    sample_nbytes: int
    """The mean size of a sample in the first shard, summed over the fields."""

    @property
    def root(self) -> str:
        """Where the dataset is."""
        return self._join.files.root

    @property
    def fields(self) -> tuple[str, ...]:
        """The fields of a sample, as they were requested."""
        return self._fields

    @property
    def digest(self) -> str:
        """Identifies the samples and their order: a sha256, in hex, over the records of the layers, which fix the indexes."""
        return self._join.digest

    @property
    def shard_sizes(self) -> tuple[int, ...]:
        """The number of samples in each shard, in reading order. Damage to the shards does not change it."""
        return self._join.sizes

    @property
    def shard_bytes(self) -> tuple[int, ...]:
        """The size of the tars of each shard that are read."""
        return tuple(sum(file.bytes for file in part.files.values()) for part in self._join.parts)

    @property
    def excluded_count(self) -> int:
        """How many samples are left out because a layer lacks them."""
        return self._join.excluded_count

    def excluded(self) -> Iterator[tuple[str, str]]:
        """The samples that are left out: clip id and layer. Raises :class:`DamageError` if an index cannot be read."""
        return self._join.excluded()

    def _serialise_left_out(self) -> skipped.SkippedSamples:
        """What ``resuming`` needs; empty if it needs nothing, see :data:`UNNAMED`."""
        by_part = {part.base.part: part.skipped for part in self._join.parts if part.skipped}
        return skipped.serialise_skipped(self._join.base, by_part) if by_part or self._is_named else {}

    @property
    def _is_remote(self) -> bool:
        return self._join.files.cache is not None

    def __len__(self) -> int:
        return self._ends[-1] if self._ends else 0

    def __getitem__(self, i: int) -> dict[str, Any]:
        """Sample ``i``: its clip id as ``__key__``, and every field: arrays as tensors, JSON decoded, other files as
        bytes.

        Raises ``IndexError``, and :class:`DamageError` that names file and member if any byte is not as it was written.
        Raises :class:`UserError` if all samples were taken down.
        """
        return self._read_with_fallback(i, self._read_sample)

    def _read_sample(self, i: int) -> dict[str, Any]:
        sample: dict[str, Any] = {"__key__": self.key(i)}
        with self._prefetch_sample(i):
            for field in self._fields:
                shape = self.shape(i, field)
                if shape is None:
                    sample[field] = self.read_file(i, field)
                else:
                    sample[field] = torch.empty(shape, dtype=self.arrays[field][0])
                    self.read_into(i, field, sample[field])
        return sample

    def key(self, i: int) -> str:
        """The clip id of sample ``i``. Raises :class:`DamageError` if its shard cannot be opened."""
        shard, row = self._read_with_fallback(i, self._locate)
        return shard.keys[row]

    def shape(self, i: int, field: str) -> tuple[int, ...] | None:
        """The shape of an array of sample ``i``; ``None`` for other files. Raises :class:`DamageError` like :meth:`key`."""
        shard, row = self._read_with_fallback(i, self._locate)
        return shard.fields[field].shape(row)

    def read_into(self, i: int, field: str, out: torch.Tensor | memoryview | npt.NDArray[Any]) -> None:
        """Read an array of sample ``i`` into ``out``, a contiguous tensor or buffer of its size, without a copy.

        Raises :class:`DamageError` that names file and member, and then the content of ``out`` is undefined. Raises
        :class:`UserError` if ``out`` does not have the size of the array.
        """
        if isinstance(out, torch.Tensor):
            out = out.view(-1).view(torch.uint8).numpy()
        target = np.frombuffer(out, np.uint8)
        self._read_with_fallback(i, lambda number: self._read(number, field, target))

    def read_file(self, i: int, field: str) -> Any:
        """A field of sample ``i`` that is not an array: JSON decoded, other files as bytes.

        Raises :class:`DamageError` that names file and member.
        """
        return self._read_with_fallback(i, lambda number: self._read_file(number, field))

    def _read_with_fallback(self, i: int, read: Callable[[int], _T]) -> _T:
        """``read(i)``, or the same of the sample that stands in for it. Calls within ``read`` stay with that sample."""
        if hasattr(self._thread, "is_reading"):
            return read(i)
        for number in chain([i], self._draw_stand_ins(i)):
            with contextlib.suppress(TakenDown):
                return self._read_without_fallback(number, read)
        raise _make_all_taken_down_error([self])

    def _draw_stand_ins(self, i: int) -> Iterator[int]:
        own = int(i) % len(self)
        yield from _draw_numbers(len(self), own, "stand-in", own)

    def _read_without_fallback(self, i: int, read: Callable[[int], _T]) -> _T:
        """``read(i)``, even if a takedown replaces the files meanwhile. Raises :class:`TakenDown` if it has hit ``i``."""
        self._thread.is_reading = True
        try:
            return self._watch.read_with_retry(lambda _: read(i))
        finally:
            del self._thread.is_reading

    def _poll_gaps(self) -> TakedownGaps:
        """What takedowns have removed. It is another object if what was read before may be out of date."""
        self._watch.poll_gaps()
        return self._refresh_join().gaps

    def _refresh_join(self) -> Join:
        """Let go of the files from before a fork or a takedown. Returns the join that counts now."""
        if os.getpid() != self._process:
            with _AFTER_FORK:  # the parent's threads, which may hold the other locks, are not in this process
                if os.getpid() != self._process:
                    self._reset_open_files()
        if self._join.gaps is not self._watch.gaps:
            with self._lock:
                if self._join.gaps is not (gaps := self._watch.gaps):
                    self._close_shards()
                    self._join = replace(self._join, gaps=gaps)
        return self._join

    def _read_file(self, i: int, field: str) -> Any:
        data = self._read(i, field, None).tobytes()
        if field == "meta.json":
            flow = self.read_file(i, _FLOW_META) if _FLOW_META in self._names else None
            return amended_meta(json.loads(data), flow, TOKENS_LAYER in self._join.layers)
        return json.loads(data) if field.endswith(".json") else data

    def _read(self, i: int, field: str, target: npt.NDArray[np.uint8] | None) -> npt.NDArray[np.uint8]:
        shard, row = self._locate(i)
        if not self._is_remote:
            return shard.fields[field].read(row, target, partial(_fill, shard.local[self._names[field].layer]()))
        fetched = self._fetched.get((threading.get_ident(), i)) or self._fetch(i, [field])
        return shard.fields[field].read(row, target, lambda buffers, _: _copy(fetched[field], buffers))

    @contextlib.contextmanager
    def _prefetch_sample(self, i: int) -> Iterator[None]:
        """For a thread that reads all fields of sample ``i`` in the block: remote ones are fetched together."""
        key = (threading.get_ident(), i)
        if self._is_remote:
            self._fetched[key] = self._fetch(i, self._names)
        try:
            yield
        finally:
            self._fetched.pop(key, None)

    def _fetch(self, i: int, fields: Collection[str]) -> dict[str, bytes]:
        """The members of a remote sample. Neighbours share a request, and all requests are sent at once."""
        shard, row = self._locate(i)
        places = {field: (self._names[field].layer, shard.fields[field].member(row)) for field in fields}
        runs = [
            (layer, run)
            for layer in shard.remote
            for run in coalesce_members(member for its_layer, member in places.values() if its_layer == layer)
        ]
        found: dict[str, dict[TarMember, bytes]] = {layer: {} for layer in shard.remote}
        try:
            answers = map_ahead(
                lambda each: read_first_available(shard.remote[each[0]], lambda tar: tar.fetch(each[1])), runs
            )
            for (layer, _), members in zip(runs, answers, strict=True):
                found[layer] |= members
        except FetchError as error:  # fetching it again would not help
            with self._lock:
                if self._shards.get(shard.number) is shard:
                    self._damaged[shard.number] = str(error)
            raise
        return {field: found[layer][member] for field, (layer, member) in places.items()}

    def _locate(self, i: int) -> tuple["_OpenShard", int]:
        """The shard of sample ``i``, open, and the sample's row in it. Raises :class:`TakenDown` for a gap."""
        if not -len(self) <= i < len(self):
            raise IndexError(f"sample {i} of {len(self)}")
        i %= len(self)
        number = bisect.bisect_right(self._ends, i)
        shard = self._shard(number)
        row = i - self._ends[number] + self.shard_sizes[number]
        if int(row) in shard.gaps:
            raise TakenDown
        return shard, row

    def _shard(self, number: int) -> "_OpenShard":
        """The shard, which is opened if necessary. A damaged one is remembered and always raises the same error."""
        self._refresh_join()
        with self._lock:
            if number in self._damaged:
                raise DamageError(self._damaged[number])
            if number in self._shards:
                self._shards.move_to_end(number)
                return self._shards[number]
        with self._opening[number % _OPENING_LOCKS]:  # a separate lock, because the file may have to be fetched
            with self._lock:
                if number in self._shards:
                    return self._shards[number]
                # If a takedown is noticed meanwhile, these are dropped with what is added to them.
                join = self._join
                shards = self._shards
                damaged = self._damaged
                open_tar = self._open_tar
            try:
                shard = self._open_shard(join, number, open_tar)
            except DamageError as error:
                with self._lock:
                    damaged[number] = str(error)
                raise
            with self._lock:
                shards[number] = shard
                if len(shards) > _MAX_CACHED_INDEXES:
                    shards.popitem(last=False)
            return shard

    def _open_shard(self, join: Join, number: int, open_tar: Callable[[tuple[str, ...], str], "_Tar"]) -> "_OpenShard":
        part = join.parts[number]
        wanted = {layer: [name.field for name in self._names.values() if name.layer == layer] for layer in part.files}
        rows = {layer: join.rows(file, wanted[layer]) for layer, file in part.files.items()}
        keys = join.list_samples(part, rows)
        if len(keys) != self.shard_sizes[number]:
            names = ", ".join(self._join.files.name(file.file) for file in part.files.values())
            raise DamageError(f"{names}: these do not have the same clips, although the dataset's records say so")
        files = self._join.files
        tars = {layer: files.name(file.file) for layer, file in part.files.items()}
        places = {layer: _places(keys, rows[layer].keys) for layer in part.files}
        fields = {
            field: _OpenField(tars[name.layer], rows[name.layer].fields[name.field], keys, places[name.layer])
            for field, name in self._names.items()
        }
        shard = _OpenShard(
            number, keys, fields, {}, {}, {row for row, key in enumerate(keys) if join.gaps.is_removed(key)}
        )
        for layer, file in part.files.items():
            now = join.gaps.locate(file)
            if files.cache is None:
                shard.local[layer] = partial(open_tar, tuple(each.file for each in now), now[-1].sha256)
                shard.local[layer]()  # a missing tar makes the whole shard damaged
            else:
                # A cache that is too small would evict each sample before the next epoch comes to it.
                keep = self._nbytes <= files.cache.max_bytes
                shard.remote[layer] = [RemoteTar(files, files.cache, each, keep=keep) for each in now]
        return shard

    def _report_excluded(self) -> None:
        names = []
        with contextlib.suppress(DamageError):  # their number is known, only their names are not
            for (key, layer), _ in zip(self.excluded(), range(_NAMED), strict=False):
                names.append(f"{key} (not in {layer})")
        if len(names) < self.excluded_count:
            names.append("…")
        logger.warning(
            "%s: %d of %d samples are left out: %s",
            self.root,
            self.excluded_count,
            self.excluded_count + len(self),
            ", ".join(names),
        )

    def _look_at_first_shard(self) -> tuple[dict[str, tuple[torch.dtype, tuple[int, ...]]], int]:
        """``arrays`` and ``sample_nbytes``, from the first shard that is not empty and can be opened."""
        failure = None
        for number, size in enumerate(self.shard_sizes):
            if size:
                try:
                    shard = self._shard(number)
                except DamageError as error:
                    failure = failure or error
                    continue
                if len(shard.gaps) == size:
                    continue
                fields, first = shard.fields, min(set(range(size)) - shard.gaps)
                shapes = {field: fields[field].shape(first) for field in fields}
                arrays = {
                    field: (_TORCH_DTYPES[str(fields[field].rows.dtype)], shape)
                    for field, shape in shapes.items()
                    if shape is not None
                }
                return arrays, sum(int(field.rows.nbytes.mean()) for field in fields.values())
        if failure:
            raise failure
        return {}, 0

    def _reset_open_files(self) -> None:
        """Start with no open files. The descriptors of a shard are closed when nobody reads it any more."""
        self._lock = threading.Lock()
        self._opening = [threading.Lock() for _ in range(_OPENING_LOCKS)]
        self._close_shards()
        self._nbytes = sum(self.shard_bytes)
        self._fetched: dict[tuple[int, int], dict[str, bytes]] = {}  # by thread and sample
        # This must come last: from here on, other threads take the locks above for this process's own.
        self._process = os.getpid()

    def _close_shards(self) -> None:
        self._shards: OrderedDict[int, _OpenShard] = OrderedDict()
        self._damaged: dict[int, str] = {}
        self._open_tar = lru_cache(OPEN_SHARDS * len(self._join.layers))(partial(_Tar, self._join.files))

    def __getstate__(self) -> dict[str, Any]:
        return {
            name: self.__dict__[name]
            for name in ("_names", "_fields", "_join", "_watch", "_is_named", "_ends", "arrays", "sample_nbytes")
        }

    def __setstate__(self, state: dict[str, Any]) -> None:
        self.__dict__.update(state, _thread=threading.local())
        self._reset_open_files()


def _make_all_taken_down_error(datasets: Sequence[ShardedDataset]) -> UserError:
    roots = " and ".join(each.root for each in datasets)
    return UserError(f"all samples that this run had of {roots} were taken down; use other data")


class _Tar:
    """An open tar. It is closed with its last reference, so never while a thread is reading it."""

    def __init__(self, files: DatasetFiles, places: tuple[str, ...], sha256: str) -> None:
        self.descriptor = read_first_available(places, lambda file: files.open(file, sha256))
        weakref.finalize(self, os.close, self.descriptor).atexit = False


@dataclass(frozen=True)
class _OpenField:
    """One field of an open shard. ``keys`` are the clip ids of the samples, ``places`` their rows in the tar's index."""

    tar: str
    rows: FieldRows
    keys: tuple[str, ...]
    places: npt.NDArray[np.int64]

    def shape(self, sample: int) -> tuple[int, ...] | None:
        """The shape of the array of a sample of this shard."""
        return self.rows.array_shape(self.places[sample])

    def member(self, sample: int) -> TarMember:
        """Where the field of a sample of this shard is."""
        place = self.places[sample]
        return TarMember(int(self.rows.offset[place]), int(self.rows.nbytes[place]), int(self.rows.crc32c[place]))

    def read(
        self, sample: int, target: npt.NDArray[np.uint8] | None, fill: Callable[[list[memoryview], int], int]
    ) -> npt.NDArray[np.uint8]:
        """Read a member with ``fill``. Of an array, only the numbers are returned, in ``target``; other files whole."""
        place = self.places[sample]
        nbytes = int(self.rows.nbytes[place])
        member = f"{self.keys[sample]}.{self.rows.name}"
        if target is None:
            target = np.empty(nbytes, np.uint8)
        elif target.nbytes != self.rows.array_bytes(place):
            raise UserError(
                f"{self.tar}: {member} has the shape {self.shape(sample)} and {self.rows.array_bytes(place)} "
                f"bytes, but {target.nbytes} bytes are expected: samples of one batch must have equal shapes"
            )
        header = np.empty(nbytes - target.nbytes, np.uint8)
        try:
            got = fill([header.data, target.data], int(self.rows.offset[place]))
        except OSError as error:
            raise DamageError(f"{self.tar}: {member} cannot be read: {error.strerror}") from error
        if got != nbytes:
            raise DamageError(f"{self.tar}: {member} is cut short: {got} of {nbytes} bytes")
        # This holds the interpreter's lock, but runs at 23 GB/s: 0.3 ms for a sample of 6.4 MB.
        if google_crc32c.extend(google_crc32c.value(header), target) != self.rows.crc32c[place]:
            raise DamageError(f"{self.tar}: {member} is damaged: its crc32c differs from the index")
        return target


@dataclass(frozen=True)
class _OpenShard:
    """The clip ids of a shard's samples, its fields by the names under which they were requested, and its tars by layer."""

    number: int
    keys: tuple[str, ...]
    fields: Mapping[str, _OpenField]
    local: dict[str, Callable[[], _Tar]]
    remote: dict[str, list[RemoteTar]]
    gaps: set[int]
    """The rows that are skipped after takedowns."""


def _places(keys: tuple[str, ...], of_tar: tuple[str, ...]) -> npt.NDArray[np.int64]:
    """The position in ``of_tar`` of each of ``keys``; -1 for a gap."""
    if keys == of_tar:
        return np.arange(len(keys))
    place = {key: row for row, key in enumerate(of_tar)}
    return np.array([place.get(key, -1) for key in keys], np.int64)


def _copy(data: bytes, buffers: list[memoryview]) -> int:
    """Like :func:`_fill`, from ``data``."""
    return sum(map(io.BytesIO(data).readinto, buffers))


def _fill(tar: _Tar, buffers: list[memoryview], offset: int) -> int:
    """Fill ``buffers`` one after the other, reading from ``offset`` on; returns the number of bytes read."""
    done = 0
    while buffers and (got := read_into(tar.descriptor, buffers, offset + done)):
        done += got
        while buffers and got >= buffers[0].nbytes:
            got -= buffers.pop(0).nbytes
        if buffers:  # a read may return less than there is: after a signal on a network drive, or above 2 GiB
            buffers[0] = buffers[0][got:]
    return done
