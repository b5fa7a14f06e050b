"""Which captions an unfinished ``--replace`` has replaced, so that the same command does not ask for them again."""

from pathlib import Path

import pyarrow as pa
import pyarrow.parquet as pq

from faceloom.fingerprint import fingerprint
from faceloom.managing.captions.sources import _ORIGINAL_PROMPTS
from faceloom.shards._side_tables.captions import PROGRESS_FOLDER
from faceloom.shards.dataset import part_name
from faceloom.storage._whole_files import parquet_source, remove_folder, write_table


class ReplacementProgress:
    """The progress of the source ``name`` in the dataset ``root``: a table of clip ids for each part."""

    def __init__(self, root: Path, name: str, question: str) -> None:
        self._folder = root / PROGRESS_FOLDER
        self._by = {b"by": fingerprint(name=name, question=_ORIGINAL_PROMPTS.get(question, question)).encode()}

    def read(self, part: int) -> set[str]:
        """The clips that are done; none if the table is missing, damaged, or of another source."""
        try:
            table = pq.read_table(parquet_source(self._path(part)))
        except (pa.ArrowException, FileNotFoundError):
            return set()
        return set(table["clip_id"].to_pylist()) if table.schema.metadata == self._by else set()

    def write(self, part: int, clips: set[str]) -> None:
        """Note the clips that are done, after their captions are stored."""
        write_table(self._path(part), pa.table({"clip_id": sorted(clips)}, metadata=self._by))

    def finish(self) -> None:
        """Forget the progress, so that the next replacement starts over."""
        remove_folder(self._folder)

    def _path(self, part: int) -> Path:
        return self._folder / f"{part_name(part)}.parquet"
