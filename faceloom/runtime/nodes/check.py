"""Check that a cluster node or a training rank has the driver's code, and sees the same files as the driver.

The driver takes a :class:`PathSnapshot` of each :class:`NodeRequirement`, and the node compares that with its own view.
In an output folder, the driver leaves a *marker* file with random content, so that another folder of the same name
cannot pass. A node that reads remote files also needs space in its scratch folder.

A requirement has a ``path`` and one of three kinds: a ``source`` is an input file, of which the node may have its own
copy; a ``folder`` must be shared; and an ``output`` is a shared folder that must also be writable.

Messages about a fault are worded to follow the node's host name. This module does not import Ray.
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
from faceloom.runtime.nodes.needs import NodeRequirement
from faceloom.storage.archives.names import split_member_path
from faceloom.storage.guard import suspend_guard
from faceloom.storage.location import location
from faceloom.storage.scratch import Scratch
from faceloom.storage.storage_errors import is_refused, is_throttled, reason, scrubbed
from faceloom.storage.transfers import plain
from faceloom.storage.urls import is_remote
from faceloom.storage.whole_files import TEMPORARY_SUFFIX, read_range, remove_files, write_atomic

NFS_CACHE_S = 65.0
"""How long to wait for a file to appear, because an NFS client may not see a new file for a minute (``acdirmax``)."""
_HANGS_S = 300.0
"""A check that takes longer than this counts as hanging."""
_LOCAL_FILESYSTEMS = frozenset({"ext2", "ext3", "ext4", "xfs", "btrfs", "zfs", "f2fs", "tmpfs", "overlay"})
_HEAD_BYTES = 1 << 16
"""How much of the start of a file is hashed."""
MIN_SCRATCH_BYTES = 1 << 20
"""The space that a scratch folder must have to count as usable."""
_SHARING_ADVICE = "use a shared folder or a bucket"
_ENDPOINT_PHRASE = "the storage endpoint (for S3, AWS_ENDPOINT_URL)"
_CREDENTIALS_ADVICE = (
    "the driver's environment variables are not passed to other nodes; set the credentials on that node before Ray "
    "starts, or in the job's env_vars"
)


class PathSnapshot(NamedTuple):
    """The driver's view of one required path, with which a node compares its own.

    Attributes:
        file: The file that the node should read: the source, the marker, or a folder's ``dataset.json``.
        is_marked: Whether that file is a marker, in which case the node must also be able to write.
        disk: The identity of ``folder`` if it is on a local disk of the driver's machine, and otherwise None.
    """

    requirement: NodeRequirement
    file: str | None = None
    digest: str | None = None
    """The hash of the start of ``file``, with its size if it is local and not a marker. None if the driver could not
    read it.
    """
    is_marked: bool = False
    folder: str | None = None
    """The local folder, or its nearest parent while it does not exist."""
    disk: str | None = None
    min_free_bytes: int = 0
    """The bytes that the node must have available in its scratch folder."""


class NodeFault(NamedTuple):
    """The reason why a node fails its check.

    Attributes:
        message: The message, worded to follow the host name.
        snapshot: The snapshot that did not match, if any. The fault then counts only while the driver itself still matches
            it.
    """

    message: str
    snapshot: PathSnapshot | None = None


class ScratchSpace(NamedTuple):
    """The space on the disk of a node's scratch folder.

    Attributes:
        free: The bytes that are free now.
        max_free: The bytes that would be free without the workers' downloads.
        total: The size of the disk in bytes.
    """

    folder: str
    free: int = 0
    max_free: int = 0
    total: int = 0
    fault: str | None = None
    """Why the folder cannot be used at all, or None."""

    def describe(self, purpose: str = "") -> str:
        """Return a message, to follow the host name, that the folder is unusable or too full. ``purpose`` is inserted
        after its path.
        """
        shortage = f"has only {self.free / 2**20:.1f} MiB free in its scratch folder {self.folder}"
        return self.fault or f"{shortage}{purpose}; free some space, or set storage.scratch"


def get_code_versions() -> dict[str, str]:
    """Return the Faceloom version and the revision numbers of this installation, keyed by their names in messages.

    A revision is raised whenever the code produces different content from the same input.
    """
    revision_numbers = {f"{name.lower()} revision": value for name, value in vars(revisions).items() if name.isupper()}
    return {"Faceloom": faceloom.__version__, **revision_numbers}


def take_path_snapshot(requirement: NodeRequirement) -> PathSnapshot:
    """Record how the driver sees a required path. What the driver cannot read or write itself is not asked of the nodes.

    For an output, this writes a marker, which the caller must later remove with :func:`remove_marker`.
    """
    snapshot = PathSnapshot(requirement)
    with suppress(OSError, ValueError, UserError):
        # Require scratch space on the nodes if a source or an output is remote.
        if is_remote(path := location(requirement.path)) and requirement.kind != "folder":
            snapshot = PathSnapshot(requirement, min_free_bytes=MIN_SCRATCH_BYTES)
        if requirement.kind == "source":
            # For a member of an archive (`ARCHIVE!/name`), compare the archive itself.
            file = (
                location(archive_and_member[0]) if (archive_and_member := split_member_path(requirement.path)) else path
            )
            return _add_file(snapshot, file) if is_remote(file) or file.is_file() else snapshot
        if not is_remote(path):
            folder = _find_nearest_folder(path)
            snapshot = snapshot._replace(folder=str(folder), disk=identify_disk(folder))
        if requirement.kind == "output":
            token = secrets.token_hex(8)
            # Locally, use a new name, which no cache knows. In a bucket, use a fixed one, so that the next run replaces
            # the marker of a driver that was killed.
            marker = path / f".check{'' if is_remote(path) else token}{TEMPORARY_SUFFIX}"
            write_atomic(marker, token.encode())
            return snapshot._replace(file=str(marker), digest=_hash_bytes(token.encode()), is_marked=True)

        # A plain folder is recognised by `dataset.json`, which a dataset's folder contains. If the driver cannot read
        # that file, the snapshot keeps its name but has no digest.
        snapshot = snapshot._replace(file=str(path / "dataset.json"))
        return _add_file(snapshot, path / "dataset.json")
    return snapshot


def remove_marker(snapshot: PathSnapshot) -> None:
    """Delete the snapshot's marker if it has one. Errors are ignored, because credentials may allow writing but not
    deleting.
    """
    if snapshot.is_marked and snapshot.file:
        with suppress(Exception):  # every fsspec backend has its own exceptions
            remove_files([location(snapshot.file)])


def find_node_fault(
    code: Mapping[str, str], sights: Iterable[PathSnapshot], scratch: str | None = None, cache_s: float = NFS_CACHE_S
) -> NodeFault | None:
    """Compare this node with the driver, and return the first fault, or None if there is none.

    Args:
        code: The driver's result of :func:`get_code_versions`.
        sights: The driver's snapshots of the required paths.
        scratch: The root of the scratch folder, or None for the default.
        cache_s: How long to wait in total for network folders to show their files.
    """
    node_versions = get_code_versions()
    deadline = time.monotonic() + cache_s
    for name, value in code.items():
        if node_versions.get(name) != value:
            return NodeFault(
                f"has {name} {node_versions.get(name)}, but the driver has {value}; install the driver's version there"
            )
    for snapshot in sights:
        if message := compare_path_snapshot(snapshot, deadline):
            return NodeFault(scrubbed(message), snapshot)
        if snapshot.min_free_bytes and (space := measure_scratch_space(scratch)).max_free < snapshot.min_free_bytes:
            return NodeFault(space.describe())
    return None


def find_fault_with_timeout(
    driver_versions: Mapping[str, str], snapshots: Sequence[PathSnapshot], scratch: str | None
) -> NodeFault | None:
    """Run :func:`find_node_fault` in a thread and return its result, or a fault if it hangs, as it may on a dead mount."""
    executor = ThreadPoolExecutor(1)
    try:
        return executor.submit(find_node_fault, driver_versions, snapshots, scratch).result(_HANGS_S)
    except TimeoutError:
        return NodeFault(
            f"gets no response from {' or '.join(snapshot.requirement.path for snapshot in snapshots)}; check its mounts "
            "and network"
        )
    finally:
        executor.shutdown(wait=False)


def compare_path_snapshot(snapshot: PathSnapshot, until: float = 0.0) -> str | None:
    """Return a message that says how this node's view differs from the snapshot and what to do, or None if it does not.

    Args:
        until: The time on the monotonic clock until which to wait for the cache of a network folder. By default, there
            is no wait.
    """
    try:
        file = location(snapshot.file) if snapshot.file else None
    except UserError as error:  # the storage's package is missing
        return f"cannot reach {snapshot.requirement.path}: {error}"
    if file is not None and is_remote(file):
        return _compare_remote(snapshot, file)
    while (message := _compare_local(snapshot)) and time.monotonic() < until and _may_lag(snapshot):
        time.sleep(1)

    # The node sees the output folder, so test that it can also write there.
    if snapshot.is_marked and not message:
        try:
            with tempfile.NamedTemporaryFile(
                buffering=0, dir=snapshot.folder, prefix=".", suffix=TEMPORARY_SUFFIX
            ) as test_file:
                test_file.write(b"check")
        except OSError as error:
            return _explain_error("write to", snapshot, error)
    return message


def _compare_local(snapshot: PathSnapshot) -> str | None:
    """Compare a local path with its snapshot once, and return a message if it is missing, unreadable or different."""
    path = snapshot.requirement.path
    is_source = snapshot.requirement.kind == "source"
    advice = "mount it at the same path there, or use a bucket" if is_source else _SHARING_ADVICE
    try:
        if snapshot.folder is not None:
            disk = identify_disk(Path(snapshot.folder))

            # Without a marker, a folder on another local disk than the driver's is only a namesake, and counts as
            # missing.
            if not snapshot.is_marked and disk and snapshot.disk and disk != snapshot.disk:
                raise FileNotFoundError
        if snapshot.file and snapshot.digest and _add_file(snapshot, Path(snapshot.file)) != snapshot:
            return f"sees a different {path} from the driver; {advice}"
    except FileNotFoundError, NotADirectoryError:
        namesake_note = ", only another folder of that name" * os.path.isdir(path)  # noqa: PTH112 - never raises
        return f"does not see {path}{namesake_note}; {advice}"
    except OSError as error:
        return _explain_error("read", snapshot, error)
    return None


def _compare_remote(snapshot: PathSnapshot, file: Path) -> str | None:
    """Compare a remote file with its snapshot, rewrite it if it is a marker, and return a message if either fails.

    Each request is made only once, because only the driver can tell an outage from a fault of the node. Throttling is
    not a fault.
    """
    filesystem = file.fs  # type: ignore[attr-defined]
    key = file.path  # type: ignore[attr-defined]
    path = snapshot.requirement.path
    verb = "read"
    head = b""
    try:
        with suspend_guard():
            with suppress(FileNotFoundError):
                head = filesystem.cat_file(key, start=0, end=_HEAD_BYTES, **plain(filesystem))[:_HEAD_BYTES]
            if snapshot.digest and _hash_bytes(head) != snapshot.digest:
                return f"sees a different {path} from the driver; check {_ENDPOINT_PHRASE} there"
            if snapshot.is_marked:
                verb = "write to"
                filesystem.pipe_file(key, head)
    except Exception as error:  # every fsspec backend has its own exceptions
        if is_refused(error):
            return f"cannot {verb} {path}: {reason(error)}; {_CREDENTIALS_ADVICE}"
        if not is_throttled(error):
            return f"cannot reach {path}: {reason(error)}; check its network, and {_ENDPOINT_PHRASE} there"
    return None


def measure_scratch_space(root: str | None) -> ScratchSpace:
    """Measure the space for this node's scratch folder below ``root``, after removing what killed workers left there."""
    try:
        with Scratch(root) as scratch:
            disk = shutil.disk_usage(scratch.folder)

            # The sibling folders belong to this user's other workers. Count by inode, because a download may have
            # several hard links.
            sizes_by_inode: dict[int, int] = {}
            for folder in scratch.folder.parent.iterdir():
                with suppress(OSError):  # The folder's worker may have deleted a file or ended.
                    for copy in folder.iterdir():
                        status = copy.stat()
                        sizes_by_inode[status.st_ino] = status.st_size
        return ScratchSpace(
            root or tempfile.gettempdir(), disk.free, disk.free + sum(sizes_by_inode.values()), disk.total
        )
    except UserError as error:
        return ScratchSpace("", fault=str(error))
    except OSError as error:  # Python has found no folder for temporary files
        return ScratchSpace(
            "", fault=f"has no scratch folder: {error.strerror}; free some space, or set storage.scratch"
        )


