"""Read a build's existing export for the audit page, the review's cache, and the commands that suggest a rebuild.

The export has one *fragment* file of outcomes per block. A *twin* is a sample that the export has under an earlier id,
from before a reviewer trimmed another sample from the same manifest entry.
"""

from collections.abc import Sequence
from contextlib import suppress
from functools import cache, cached_property, partial
from pathlib import Path
from typing import TYPE_CHECKING, Any

import pyarrow as pa

from faceloom.audit.page.displayable_samples import ExportLookup
from faceloom.builder.recipe import BuildRecipe
from faceloom.curation.config import CurationConfig
from faceloom.errors import UserError
from faceloom.exports.building.recipe import recover_trainer_recipe
from faceloom.exports.outcomes import exported_clips, fragment_path
from faceloom.exports.record import read_record
from faceloom.runtime.tasks import map_tasks
from faceloom.shards.catalogue.tables import Catalogue, CatalogueTable
from faceloom.shards.dataset import block_name
from faceloom.storage.versions import read_file_versions
from faceloom.storage.whole_files import map_blocks

if TYPE_CHECKING:
    from faceloom.builder.overview.tables import ReviewOverview

_CLIP_ID_SCHEMA = pa.schema([("clip_id", pa.string())])


class ExportFolder:
    """Reads the options, clips, prompts and videos of a dataset's export. Nothing is read until it is needed."""

    def __init__(self, dataset: Path, folder: Path) -> None:
        self.folder = folder.absolute()
        self._dataset = dataset
        self._catalogue = Catalogue(dataset.absolute())
        self._twins: dict[str, dict[str, Any]] = {}
        """Maps a twin's current id to its earlier ``clip_id`` and block (``part``), and to its ``current_block``."""

    @cached_property
    def _versions(self) -> dict[str, str]:
        """The storage version of each of the export's fragments, by file name."""
        return read_file_versions(fragment_path(self.folder, 0).parent)

    @cached_property
    def _catalogue_table(self) -> CatalogueTable:
        """The declaration of the cached table of exported ids."""
        versions = self._versions

        # The arguments are its name, the revision of its format, the function that makes it for one block, and a
        # function that returns each block's version. ``record.ledger`` has one entry per block.
        return CatalogueTable(
            "exported",
            1,
            partial(_read_ids, self.folder),
            lambda _, record: [versions.get(f"{block_name(block)}.parquet", "") for block in range(len(record.ledger))],
        )

    def read_state(self) -> object:
        """Return JSON values that change whenever the export does."""
        return [read_record(self.folder).model_dump(mode="json"), self._versions]

    def recover_recipe(self, config: CurationConfig) -> BuildRecipe:
        """Return the trainer and the options with which the build of a dataset with these settings was begun."""
        return recover_trainer_recipe(read_record(self.folder), config)

    def cache_sample_outcomes(self, overview: "ReviewOverview") -> None:
        """Store which samples the export contains in the overview's cache, so that a review starts quickly."""
        from faceloom.exports.building.sample_outcomes import read_export_outcomes

        read_export_outcomes(overview, self.folder, read_record(self.folder))

    def update_catalogue(self) -> None:
        """Cache the ids of each block's exported clips in the dataset's catalogue."""
        self._catalogue.update([self._catalogue_table], map_tasks)

    def for_page(self) -> ExportLookup:
        """Find the export's twins, and return the functions through which the page reads the export."""
        from faceloom.exports.updates.retrimmed import find_exported_twins

        with suppress(UserError):
            self._twins = find_exported_twins(self._dataset, self.folder)
        return ExportLookup(cache(self._read_prompts), cache(self._find_video), self._read_clips)

    def _find_video(self, clip: str, block: int) -> Path | None:
        """Return the video of an exported clip in a block, or None if there is none. A twin is found by its earlier id."""
        from faceloom.exports.files import find_exported_video

        twin = self._twins.get(clip, {})
        return find_exported_video(self.folder, twin.get("clip_id", clip), twin.get("part", block))

    def _read_prompts(self, block: int) -> dict[str, str]:
        """Return the prompts of a block's exported clips by id, including its twins, or nothing if they are unreadable."""
        # The block may not be exported yet. If it is damaged, the export's own command reports that.
        with suppress(UserError):
            twins = {new_id: twin for new_id, twin in self._twins.items() if twin["current_block"] == block}
            prompts = dict(exported_clips(self.folder, {block, *(twin["part"] for twin in twins.values())}))
            return prompts | {new_id: prompts[twin["clip_id"]] for new_id, twin in twins.items()}
        return {}

    def _read_clips(self, blocks: Sequence[int]) -> pa.ChunkedArray:
        """Return the ids of the exported clips in the blocks ``blocks``, and the ids of all twins."""
        read_uncached = partial(
            map_blocks, self.folder, lambda block: pa.table([list(self._read_prompts(block))], _CLIP_ID_SCHEMA)
        )
        tables = self._catalogue.read_blocks(self._catalogue_table, blocks, fallback=read_uncached)
        return pa.concat_tables([pa.table([list(self._twins)], _CLIP_ID_SCHEMA), *tables])["clip_id"]


def _read_ids(export: Path, _dataset: Path, block: int, version: str) -> pa.Table:
    """Return the ids of one block's exported clips as a table. ``version`` is empty until the block is exported."""
    return pa.table([[clip for clip, _ in exported_clips(export, [block] if version else [])]], _CLIP_ID_SCHEMA)
