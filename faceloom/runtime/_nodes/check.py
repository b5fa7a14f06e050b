"""The check of a node or a rank: does it have the driver's code, and does it see what the driver sees? Imports no Ray.

The driver takes a :class:`PathSnapshot` of each :class:`NodeRequirement`, and the node compares. In an output, the driver leaves a marker with
a random text, so that another folder of the same name cannot pass.
"""

import errno
import hashlib
import os
import re
import secrets
import shutil
import tempfile
import time
from collections.abc import Iterable, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

import faceloom
from faceloom import revisions
from faceloom.errors import UserError
from faceloom.runtime._nodes.needs import NodeRequirement
from faceloom.storage._archives.names import split_member_path
from faceloom.storage._guard import suspend_guard
from faceloom.storage._whole_files import _TEMPORARY_SUFFIX, read_range, remove_files, write_atomic
from faceloom.storage.location import is_remote, location
from faceloom.storage.scratch import Scratch
from faceloom.storage.storage_errors import _is_throttled, is_refused, reason, scrubbed
from faceloom.storage.transfers import plain

NFS_CACHE_S = 65.0
"""An NFS client may deny a new file for a minute (``acdirmax``)."""
_HANGS_S = 300.0
_DISKS = frozenset({"ext2", "ext3", "ext4", "xfs", "btrfs", "zfs", "f2fs", "tmpfs", "overlay"})
_HEAD_BYTES = 1 << 16
MIN_SCRATCH_BYTES = 1 << 20
_SHARE = "use a shared folder or a bucket"
_ADDRESS = "the storage's address (for S3, AWS_ENDPOINT_URL)"
_KEYS = "the driver's variables do not reach it; set the credentials there before it starts, or in the job's env_vars"


class PathSnapshot(NamedTuple):
    """What the driver sees of a ``need``."""

    need: NodeRequirement
    file: str | None = None
    digest: str | None = None
    """Of the start of ``file``."""
    is_marked: bool = False
    folder: str | None = None
    """The local folder, or its nearest parent while it does not exist."""
    disk: str | None = None
    room: int = 0
    """The bytes that it takes in the scratch folder."""


class NodeFault(NamedTuple):
    """``told`` follows the host's name. If there is a ``sight``, the fault counts only while the driver still has it."""

    told: str
    sight: PathSnapshot | None = None


class ScratchSpace(NamedTuple):
    """The bytes on the disk of a scratch folder. ``most`` is what would be free without the copies of workers."""

    folder: str
    free: int = 0
    most: int = 0
    total: int = 0
    fault: str | None = None
    """Why the folder cannot be used."""

    def describe(self, purpose: str = "") -> str:
        """Say that it is too little, after the host's name."""
        has = f"has only {self.free / 2**20:.1f} MiB free in its scratch folder {self.folder}"
        return self.fault or f"{has}{purpose}; free some space, or set storage.scratch"


def get_code_versions() -> dict[str, str]:
    """The version and the revisions of this installation."""
    own = {f"{name.lower()} revision": value for name, value in vars(revisions).items() if name.isupper()}
    return {"Faceloom": faceloom.__version__, **own}


def take_path_snapshot(need: NodeRequirement) -> PathSnapshot:
    """Look at ``need`` in the driver, which must call :func:`remove_marker` later. What it lacks is asked of no node."""
    sight = PathSnapshot(need)
    with suppress(OSError, ValueError, UserError):
        if is_remote(path := location(need.path)) and need.kind != "folder":
            sight = PathSnapshot(need, room=MIN_SCRATCH_BYTES)
        if need.kind == "source":
            file = location(inside[0]) if (inside := split_member_path(need.path)) else path
            return _add_file(sight, file) if is_remote(file) or file.is_file() else sight
        if not is_remote(path):
            folder = _find_nearest(path)
            sight = sight._replace(folder=str(folder), disk=_identify_disk(folder))
        if need.kind == "output":
            token = secrets.token_hex(8)
            # No cache knows a new name. In a bucket, the next run replaces the marker of a driver that was killed.
            marker = path / f".check{'' if is_remote(path) else token}{_TEMPORARY_SUFFIX}"
            write_atomic(marker, token.encode())
            return sight._replace(file=str(marker), digest=_digest(token.encode()), is_marked=True)
        sight = sight._replace(file=str(path / "dataset.json"))
        return _add_file(sight, path / "dataset.json")
    return sight


def remove_marker(sight: PathSnapshot) -> None:
    """A key may be allowed to write, but not to delete."""
    if sight.is_marked and sight.file:
        with suppress(Exception):  # every fsspec backend has its own exceptions
            remove_files([location(sight.file)])


def find_node_fault(
    code: Mapping[str, str], sights: Iterable[PathSnapshot], scratch: str | None = None, cache_s: float = NFS_CACHE_S
) -> NodeFault | None:
    """Compare this node with the driver's ``code`` and ``sights``. A network folder gets ``cache_s`` to show a file."""
    own = get_code_versions()
    until = time.monotonic() + cache_s
    for name, value in code.items():
        if own.get(name) != value:
            return NodeFault(f"has {name} {own.get(name)}, the driver {value}; install the driver's version there")
    for sight in sights:
        if told := compare_path_snapshot(sight, until):
            return NodeFault(scrubbed(told), sight)
        if sight.room and (room := measure_scratch_space(scratch)).most < sight.room:
            return NodeFault(room.describe())
    return None


def find_fault_with_timeout(
    code: Mapping[str, str], sights: Sequence[PathSnapshot], scratch: str | None
) -> NodeFault | None:
    """As :func:`find_node_fault`, but a mount that hangs is a fault too."""
    pool = ThreadPoolExecutor(1)
    try:
        return pool.submit(find_node_fault, code, sights, scratch).result(_HANGS_S)
    except TimeoutError:
        return NodeFault(
            f"gets no answer from {' or '.join(each.need.path for each in sights)}; check its mounts and network"
        )
    finally:
        pool.shutdown(wait=False)