def _explain_error(verb: str, snapshot: PathSnapshot, error: OSError) -> str:
    """Return a message with advice for an error that occurred while trying to ``verb`` the snapshot's path."""
    if error.errno in (errno.EACCES, errno.EPERM):
        return (
            f"has no permission to {verb} {snapshot.requirement.path} with uid {os.getuid()}; run it as the driver's user, "
            "or fix the permissions"
        )
    return f"cannot {verb} {snapshot.requirement.path}: {error.strerror}; check its mount"


def _add_file(snapshot: PathSnapshot, file: Path) -> PathSnapshot:
    """Return the snapshot with ``file`` and its current digest filled in."""
    digest = _hash_bytes(read_range(file, 0, _HEAD_BYTES))
    # Include the size, because a node's copy may be incomplete.
    size_suffix = "" if is_remote(file) or snapshot.is_marked else f":{file.stat().st_size}"
    return snapshot._replace(file=str(file), digest=digest + size_suffix)


def _hash_bytes(head: bytes) -> str:
    """Return the SHA-256 of ``head`` in hexadecimal."""
    return hashlib.sha256(head).hexdigest()


def _may_lag(snapshot: PathSnapshot) -> bool:
    """Return whether the path may be on a network file system, whose cache can hide recent changes."""
    with suppress(OSError):
        return identify_disk(_find_nearest_folder(Path(snapshot.requirement.path))) is None
    return True


