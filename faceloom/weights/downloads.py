"""Helpers that all model downloads share: locking, short timeouts for a first response, and readable errors."""

import errno
import os
import subprocess
import sys
import threading
from collections.abc import Callable, Iterator
from concurrent.futures import Future
from contextlib import contextmanager, suppress
from pathlib import Path

from faceloom.errors import UserError
from faceloom.host import locks

FIRST_ANSWER_S = 4.0
"""How long a server other than the hub may take to accept a connection. Firewalls often drop requests silently."""

PAUSE_S = 30.0
"""How long a server may stay silent after it has first responded."""

HUB_REMEDY = "set HF_ENDPOINT to a mirror, or raise HF_HUB_ETAG_TIMEOUT (in seconds) if the server is slow"
"""The advice for the user when the hub cannot be reached."""

_MAX_TIMEOUT_S = 86_400
"""The cap on configured timeouts, because much larger values overflow the timeouts of sockets."""
_MAX_DOWNLOAD_BYTES = 2**29
"""The limit on one download, which is several times the largest archive in ``models.toml``."""


class Unavailable(Exception):
    """A source did not deliver a file. The message continues a sentence that begins with the name of the source."""


def hub_waits() -> tuple[float, float]:
    """Return the timeouts in seconds for the hub's first response and for a later silence.

    Both are at least as long as those of the hub's own client. This also limits the client's timeouts to one day.
    """
    from huggingface_hub import constants

    # The client prefers these constants to any timeout that is passed to it.
    constants.HF_HUB_ETAG_TIMEOUT = first_response_s = min(constants.HF_HUB_ETAG_TIMEOUT, _MAX_TIMEOUT_S)
    constants.HF_HUB_DOWNLOAD_TIMEOUT = pause_s = min(constants.HF_HUB_DOWNLOAD_TIMEOUT, _MAX_TIMEOUT_S)
    return first_response_s, max(first_response_s, PAUSE_S, pause_s)


def within[T](seconds: float, ask: Callable[[], T]) -> T:
    """Call ``ask()`` in a thread and return its result, or raise ``TimeoutError`` after ``seconds``.

    This is needed because socket timeouts cover neither DNS lookups nor a client's retries.
    """
    answer: Future[T] = Future()

    def run() -> None:
        try:
            answer.set_result(ask())
        except Exception as error:
            answer.set_exception(error)

    # Use a daemon thread, because Python would wait for an executor's thread before it exits.
    threading.Thread(target=run, daemon=True).start()
    return answer.result(seconds)


def download(url: str, folder: Path) -> Path:
    """Download a URL into ``folder`` and return the file. On a terminal, this displays a progress bar.

    Raises:
        Unavailable: If the server does not deliver the whole file, or the file is too large.
        OSError: If the file cannot be written.
    """
    import requests
    from huggingface_hub import constants
    from huggingface_hub.utils.tqdm import tqdm

    target = folder / "download"
    is_from_hub = url.startswith(f"{constants.ENDPOINT}/")
    try:
        response = requests.get(url, stream=True, timeout=hub_waits() if is_from_hub else (FIRST_ANSWER_S, PAUSE_S))
    except requests.RequestException as error:
        refuse_socks(error)
        remedy = f"; {HUB_REMEDY}" if is_from_hub else ""
        raise Unavailable(f"cannot be reached ({type(error).__name__}{remedy})") from None

    with response, target.open("wb") as file:
        if not response.ok:
            raise Unavailable(f"responded with HTTP {response.status_code}")
        name = url.rpartition("/")[2]
        size = response.raw.length_remaining
        bar = tqdm(desc=name, total=size, unit="B", unit_scale=True, disable=None, leave=False)  # type: ignore[no-untyped-call]
        try:
            with bar:
                for chunk in response.iter_content(2**18):
                    bar.update(file.write(chunk))
                    if file.tell() > _MAX_DOWNLOAD_BYTES:
                        raise Unavailable("sent a file that is too large")
        except requests.RequestException:
            raise Unavailable("interrupted the download") from None
    return target


