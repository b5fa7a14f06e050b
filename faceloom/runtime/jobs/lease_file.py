"""Read, write and lock the file of a lease, on a local disk or in remote storage.

The JSON file names the driver, which *renews* the lease by rewriting it regularly. :mod:`faceloom.runtime.jobs.lease`
implements the protocol.
"""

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

from faceloom.host import locks, processes
from faceloom.storage.disk_space import name_disk_fault
from faceloom.storage.storage_errors import may_be_outage
from faceloom.storage.urls import is_remote

RENEW_S = 5.0
"""The default interval at which a driver renews its lease."""
_MAX_LOCK_ATTEMPTS = 50


@dataclass(frozen=True)
class Holder:
    """The content of a lease file: the driver that holds the lease, and the state of its run.

    Times are seconds since the epoch, on the driver's clock.
    """

    doing: str
    """The name of the command, such as ``curate``, ``encode`` or ``takedown``."""
    host: str
    machine: str
    """Identifies the boot and the process namespace in which ``pid`` is unique."""
    user: int
    """The user id of the process."""
    pid: int
    started: int
    """Identifies the start of the process, which distinguishes it from a later process with the same ``pid``."""
    token: str
    """A random string that identifies this acquisition of the lease."""
    taken_at: float
    renewed_at: float
    renewals: int = 0
    state: Mapping[str, Any] = field(default_factory=dict)
    """The state that the run has last reported, such as its progress."""
    waiting: tuple[str, ...] = ()
    """Messages that say what the driver is waiting for."""
    ended: Literal["stopped", "failed", "complete"] | None = None
    """How the command ended, at the time ``renewed_at``. Only a job file (``NAME.unfinished``) is kept to record this."""
    error: str | None = None

    @classmethod
    def this_process(cls, doing: str) -> "Holder":
        """Create the holder of a new lease for this process, which runs the command named ``doing``."""
        now = time.time()
        start_id = processes.identify_start(os.getpid())
        assert start_id is not None
        return cls(
            doing,
            socket.gethostname(),
            processes.identify_machine(),
            os.getuid(),
            os.getpid(),
            start_id,
            secrets.token_hex(8),
            now,
            now,
        )

    @property
    def process(self) -> tuple[str, int, int]:
        """A key that identifies the driver's process among those of all machines."""
        return self.machine, self.pid, self.started

    @property
    def alive(self) -> bool | None:
        """Whether the driver is running, or None if its process is on another machine or may be hidden from this user."""
        if self.ended:
            return False
        if self.machine != processes.identify_machine():
            return None
        is_running = processes.identify_start(self.pid) == self.started
        # The processes of other users may be invisible, for example where /proc is mounted with hidepid.
        return is_running if is_running or os.getuid() in (0, self.user) else None

    def __str__(self) -> str:
        since = time.strftime("%Y-%m-%d %H:%M:%S UTC", time.gmtime(self.taken_at))
        return f"faceloom {self.doing} on {self.host}, process {self.pid}, since {since}"


def lease_path(root: Path, layer: str | None = None) -> Path:
    """Return the path of the lease on the folder ``root`` or, with ``layer``, of the separate lease for writing that
    layer.
    """
    return root / (f"driver.{layer}.json" if layer else "driver.json")


def read_holder(path: Path) -> Holder | None:
    """Return the holder of the lease, or None if its file is missing or cannot be parsed, as when it is half written."""
    return parse(read(path))


@dataclass(frozen=True)
class LeaseObservation:
    """An observation of a lease by a process that need not hold it.

    Attributes:
        holder: The content of the file.
        at_work: Whether the driver appears to be running.
    """

    holder: Holder
    at_work: bool
    seen_s: float
    """The seconds since the last renewal. This compares the driver's clock with ours."""


def observe_lease(path: Path) -> LeaseObservation | None:
    """Return who holds the lease and whether that driver is running, or None if its file is missing or cannot be parsed.

    If the driver's process cannot be seen and it has not renewed the lease recently, this watches the file for up to
    two renewal intervals.
    """
    first_holder = read_holder(path)
    if first_holder is None:
        return None
    deadline = clock() + 2 * RENEW_S
    holder: Holder | None = first_holder
    while holder is not None:
        seen_s = time.time() - holder.renewed_at
        is_running = holder.alive

        # A process that cannot be seen counts as running if it has renewed the lease while we watched, or did so
        # recently by its own clock.
        if is_running is None and (holder.renewals != first_holder.renewals or abs(seen_s) < 2 * RENEW_S):
            is_running = True
        if is_running is not None or clock() > deadline:
            return LeaseObservation(holder, bool(is_running), max(0.0, seen_s))
        time.sleep(RENEW_S / 10)
        holder = read_holder(path)
    return None


def clock() -> float:
    """Return the time in seconds on a clock that keeps running while this machine sleeps."""
    return processes.read_uptime_s()


@cache
def _make_parser() -> TypeAdapter[Holder]:
    """Create the validator for lease files on first use."""
    return TypeAdapter(Holder)