def compare_path_snapshot(sight: PathSnapshot, until: float = 0.0) -> str | None:
    """Say how this node differs, and what to do. Waits for caches ``until`` that time of the monotonic clock."""
    try:
        file = location(sight.file) if sight.file else None
    except UserError as error:  # the storage's package is missing
        return f"cannot reach {sight.need.path}: {error}"
    if file is not None and is_remote(file):
        return _compare_remote(sight, file)
    while (told := _compare_local(sight)) and time.monotonic() < until and _may_lag(sight):
        time.sleep(1)
    if sight.is_marked and not told:
        try:
            with tempfile.NamedTemporaryFile(
                buffering=0, dir=sight.folder, prefix=".", suffix=_TEMPORARY_SUFFIX
            ) as own:
                own.write(b"check")
        except OSError as error:
            return _explain_error("write to", sight, error)
    return told


def _compare_local(sight: PathSnapshot) -> str | None:
    path = sight.need.path
    is_source = sight.need.kind == "source"
    fix = "mount it at the same path there, or use a bucket" if is_source else _SHARE
    try:
        if sight.folder is not None:
            disk = _identify_disk(Path(sight.folder))
            if not sight.is_marked and disk and sight.disk and disk != sight.disk:
                raise FileNotFoundError
        if sight.file and sight.digest and _add_file(sight, Path(sight.file)) != sight:
            return f"has another {path} than the driver; {fix}"
    except (FileNotFoundError, NotADirectoryError):
        twin = ", only another folder of that name" * os.path.isdir(path)  # noqa: PTH112 - never raises
        return f"does not see {path}{twin}; {fix}"
    except OSError as error:
        return _explain_error("read", sight, error)
    return None


def _compare_remote(sight: PathSnapshot, file: Path) -> str | None:
    """Each request is made once: only the driver can tell an outage from a node's trouble."""
    system, key = file.fs, file.path  # type: ignore[attr-defined]
    path = sight.need.path
    verb = "read"
    head = b""
    try:
        with suspend_guard():
            with suppress(FileNotFoundError):
                head = system.cat_file(key, start=0, end=_HEAD_BYTES, **plain(system))[:_HEAD_BYTES]
            if sight.digest and _digest(head) != sight.digest:
                return f"has another {path} than the driver; check {_ADDRESS} there"
            if sight.is_marked:
                verb = "write to"
                system.pipe_file(key, head)
    except Exception as error:  # every fsspec backend has its own exceptions
        if is_refused(error):
            return f"cannot {verb} {path}: {reason(error)}; {_KEYS}"
        if not _is_throttled(error):
            return f"cannot reach {path}: {reason(error)}; check its network, and {_ADDRESS} there"
    return None


def measure_scratch_space(root: str | None) -> ScratchSpace:
    """The room in this node's scratch folder below ``root``. What killed workers have left there is removed first."""
    try:
        with Scratch(root) as scratch:
            disk = shutil.disk_usage(scratch.folder)
            copies: dict[int, int] = {}
            for folder in scratch.folder.parent.iterdir():
                with suppress(OSError):  # its worker has let go of a copy, or has ended
                    for copy in folder.iterdir():
                        status = copy.stat()
                        copies[status.st_ino] = status.st_size
        return ScratchSpace(root or tempfile.gettempdir(), disk.free, disk.free + sum(copies.values()), disk.total)
    except UserError as error:
        return ScratchSpace("", fault=str(error))
    except OSError as error:  # Python has found no folder for temporary files
        return ScratchSpace(
            "", fault=f"has no scratch folder: {error.strerror}; free some space, or set storage.scratch"
        )


def _explain_error(verb: str, sight: PathSnapshot, error: OSError) -> str:
    if error.errno in (errno.EACCES, errno.EPERM):
        return f"may not {verb} {sight.need.path} with uid {os.getuid()}; run it as the driver's user, or fix the permissions"
    return f"cannot {verb} {sight.need.path}: {error.strerror}; check its mount"


def _add_file(sight: PathSnapshot, file: Path) -> PathSnapshot:
    digest = _digest(read_range(file, 0, _HEAD_BYTES))
    size = "" if is_remote(file) or sight.is_marked else f":{file.stat().st_size}"  # a copy may be unfinished
    return sight._replace(file=str(file), digest=digest + size)


def _digest(head: bytes) -> str:
    return hashlib.sha256(head).hexdigest()


def _may_lag(sight: PathSnapshot) -> bool:
    with suppress(OSError):
        return _identify_disk(_find_nearest(Path(sight.need.path))) is None
    return True


def _find_nearest(path: Path) -> Path:
    return next(filter(os.path.isdir, (path, *path.parents)))


def _identify_disk(folder: Path) -> str | None:
    """What tells ``folder`` from all others if it is on this machine's own disk, else None. Raises ``OSError``."""
    status = folder.stat()
    real = folder.resolve()
    kinds = {}
    with suppress(OSError):  # only Linux has these files
        for line in Path("/proc/self/mounts").read_bytes().splitlines():
            point, system = line.split(b" ")[1:3]
            if real.is_relative_to(os.fsdecode(re.sub(rb"\\([0-7]{3})", lambda code: bytes([int(code[1], 8)]), point))):
                kinds[len(point)] = system.decode()
        if kinds and kinds[max(kinds)] in _DISKS:
            return f"{Path('/proc/sys/kernel/random/boot_id').read_text()} {status.st_dev} {status.st_ino}"
    return None
