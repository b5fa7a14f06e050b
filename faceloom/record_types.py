"""Type aliases for table rows and small tuples. They are apart from the array types, so that using them imports no NumPy."""

from collections.abc import Mapping
from typing import Any

Row = Mapping[str, Any]
"""One row of a table, keyed by column."""
RowDict = dict[str, Any]
"""A row that may be modified."""
Stretch = Mapping[str, Any]
"""An item of the ledger's column ``stretches``: a time span with one outcome."""
Size = tuple[int, int]
"""A width and a height in pixels."""
SourceName = tuple[str, str]
"""The ``dataset`` and the ``source_key`` of a video."""