def parse(data: bytes | None) -> Holder | None:
    """Return the holder from the bytes of a lease file, or None if they are missing, incomplete, or do not fit
    :class:`Holder`.
    """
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
    """Lock the file's folder against other drivers during the block if that is possible, and yield whether it was locked."""
    if is_remote(path):
        yield False
        return
    folder_fd = os.open(path.parent, os.O_RDONLY | os.O_DIRECTORY)
    try:
        yield _locked(folder_fd)
    finally:
        os.close(folder_fd)


def _locked(folder_fd: int) -> bool:
    """Try for about five seconds to lock an open folder, and return whether that succeeded."""
    for _ in range(_MAX_LOCK_ATTEMPTS):
        try:
            if locks.try_lock(folder_fd):
                return True
        except OSError:  # NFS cannot lock folders
            return False
        time.sleep(0.1)
    return False


def read(path: Path) -> bytes | None:
    """Return the current content of a lease file, or None if it does not exist."""
    try:
        return _read_remote(path) if is_remote(path) else path.read_bytes()
    except FileNotFoundError:
        return None


def _read_remote(path: Any) -> bytes:
    """Return the content of the file at a remote path."""
    return read_remote_file(path.fs, path.path)


def read_remote_file(filesystem: Any, key: str) -> bytes:
    """Read a remote file with a single GET. If it may use several connections, s3fs first asks for the file's size."""
    return bytes(filesystem.cat_file(key, **({"max_concurrency": 1} if "s3" in filesystem.protocol else {})))


def read_version(path: Any) -> str | None:
    """Return the file's ETag on S3, or None if it is missing or stored elsewhere.

    To use it with :func:`replace_if_unchanged`, read it before the content.
    """
    with suppress(FileNotFoundError):
        if is_remote(path) and "s3" in path.fs.protocol:
            return path.fs.info(path.path).get("ETag") or None
    return None


def replace_if_unchanged(path: Any, holder: Holder, version: str, content: bytes) -> bool:
    """Replace a file on S3 unless it has changed, however late the request arrives, and return whether it was replaced.

    Args:
        version: The ETag that the file must still have.
        content: The bytes that it had. They are compared instead if the store rejects conditional writes.
    """
    try:
        path.fs.pipe_file(path.path, _serialise_holder(holder), IfMatch=version)
    except OSError as error:
        # A transient error or a lack of credentials says nothing about the condition, so leave it to the caller.
        if may_be_outage(error):
            raise
        if read(path) != content:
            return False
        write(path, holder)  # some stores with S3's interface reject the condition
    return True


def create(path: Path, holder: Holder) -> None:
    """Create the lease file for ``holder``. The caller must read it afterwards to see who has won.

    An existing file is left alone, except in remote storage other than S3.
    """
    if is_remote(path):
        _create_remote(path, holder)
        return
    temporary = _get_temporary_path(path, holder)
    try:
        with name_disk_fault(path):
            temporary.write_bytes(_serialise_holder(holder))
        try:
            os.link(temporary, path)  # A link is complete from the start, and never replaces another file.
        except FileExistsError:
            pass
        except OSError:  # a file system without hard links
            with suppress(FileExistsError), path.open("xb") as stream:
                stream.write(_serialise_holder(holder))
    finally:
        temporary.unlink(missing_ok=True)


def _create_remote(path: Any, holder: Holder) -> None:
    """Create a remote lease file. S3 refuses to replace an existing one (If-None-Match), but other stores overwrite it."""
    if "s3" in path.fs.protocol:
        try:
            path.fs.pipe_file(path.path, _serialise_holder(holder), mode="create")
            return
        except OSError as error:
            # A transient error or a lack of credentials says nothing about the condition, so leave it to the caller.
            if may_be_outage(error):
                raise
            if read(path) is not None:
                return
            # Some S3-compatible stores reject the condition. Any other error will occur again in the write below.
    write(path, holder)


def write(path: Path, holder: Holder) -> None:
    """Create or replace the lease file atomically."""
    if is_remote(path):
        path.fs.pipe_file(path.path, _serialise_holder(holder))  # type: ignore[attr-defined]
        return
    temporary = _get_temporary_path(path, holder)
    try:
        temporary.write_bytes(_serialise_holder(holder))
        temporary.replace(path)
    finally:
        temporary.unlink(missing_ok=True)


def _get_temporary_path(path: Path, holder: Holder) -> Path:
    """Return the hidden file beside ``path`` to which ``holder`` writes first."""
    return path.with_name(f".{path.name}.{holder.token}")


def remove(path: Path) -> None:
    """Remove the lease file."""
    if is_remote(path):
        path.fs.rm_file(path.path)  # type: ignore[attr-defined]
    else:
        path.unlink(missing_ok=True)


def remove_leftover(path: Path, holder: Holder) -> None:
    """Remove the temporary file that ``holder`` left if it died while writing."""
    if not is_remote(path):
        _get_temporary_path(path, holder).unlink(missing_ok=True)


def _serialise_holder(holder: Holder) -> bytes:
    """Encode ``holder`` as the JSON content of a lease file."""
    return json.dumps(asdict(holder), indent=1).encode()
