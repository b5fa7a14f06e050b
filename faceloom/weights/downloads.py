"""What all downloads of models share: one process at a time, a short wait for the first answer, and errors in plain words."""

import errno
import os
import subprocess
import sys
import threading
from collections.abc import Callable, Iterator
from concurrent.futures import Future
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import TypeVar

from faceloom.errors import UserError
from faceloom.host import _locks

FIRST_ANSWER_S = 4.0
"""A server other than the hub is out of reach if it says nothing for this long. Firewalls often drop requests silently."""

PAUSE_S = 30.0
"""The longest silence of a server that has answered before."""

HUB_REMEDY = "set HF_ENDPOINT to a mirror, or HF_HUB_ETAG_TIMEOUT to the seconds that a slow one needs"
"""What to do about a hub that cannot be reached."""

_LONGEST_WAIT_S = 86_400  # much more overflows the timeouts of sockets
_MOST_BYTES = 2**29  # several times the largest archive in models.toml

_T = TypeVar("_T")


class Unavailable(Exception):
    """A place did not give a file. The message continues a sentence that begins with the place."""


def hub_waits() -> tuple[float, float]:
    """Seconds for the hub's first answer, and for a later silence: at least as many as its own client gives it."""
    from huggingface_hub import constants

    first = min(constants.HF_HUB_ETAG_TIMEOUT, _LONGEST_WAIT_S)
    return first, min(max(first, PAUSE_S, constants.HF_HUB_DOWNLOAD_TIMEOUT), _LONGEST_WAIT_S)


def within(seconds: float, ask: Callable[[], _T]) -> _T:
    """Return ``ask()``, or raise ``TimeoutError``. Timeouts of sockets cover neither name lookups nor a client's retries."""
    answer: Future[_T] = Future()

    def run() -> None:
        try:
            answer.set_result(ask())
        except Exception as error:
            answer.set_exception(error)

    # Python would wait for an executor's thread before it exits.
    threading.Thread(target=run, daemon=True).start()
    return answer.result(seconds)


def download(url: str, folder: Path) -> Path:
    """Write what ``url`` holds to a file in ``folder``, with a progress bar on terminals.

    Raises :class:`Unavailable` if the server does not give it whole, and ``OSError`` if it cannot be written.
    """
    import requests
    from huggingface_hub import constants
    from huggingface_hub.utils.tqdm import tqdm

    target = folder / "download"
    of_hub = url.startswith(f"{constants.ENDPOINT}/")
    try:
        response = requests.get(url, stream=True, timeout=hub_waits() if of_hub else (FIRST_ANSWER_S, PAUSE_S))
    except requests.RequestException as error:
        refuse_socks(error)
        remedy = f"; {HUB_REMEDY}" if of_hub else ""
        raise Unavailable(f"cannot be reached ({type(error).__name__}{remedy})") from None
    with response, target.open("wb") as file:
        if not response.ok:
            raise Unavailable(f"answers with HTTP {response.status_code}")
        name = url.rpartition("/")[2]
        size = response.raw.length_remaining
        bar = tqdm(desc=name, total=size, unit="B", unit_scale=True, disable=None, leave=False)  # type: ignore[no-untyped-call]
        try:
            with bar:
                for chunk in response.iter_content(2**18):
                    bar.update(file.write(chunk))
                    if file.tell() > _MOST_BYTES:
                        raise Unavailable("sends a file that is too large")
        except requests.RequestException:
            raise Unavailable("broke off the download") from None
    return target


def refuse_socks(error: Exception) -> None:
    """Raise :class:`Unavailable` if a client has sent nothing because it cannot use a SOCKS proxy of the environment."""
    names = sorted(
        name for name, url in os.environ.items() if name.lower().endswith("_proxy") and url.lower().startswith("socks")
    )
    if names and isinstance(error, ImportError | ValueError):
        raise Unavailable(
            f"was not asked, because of the SOCKS proxy in {' and '.join(names)}; run `unset {' '.join(names)}`, or write "
            "it as socks5://HOST:PORT and run `pip install socksio pysocks`"
        ) from None


def download_wheel(wheel: str, folder: Path) -> Path:
    """Like :func:`download`, for the requirement ``wheel``, with pip and the user's configuration of it."""
    # --only-binary, because building a source package would run its code.
    options = ["--no-deps", "--only-binary", ":all:", "--no-input", "--quiet", "--dest", str(folder)]
    # The wheel is only unpacked, so it need not fit this machine. Some packages lack wheels for some machines.
    options += ["--platform", "manylinux_2_28_x86_64", "--python-version", "3.11"]
    result = subprocess.run(
        [sys.executable, "-m", "pip", "download", *options, wheel],
        env=os.environ | {"TMPDIR": str(folder)},  # so that a full disk is the one that our error names
        stdin=subprocess.DEVNULL,
        capture_output=True,
        text=True,
        check=False,
    )
    downloaded = next(folder.glob("*.whl"), None)
    if result.returncode or downloaded is None:
        raise_disk_error(result.stderr)
        lines = (result.stderr or result.stdout).strip().splitlines() or [f"exit code {result.returncode}"]
        errors = [line[7:] for line in lines if line.lower().startswith("error: ") and not line.endswith(":")]
        raise Unavailable(f"could not be downloaded (pip: {(errors or lines)[-1]})")
    return downloaded


def raise_disk_error(message: str) -> None:
    """Raise ``OSError`` if another program's ``message`` says that the disk takes no more."""
    for number in (errno.ENOSPC, errno.EDQUOT, errno.EFBIG, errno.EROFS):
        if os.strerror(number) in message:
            raise OSError(number, os.strerror(number))


@contextmanager
def writing_to(cache: Path, variable: str) -> Iterator[None]:
    """Create ``cache``, and turn errors of its disk into :class:`UserError`. The environment's ``variable`` moves it."""
    try:
        cache.mkdir(parents=True, exist_ok=True)
        yield
    except OSError as error:
        room = "make room there, or " if error.errno in (errno.ENOSPC, errno.EDQUOT) else ""
        raise UserError(f"cannot write to the model cache {cache}: {error.strerror}; {room}set {variable}") from None


@contextmanager
def one_process_at_a_time(lock_file: Path) -> Iterator[None]:
    """Wait until no other process is in a block with the same ``lock_file``."""
    lock_file.parent.mkdir(parents=True, exist_ok=True)
    with lock_file.open("w") as lock:
        # File systems without locks differ in their errors: Lustre gives ENOSYS, NFS gives ENOLCK. Several processes may
        # then download, and each moves complete files into place.
        with suppress(OSError):
            _locks.lock(lock.fileno())
        yield


def in_words(size_bytes: int) -> str:
    """A size as the progress bars show it, in powers of ten."""
    return f"{size_bytes / 1e9:.1f} GB" if size_bytes >= 1e9 else f"{size_bytes / 1e6:.1f} MB"
