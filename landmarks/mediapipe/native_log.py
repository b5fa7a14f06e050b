"""Hide what the native code of LiteRT and MediaPipe prints while a model is loaded. None of their settings turns it off."""

import os
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager


@contextmanager
def capture_stderr() -> Iterator[None]:
    """Capture what any thread writes to file descriptor 2 (stderr) during the ``with`` block.

    The output is discarded, unless the block raises an exception. In that case it is written to stderr after all.
    """
    try:
        stderr = os.dup(2)
    except OSError:  # The process has no stderr, so there is nothing to hide.
        yield
        return
    with tempfile.TemporaryFile() as log:
        os.dup2(log.fileno(), 2)
        try:
            yield
        except BaseException:
            log.seek(0)
            os.write(stderr, log.read())
            raise
        finally:
            os.dup2(stderr, 2)
            os.close(stderr)
