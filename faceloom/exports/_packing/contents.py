"""``contents/``: for each volume of blocks, a table that says which shard has which clip, and with which texts."""

from collections.abc import Iterable
from dataclasses import dataclass
from pathlib import Path

import pyarrow as pa
import pyarrow.compute as pc
import pyarrow.parquet as pq

from faceloom.exports._states import ClipExportState
from faceloom.exports._storage import read_bytes_if_exists
from faceloom.shards._format.clip_shards import ClipShape
from faceloom.shards.dataset import SHARD_FOLDER
from faceloom.storage._whole_files import remove_files, write_table

CONTENTS_FOLDER = "contents"
PARTS_PER_VOLUME = 256
"""A shard has clips of one volume only, so that no task needs the rows of more blocks."""
GONE_STATE = "gone"


@dataclass(frozen=True)
class ShardSlot:
    """A clip's place. It is kept while the clip is set aside or waits, so that an undo gives the same tar again."""

    clip_id: str
    shard: str = ""
    state: str = GONE_STATE
    part: int = 0
    frames: int = 0
    height: int = 0
    width: int = 0
    nbytes: int = 0
    """An estimate."""
    prompt: str = ""
    person: str = ""
    person_name: str = ""
    dataset: str = ""
    licence: str = ""
    address: str = ""
    """Of a download. All three are empty in an export that a released version began."""
    settled: bool = False
    """Whether the tar is known to agree, and the clip's loose files are gone."""

    @property
    def shape(self) -> ClipShape:
        """Frames, height and width."""
        return self.frames, self.height, self.width

    @property
    def texts(self) -> tuple[str, ...] | None:
        """What can change in its sample; None if it should have none."""
        return (
            (self.prompt, self.person, self.person_name, self.licence, self.address)
            if self.state == ClipExportState.EXPORTED
            else None
        )


def parse_volume_number(name: str) -> int:
    """Of a shard, or of one of its files. A shard is called ``SHAPE-VOLUME-NUMBER``."""
    return int(name.split("-")[1])


def locate_shard(out: Path, shard: str) -> tuple[Path, Path]:
    """The tar and its index."""
    return out / SHARD_FOLDER / f"{shard}.tar", out / SHARD_FOLDER / f"{shard}.parquet"


def format_table_name(volume: int) -> str:
    """Its file in :data:`CONTENTS_FOLDER`."""
    return f"volume-{volume:05d}.parquet"


def read_slots(out: Path, volume: int, **cells: str) -> list[ShardSlot] | None:
    """The rows with these ``cells``; None if the table is missing or damaged. Raises ``OSError``."""
    data = read_bytes_if_exists(out / CONTENTS_FOLDER / format_table_name(volume))
    try:
        table = pq.ParquetFile(pa.BufferReader(data or b""), page_checksum_verification=True).read(use_threads=False)
        for name, value in cells.items():
            table = table.filter(pc.equal(table[name], value))
        return [ShardSlot(**row) for row in table.to_pylist()]
    except (pa.ArrowException, OSError, KeyError, TypeError):
        return None


def write_slots(out: Path, volume: int, slots: Iterable[ShardSlot]) -> None:
    """Without any, there is no table."""
    path = out / CONTENTS_FOLDER / format_table_name(volume)
    if rows := list(map(vars, slots)):
        write_table(path, pa.Table.from_pylist(rows).sort_by("clip_id"))
    else:
        remove_files([path])
