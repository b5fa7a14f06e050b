"""Read the table that lists the stills of an export. They are in ``images/``, each with a ``.txt`` prompt."""

import io
from pathlib import Path
from typing import NamedTuple

import pyarrow as pa
import pyarrow.parquet as pq

from faceloom.errors import UserError
from faceloom.exports.storage import read_bytes_if_exists

IMAGES = "images"
STILLS_LIST = "stills.parquet"


class ExportedStill(NamedTuple):
    """A still image in an export.

    Attributes:
        file: The path within the export, such as ``images/ID.png``.
        prompt: The text for the trainer, which is also in ``images/ID.txt``.
    """

    still_id: str
    file: str
    prompt: str
    width: int
    height: int

    @property
    def size(self) -> tuple[int, int]:
        """The width and height of the exported file, in pixels."""
        return self.width, self.height

    def with_size(self, size: tuple[int, int]) -> "ExportedStill":
        """Return a copy of this entry with another ``(width, height)``."""
        return self._replace(width=size[0], height=size[1])


def list_stills(out: Path) -> list[ExportedStill]:
    """Return the stills of the export ``out``. Raise :class:`UserError` if their table is damaged."""
    if (data := read_bytes_if_exists(out / STILLS_LIST)) is None:
        return []
    try:
        table = pq.read_table(io.BytesIO(data), page_checksum_verification=True)
    except (pa.ArrowException, OSError) as error:
        raise UserError(
            f"{out / STILLS_LIST} cannot be read ({error}); delete it and run the same command again"
        ) from None
    return [ExportedStill(**row) for row in table.to_pylist()]
