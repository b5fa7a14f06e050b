"""Classify a video's failure by the class name of its error.

A failure is caused by a bad file, by the circumstances (such as a lost node or a lack of memory), or by a *defect*: a
bug in Faceloom, in a library or in a measure.
"""

import pyarrow as pa
import pyarrow.compute as pc

from faceloom.video.errors import FetchError, VideoError

BAD_FILE_ERROR_NAMES = frozenset(kind.__name__ for kind in VideoError.__subclasses__())
"""The class names of the errors for which the video file is to blame."""
_EXPECTED_ERRORS = BAD_FILE_ERROR_NAMES | {
    *(VideoError.__name__, FetchError.__name__, "DamageError", "OSError"),
    *("WorkerDied", "NodeLost", "DeadlineExceeded", "MemoryError", "MemoryLimitError", "OutOfMemoryError"),
}
"""The names of the errors that are caused by the file or the circumstances, and not by a bug."""


def is_defect(error: str) -> bool:
    """Return whether the error with this class name is unexpected, and so probably a bug in code."""
    return error not in _EXPECTED_ERRORS


def are_defects(errors: pa.ChunkedArray) -> pa.ChunkedArray:
    """Return a mask of the error names in a column that are unexpected, and so probably bugs. A null gives False."""
    return pc.and_not(errors.is_valid(), pc.is_in(errors, pa.array(_EXPECTED_ERRORS)))
