"""The file of a lease: its content, and how it is read, written and locked, on a disk or behind a URL."""

import json
import os
import secrets
import socket
import time
from collections.abc import Iterator, Mapping
from contextlib import contextmanager, suppress
from dataclasses import asdict, dataclass, field
from functools import cache
from pathlib import Path
from typing import Any, Literal

from pydantic import TypeAdapter, ValidationError

from faceloom.host import _locks, _processes
from faceloom.storage.location import is_remote
from faceloom.storage.storage_errors import _may_be_outage

RENEW_S = 5.0
_LOCK_TRIES = 50


@dataclass(frozen=True)
class Holder:
    """The driver that holds a lease, as the file describes it. Times are seconds since the epoch, by the driver's clock."""

    doing: str
    """The command: ``curate``, ``encode`` or ``takedown``."""
    host: str
    machine: str
    """The boot and the process namespace in which ``pid`` is unique."""
    user: int
    pid: int
    started: int
    """When the process began, in the kernel's ticks since boot. A later process may have the same ``pid``."""
    token: str
    taken_at: float
    renewed_at: float
    renewals: int = 0
    state: Mapping[str, Any] = field(default_factory=dict)
    """The state of its run."""
    waiting: tuple[str, ...] = ()
    """What it waits for."""
    ended: Literal["stopped", "failed", "complete"] | None = None
    """How it ended, at ``renewed_at``. Only the file of a job outlasts its end."""
    error: str | None = None

    @classmethod
    def this_process(cls, doing: str) -> "Holder":
        """Create the holder of a new lease for this process."""
        now = time.time()
        started = _processes.read_start_ticks(os.getpid())
        assert started is not None
        process = (os.getuid(), os.getpid(), started)
        return cls(doing, socket.gethostname(), _processes.identify_machine(), *process, secrets.token_hex(8), now, now)

    @property
    def process(self) -> tuple[str, int, int]:
        """Identifies its process among those of all machines."""
        return self.machine, self.pid, self.started

    @property
    def alive(self) -> bool | None:
        """Whether it is running. None if we cannot see its process, because it is on another machine or hidden from us."""
        if self.ended:
            return False
        if self.machine != _processes.identify_machine():
            return None
        lives = _processes.read_start_ticks(self.pid) == self.started
        # On macOS, and where /proc is mounted with hidepid, the processes of other users are invisible.
        return lives if lives or os.getuid() in (0, self.user) else None

    def __str__(self) -> str:
        since = time.strftime("%Y-%m-%d %H:%M:%S UTC", time.gmtime(self.taken_at))
        return f"faceloom {self.doing} on {self.host}, process {self.pid}, since {since}"


def lease_path(root: Path, layer: str | None = None) -> Path:
    """The lease on a dataset or, with ``layer``, on the encoding of that layer."""
    return root / (f"driver.{layer}.json" if layer else "driver.json")


def read_holder(path: Path) -> Holder | None:
    """Return the holder of the lease. None if nobody holds it, or if its file is being written at this moment."""
    return parse(read(path))


@dataclass(frozen=True)
class Sighting:
    """The file of a lease, as another process finds it."""

    holder: Holder
    at_work: bool
    seen_s: float
    """Seconds since the last renewal, from the driver's clock and ours."""


def sighting(path: Path) -> Sighting | None:
    """Return who holds the lease and whether that driver is running, or None if nobody holds it.

    This takes up to two renewals if the driver is on another machine and did not renew just now.
    """
    first = read_holder(path)
    if first is None:
        return None
    end = clock() + 2 * RENEW_S
    holder: Holder | None = first
    while holder is not None:
        seen_s = time.time() - holder.renewed_at
        at_work = holder.alive
        if at_work is None and (holder.renewals != first.renewals or abs(seen_s) < 2 * RENEW_S):
            at_work = True
        if at_work is not None or clock() > end:
            return Sighting(holder, bool(at_work), max(0.0, seen_s))
        time.sleep(RENEW_S / 10)
        holder = read_holder(path)
    return None


def clock() -> float:
    """Seconds on a clock that also runs while this machine sleeps."""
    return _processes.read_uptime_s()


@cache
def _make_parser() -> TypeAdapter[Holder]:
    return TypeAdapter(Holder)


