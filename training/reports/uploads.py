"""Support files that a training run appends to, such as its metrics, when the run's folder is in remote storage.

These files are written on the local machine, and a background thread uploads them periodically.
"""

import logging
import shutil
import threading
from collections.abc import Callable, Collection, Iterator
from contextlib import contextmanager
from pathlib import Path

from faceloom.storage import transfers
from faceloom.storage.location import AnyPath, location
from faceloom.storage.urls import is_remote
from faceloom.storage.whole_files import file_names, files_below, make_folder

logger = logging.getLogger(__name__)

_UPLOAD_INTERVAL_S = 60.0


@contextmanager
def growing_files(
    out: AnyPath, continued: Collection[str], every_s: float = _UPLOAD_INTERVAL_S
) -> Iterator[tuple[Path, Callable[[], None]]]:
    """Yield a local folder for files that grow, and a function that uploads what has changed in it.

    If ``out`` is local, it is itself that folder, and the function does nothing. Otherwise the folder is temporary, and
    its changes are uploaded every ``every_s`` seconds, whenever the function is called, and at the end. A failed upload
    does not end the run: the first failure is logged, and the upload is retried later.

    Args:
        out: The run's folder.
        continued: The names of the files to download from a remote ``out`` first, so that they can be continued.
    """
    out = location(out)
    if not is_remote(out):
        yield out, lambda: None
        return

    scratch = transfers.current().scratch.file()
    folder = scratch / out.name
    make_folder(folder)
    for name in file_names(out).intersection(continued):
        transfers.download(out / name, folder / name)
    uploader = _UploadThread(folder, out, every_s)
    uploader.start()
    try:
        yield folder, uploader.upload_changes
    finally:
        uploader.finish()
        shutil.rmtree(scratch, ignore_errors=True)


class _UploadThread(threading.Thread):
    """A thread that periodically uploads the changed files of the local ``folder`` to the remote ``out``."""

    def __init__(self, folder: Path, out: Path, every_s: float) -> None:
        super().__init__(name="uploads", daemon=True)
        self._folder = folder
        self._out = out
        self._every_s = every_s
        self._ended = threading.Event()
        self._upload_lock = threading.Lock()
        self._uploaded: dict[Path, tuple[int, int]] = {}
        """The size and modification time (ns) that each file had at its last upload."""
        self._has_logged_failure = False

    def run(self) -> None:
        """Upload the changes at regular intervals, until :meth:`finish` is called."""
        while not self._ended.wait(self._every_s):
            self.upload_changes()

    def upload_changes(self) -> None:
        """Upload each file whose size or modification time has changed. After a failure, leave the rest for the next
        call.
        """
        with self._upload_lock:
            for path in files_below(self._folder):
                try:
                    status = path.stat()
                    version = status.st_size, status.st_mtime_ns
                    if self._uploaded.get(path) != version:
                        transfers.upload(path, self._out / path.relative_to(self._folder).as_posix())
                        self._uploaded[path] = version
                except FileNotFoundError:
                    continue  # It was a temporary file, and is already gone.
                except OSError as error:
                    if not self._has_logged_failure:
                        self._has_logged_failure = True
                        logger.warning("%s cannot be uploaded: %s; training continues", path.name, error)
                    return

    def finish(self) -> None:
        """Stop the thread, and upload the remaining changes."""
        self._ended.set()
        self.join()
        self.upload_changes()