def _find_nearest_folder(path: Path) -> Path:
    """Return ``path`` if it is a folder, and otherwise its nearest ancestor that is one."""
    return next(filter(os.path.isdir, (path, *path.parents)))


def identify_disk(folder: Path) -> str | None:
    """Return a string that identifies ``folder`` across machines if it is on a local disk, and otherwise None.

    Raises:
        OSError: If the folder cannot be accessed.
    """
    status = folder.stat()
    real_path = folder.resolve()
    filesystems_by_depth = {}

    # The longest mount point that contains the folder determines its file system. Mount points have octal escapes.
    with suppress(OSError):  # only Linux has these files
        for line in Path("/proc/self/mounts").read_bytes().splitlines():
            mount_point, filesystem = line.split(b" ")[1:3]
            if real_path.is_relative_to(
                os.fsdecode(re.sub(rb"\\([0-7]{3})", lambda escape: bytes([int(escape[1], 8)]), mount_point))
            ):
                filesystems_by_depth[len(mount_point)] = filesystem.decode()
        if filesystems_by_depth and filesystems_by_depth[max(filesystems_by_depth)] in _LOCAL_FILESYSTEMS:
            return f"{Path('/proc/sys/kernel/random/boot_id').read_text()} {status.st_dev} {status.st_ino}"
    return None
