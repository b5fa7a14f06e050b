"""Record the progress of ``faceloom captions --replace``, so that a resumed run does not request the same captions again."""

from pathlib import Path

import pyarrow as pa
import pyarrow.parquet as pq

from faceloom.captions.sources import ORIGINAL_PROMPTS
from faceloom.fingerprint import fingerprint
from faceloom.shards.dataset import part_name
from faceloom.shards.side_tables.captions import PROGRESS_FOLDER
from faceloom.storage.whole_files import parquet_source, remove_folder, write_table


class ReplacementProgress:
    """The ids of the clips whose captions were replaced so far, in one file for each part (group of clips) of a dataset.

    Args:
        root: The folder of the dataset.
        name: The name of the source of the captions.
        question: What else determines the captions, such as the prompt. Progress counts only for the same name and
            question.
    """

    def __init__(self, root: Path, name: str, question: str) -> None:
        self._folder = root / PROGRESS_FOLDER

        # The default prompt is hashed in its earlier wording, so that progress which was saved with that wording still
        # counts.
        self._metadata = {b"by": fingerprint(name=name, question=ORIGINAL_PROMPTS.get(question, question)).encode()}
        """The Parquet metadata that identifies the source and the question."""

    def read(self, part: int) -> set[str]:
        """Return the ids of a part's finished clips. It is empty if the file is missing, damaged, or from another
        replacement.
        """
        try:
            table = pq.read_table(parquet_source(self._get_path(part)))
        except pa.ArrowException, FileNotFoundError:
            return set()
        return set(table["clip_id"].to_pylist()) if table.schema.metadata == self._metadata else set()

    def write(self, part: int, clips: set[str]) -> None:
        """Save the ids of all finished clips of a part. Call this after their captions are stored."""
        write_table(self._get_path(part), pa.table({"clip_id": sorted(clips)}, metadata=self._metadata))

    def finish(self) -> None:
        """Delete the progress, so that the next replacement starts over."""
        remove_folder(self._folder)

    def _get_path(self, part: int) -> Path:
        """Return the progress file of a part."""
        return self._folder / f"{part_name(part)}.parquet"