def refuse_socks(error: Exception) -> None:
    """Raise :class:`Unavailable` if ``error`` suggests that the HTTP client cannot use a SOCKS proxy set in the
    environment.
    """
    proxy_variables = sorted(
        name for name, url in os.environ.items() if name.lower().endswith("_proxy") and url.lower().startswith("socks")
    )
    if proxy_variables and isinstance(error, ImportError | ValueError):
        raise Unavailable(
            f"was not contacted, because of the SOCKS proxy in {' and '.join(proxy_variables)}; run "
            f"`unset {' '.join(proxy_variables)}`, or write it as socks5://HOST:PORT and run `pip install socksio pysocks`"
        ) from None


def download_wheel(wheel: str, folder: Path) -> Path:
    """Download the wheel for a requirement into ``folder`` and return the file. This uses pip with the user's
    configuration.

    Raises:
        Unavailable: If pip fails.
        OSError: If the disk cannot take the file.
    """
    # --only-binary, because building a source package would run its code.
    options = ["--no-deps", "--only-binary", ":all:", "--no-input", "--quiet", "--dest", str(folder)]
    # The wheel is only unpacked, so it need not fit this machine. Some packages lack wheels for some machines.
    options += ["--platform", "manylinux_2_28_x86_64", "--python-version", "3.11"]
    result = subprocess.run(
        [sys.executable, "-m", "pip", "download", *options, wheel],
        env=os.environ | {"TMPDIR": str(folder)},  # If a disk fills up, it is then the one that our error names.
        stdin=subprocess.DEVNULL,
        capture_output=True,
        text=True,
        check=False,
    )

    wheel_file = next(folder.glob("*.whl"), None)
    if result.returncode or wheel_file is None:
        raise_disk_error(result.stderr)
        lines = (result.stderr or result.stdout).strip().splitlines() or [f"exit code {result.returncode}"]

        # Report pip's last error, without its prefix "error: ". A line that ends in a colon only introduces others.
        errors = [line[7:] for line in lines if line.lower().startswith("error: ") and not line.endswith(":")]
        raise Unavailable(f"could not be downloaded (pip: {(errors or lines)[-1]})")
    return wheel_file


def raise_disk_error(message: str) -> None:
    """Raise ``OSError`` if another program's message reports a full or read-only disk, an exceeded quota, or too large
    a file.
    """
    for error_number in (errno.ENOSPC, errno.EDQUOT, errno.EFBIG, errno.EROFS):
        if os.strerror(error_number) in message:
            raise OSError(error_number, os.strerror(error_number))


@contextmanager
def writing_to(cache: Path, variable: str) -> Iterator[None]:
    """Create the folder ``cache``, and turn an ``OSError`` in the ``with`` block into a :class:`UserError`.

    Args:
        variable: The environment variable that relocates the cache, which the message recommends.
    """
    try:
        cache.mkdir(parents=True, exist_ok=True)
        yield
    except OSError as error:
        space_advice = "free some space there, or " if error.errno in (errno.ENOSPC, errno.EDQUOT) else ""
        raise UserError(
            f"cannot write to the model cache {cache}: {error.strerror}; {space_advice}set {variable}"
        ) from None


@contextmanager
def one_process_at_a_time(lock_file: Path) -> Iterator[None]:
    """Hold an exclusive lock on ``lock_file`` during the ``with`` block, if the file system supports locks."""
    lock_file.parent.mkdir(parents=True, exist_ok=True)
    with lock_file.open("w") as lock:
        # File systems without locks differ in their errors: Lustre gives ENOSYS, NFS gives ENOLCK. Several processes may
        # then download, and each moves complete files into place.
        with suppress(OSError):
            locks.lock(lock.fileno())
        yield


def in_words(size_bytes: int) -> str:
    """Format a size in decimal MB or GB, as the progress bars do."""
    return f"{size_bytes / 1e9:.1f} GB" if size_bytes >= 1e9 else f"{size_bytes / 1e6:.1f} MB"