def parse(data: bytes | None) -> Holder | None:
    """Return the holder from the bytes of a lease file. None if they are missing, incomplete, or from another version."""
    try:
        return _make_parser().validate_json(data) if data else None
    except ValidationError:
        return None


def token_of(data: bytes | None) -> str | None:
    """Return the token from the bytes of a lease file, if they are complete."""
    holder = parse(data)
    return holder.token if holder is not None else None


@contextmanager
def exclusively(path: Path) -> Iterator[bool]:
    """Keep other drivers from the file during the block, if its folder can be locked. Yields whether it can."""
    if is_remote(path):
        yield False
        return
    folder = os.open(path.parent, os.O_RDONLY | os.O_DIRECTORY)
    try:
        yield _locked(folder)
    finally:
        os.close(folder)


def _locked(folder: int) -> bool:
    for _ in range(_LOCK_TRIES):
        try:
            if _locks.try_lock(folder):
                return True
        except OSError:  # NFS cannot lock folders
            return False
        time.sleep(0.1)
    return False


def read(path: Path) -> bytes | None:
    """Return the present content of the file, or None if there is none."""
    try:
        return _read_remote(path) if is_remote(path) else path.read_bytes()
    except FileNotFoundError:
        return None


def _read_remote(path: Any) -> bytes:
    return _read_remote_file(path.fs, path.path)


def _read_remote_file(system: Any, key: str) -> bytes:
    """With one GET. With several connections, s3fs first asks for its size."""
    return bytes(system.cat_file(key, **({"max_concurrency": 1} if "s3" in system.protocol else {})))


def _read_version(path: Any) -> str | None:
    """The file's ETag on S3, for :func:`_replace_if_unchanged`. Read it before the content."""
    with suppress(FileNotFoundError):
        if is_remote(path) and "s3" in path.fs.protocol:
            return path.fs.info(path.path).get("ETag") or None
    return None


def _replace_if_unchanged(path: Any, holder: Holder, version: str, found: bytes) -> bool:
    """Replace the file unless it has changed since it had the bytes ``found``, however late the request arrives."""
    try:
        path.fs.pipe_file(path.path, _bytes(holder), IfMatch=version)
    except OSError as error:
        if _may_be_outage(error):
            raise
        if read(path) != found:
            return False
        write(path, holder)  # some stores with S3's interface reject the condition
    return True


def create(path: Path, holder: Holder) -> None:
    """Write the file if there is none. Read it afterwards to see whose it is."""
    if is_remote(path):
        _create_remote(path, holder)
        return
    temporary = _temporary(path, holder)
    temporary.write_bytes(_bytes(holder))
    try:
        os.link(temporary, path)  # complete from the first moment, and never replaces another file
    except FileExistsError:
        pass
    except OSError:  # a file system without hard links
        with suppress(FileExistsError), path.open("xb") as stream:
            stream.write(_bytes(holder))
    finally:
        temporary.unlink(missing_ok=True)


def _create_remote(path: Any, holder: Holder) -> None:
    """On S3, the storage itself refuses to replace a file (If-None-Match)."""
    if "s3" in path.fs.protocol:
        try:
            path.fs.pipe_file(path.path, _bytes(holder), mode="create")
            return
        except OSError as error:
            if _may_be_outage(error):
                raise
            if read(path) is not None:
                return
            # Some stores with S3's interface reject the condition. Any other error comes again below.
    write(path, holder)


def write(path: Path, holder: Holder) -> None:
    """Create or replace the file in one step."""
    if is_remote(path):
        path.fs.pipe_file(path.path, _bytes(holder))  # type: ignore[attr-defined]
        return
    temporary = _temporary(path, holder)
    temporary.write_bytes(_bytes(holder))
    temporary.replace(path)


def _temporary(path: Path, holder: Holder) -> Path:
    return path.with_name(f".{path.name}.{holder.token}")


def remove(path: Path) -> None:
    """Remove the file."""
    if is_remote(path):
        path.fs.rm_file(path.path)  # type: ignore[attr-defined]
    else:
        path.unlink(missing_ok=True)


def remove_leftover(path: Path, holder: Holder) -> None:
    """Remove the temporary file that ``holder`` left if it died while writing."""
    if not is_remote(path):
        _temporary(path, holder).unlink(missing_ok=True)


def _bytes(holder: Holder) -> bytes:
    return json.dumps(asdict(holder), indent=1).encode()
