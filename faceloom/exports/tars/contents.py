"""Read and write the tables in ``contents/``, which record the shard and the texts of each clip in a packed export.

A clip that is set aside leaves its tar, but its files are kept.

The functions here take the folder of a set as ``out``.
"""

from collections.abc import Iterable
from dataclasses import dataclass
from pathlib import Path

import pyarrow as pa
import pyarrow.compute as pc
import pyarrow.parquet as pq

from faceloom.exports.states import ClipExportState, ExportSide
from faceloom.exports.storage import read_bytes_if_exists
from faceloom.shards.dataset import SHARD_FOLDER
from faceloom.shards.format.clip_shards import VALIDATION_FOLDER, ClipShape
from faceloom.storage.whole_files import remove_files, write_table

CONTENTS_FOLDER = "contents"
BLOCKS_PER_VOLUME = 256
"""The number of blocks in a volume. A shard has clips of only one volume, so that no task needs the rows of more blocks."""
GONE_STATE = "gone"
"""The state of a slot whose clip is no longer in the export. The slot is removed once its tar has been rewritten."""
MOVED_STATE = "moved"
"""The state of a slot whose clip now belongs to the other set. The clip is unpacked, and the slot is then removed."""


@dataclass(frozen=True)
class ShardSlot:
    """A clip's place in a shard, and the texts that its sample should have.

    The slot is kept while the clip is set aside or waits to be extracted, so that undoing the change gives the same tar
    again.

    Attributes:
        shard: The shard's name, without an extension.
        state: A value of :class:`ClipExportState`, :data:`GONE_STATE` or :data:`MOVED_STATE`.
        part: The number of the dataset block that holds the clip's sample.
        dataset: The name of the source dataset.
    """

    clip_id: str
    shard: str = ""
    state: str = GONE_STATE
    part: int = 0
    frames: int = 0
    height: int = 0
    width: int = 0
    nbytes: int = 0
    """The estimated size of the clip's files."""
    prompt: str = ""
    person: str = ""
    person_name: str = ""
    dataset: str = ""
    licence: str = ""
    address: str = ""
    """The address from which the source was downloaded. Like ``dataset`` and ``licence``, it is empty unless the
    export's record has ``licences``.
    """
    settled: bool = False
    """Whether the tar is known to agree with this slot, and the clip's loose files have been deleted."""

    @property
    def shape(self) -> ClipShape:
        """The clip's frame count, height and width."""
        return self.frames, self.height, self.width

    @property
    def texts(self) -> tuple[str, ...] | None:
        """The texts of the clip's sample that can change after packing, or None if the clip should not be in the tar."""
        return (
            (self.prompt, self.person, self.person_name, self.licence, self.address)
            if self.state == ClipExportState.EXPORTED
            else None
        )


def locate_sets(out: Path, *, holds_out: bool) -> dict[ExportSide | None, Path]:
    """Return the folder of each set of shards in an export, by side. The only set of an unsplit export has the key None."""
    return {ExportSide.VALIDATION: out / VALIDATION_FOLDER, ExportSide.TRAINING: out} if holds_out else {None: out}


def parse_volume_number(name: str) -> int:
    """Return the volume number in the name of a shard or of one of its files. Shards are named ``SHAPE-VOLUME-NUMBER``."""
    return int(name.split("-")[1])


def locate_shard(out: Path, shard: str) -> tuple[Path, Path]:
    """Return the paths of a shard's tar and of its index."""
    return out / SHARD_FOLDER / f"{shard}.tar", out / SHARD_FOLDER / f"{shard}.parquet"


def format_table_name(volume: int) -> str:
    """Return the file name of a volume's table in :data:`CONTENTS_FOLDER`."""
    return f"volume-{volume:05d}.parquet"


def read_slots(out: Path, volume: int, **cells: str) -> list[ShardSlot] | None:
    """Return a volume's slots, or None if its table is missing or damaged.

    Args:
        **cells: Return only the slots whose columns have all these values.

    Raises:
        OSError: If the table exists but its file cannot be read.
    """
    data = read_bytes_if_exists(out / CONTENTS_FOLDER / format_table_name(volume))
    try:
        table = pq.ParquetFile(pa.BufferReader(data or b""), page_checksum_verification=True).read(use_threads=False)
        for name, value in cells.items():
            table = table.filter(pc.equal(table[name], value))
        return [ShardSlot(**row) for row in table.to_pylist()]
    except pa.ArrowException, OSError, KeyError, TypeError:
        return None


def write_slots(out: Path, volume: int, slots: Iterable[ShardSlot]) -> None:
    """Write a volume's table, sorted by clip id, or delete it if there are no slots."""
    path = out / CONTENTS_FOLDER / format_table_name(volume)
    if rows := list(map(vars, slots)):
        write_table(path, pa.Table.from_pylist(rows).sort_by("clip_id"))
    else:
        remove_files([path])
