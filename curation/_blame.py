"""What is to blame for a failure, by the name of its error: the file, the circumstances, or a defect in the code."""

import pyarrow as pa
import pyarrow.compute as pc

from faceloom.curation._pipeline.fetch import FetchError  # this also defines the remaining kinds of VideoError
from faceloom.curation.footage.video import VideoError

BAD_FILE_ERRORS = frozenset(kind.__name__ for kind in VideoError.__subclasses__())
_NO_DEFECTS = BAD_FILE_ERRORS | {
    *(VideoError.__name__, FetchError.__name__, "DamageError", "OSError"),
    *("WorkerDied", "NodeLost", "DeadlineExceeded", "MemoryError", "MemoryLimitError", "OutOfMemoryError"),
}


def is_defect(error: str) -> bool:
    """Whether nothing foresaw this ``error``, so that Faceloom, a library or a measure is likely at fault."""
    return error not in _NO_DEFECTS


def are_defects(errors: pa.ChunkedArray) -> pa.ChunkedArray:
    """The same for a column. A null is no defect."""
    return pc.and_not(errors.is_valid(), pc.is_in(errors, pa.array(_NO_DEFECTS)))
