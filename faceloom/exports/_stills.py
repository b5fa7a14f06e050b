"""The stills of an export: files in ``images/``, each with a ``.txt``, and the table that lists them."""

import io
from pathlib import Path
from typing import NamedTuple

import pyarrow as pa
import pyarrow.parquet as pq

from faceloom.errors import UserError
from faceloom.exports._storage import read_bytes_if_exists

IMAGES = "images"
STILLS_LIST = "stills.parquet"


class ExportedStill(NamedTuple):
    """``file`` is the path in the export, such as ``images/ID.png``. ``prompt`` is also in ``images/ID.txt``."""

    still_id: str
    file: str
    prompt: str
    width: int
    height: int

    @property
    def size(self) -> tuple[int, int]:
        """Of the file, in px."""
        return self.width, self.height

    def with_size(self, size: tuple[int, int]) -> "ExportedStill":
        """The same still in another size."""
        return self._replace(width=size[0], height=size[1])


def list_stills(out: Path) -> list[ExportedStill]:
    """Those of the export ``out``. Raises :class:`UserError` if their table is damaged."""
    if (data := read_bytes_if_exists(out / STILLS_LIST)) is None:
        return []
    try:
        table = pq.read_table(io.BytesIO(data), page_checksum_verification=True)
    except (pa.ArrowException, OSError) as error:
        raise UserError(
            f"{out / STILLS_LIST} cannot be read ({error}); delete it and run the same command again"
        ) from None
    return [ExportedStill(**row) for row in table.to_pylist()]
