"""Files that grow while a run goes on. For a run behind a URL, they are on this machine and are uploaded now and then."""

import logging
import shutil
import threading
from collections.abc import Callable, Collection, Iterator
from contextlib import contextmanager
from pathlib import Path

from faceloom.storage import transfers
from faceloom.storage._whole_files import file_names, files_below, make_folder
from faceloom.storage.location import AnyPath, is_remote, location

logger = logging.getLogger(__name__)

_EVERY_S = 60.0


@contextmanager
def growing_files(
    out: AnyPath, continued: Collection[str], every_s: float = _EVERY_S
) -> Iterator[tuple[Path, Callable[[], None]]]:
    """Yield the folder for files that grow, and a function that uploads what has changed in it.

    The folder is ``out`` itself, unless that is behind a URL. Then it is a temporary one on this machine, which begins with
    the files of ``out`` that are named in ``continued``. What changes there is uploaded every ``every_s`` seconds, whenever
    the function is called, and at the end. A failed upload does not end the run. It is logged once, and repeated later.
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
    uploads = _Uploads(folder, out, every_s)
    uploads.start()
    try:
        yield folder, uploads.upload_changes
    finally:
        uploads.finish()
        shutil.rmtree(scratch, ignore_errors=True)


class _Uploads(threading.Thread):
    """Uploads the files of ``folder`` that have changed since the last time to ``out``."""

    def __init__(self, folder: Path, out: Path, every_s: float) -> None:
        super().__init__(name="uploads", daemon=True)
        self._folder = folder
        self._out = out
        self._every_s = every_s
        self._ended = threading.Event()
        self._one_at_a_time = threading.Lock()
        self._uploaded: dict[Path, tuple[int, int]] = {}
        self._failed = False

    def run(self) -> None:
        while not self._ended.wait(self._every_s):
            self.upload_changes()

    def upload_changes(self) -> None:
        """Upload what has changed."""
        with self._one_at_a_time:
            for path in files_below(self._folder):
                try:
                    status = path.stat()
                    version = status.st_size, status.st_mtime_ns
                    if self._uploaded.get(path) != version:
                        transfers.upload(path, self._out / path.relative_to(self._folder).as_posix())
                        self._uploaded[path] = version
                except FileNotFoundError:
                    continue  # a temporary file
                except OSError as error:
                    if not self._failed:
                        self._failed = True
                        logger.warning("%s cannot be uploaded: %s; training continues", path.name, error)
                    return

    def finish(self) -> None:
        """Upload the rest."""
        self._ended.set()
        self.join()
        self.upload_changes()
