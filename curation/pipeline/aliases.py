"""Find *aliases*: footage that was taken down, and is now listed again under another name.

A *takedown* removes footage from a dataset, and leaves a *receipt* that keeps it out of later builds. The receipts do
not know the new name, so an alias is recognised by its file size and then confirmed by its checksum.
"""

import numpy as np
import pyarrow as pa
from numpy.typing import NDArray

from faceloom.arrow.changed_columns import with_columns
from faceloom.curation.manifest.clips import Manifest
from faceloom.curation.manifest.stamps import read_stamps
from faceloom.curation.manifest.survey import UNKNOWN, use_listing_cache
from faceloom.curation.pipeline.contents import SourceChecksumReader
from faceloom.shards.side_tables.receipts import TakedownKeys

_FILE_COLUMNS = ["dataset", "source_key", "path"]


def find_aliases(files: pa.Table, taken_down: TakedownKeys, checksum_reader: SourceChecksumReader) -> NDArray[np.bool_]:
    """Return a bool mask of the files that are aliases of footage that was taken down.

    Only files whose size matches a receipt or is unknown are read.

    Args:
        files: A table with the columns ``dataset``, ``source_key``, ``path`` and ``size``.
        taken_down: What the receipts keep out.
    """
    # Sizes that are not positive stand for empty, missing or unmeasured files. A file whose size is ``UNKNOWN``, such
    # as a playlist, is a suspect whenever any receipt records a size.
    sizes = np.asarray(files["size"])
    is_alias = taken_down.among("size", files["size"].cast(pa.string())) & (sizes > 0)
    is_alias |= (sizes == UNKNOWN) & taken_down.knows("size")

    # So far, the mask marks mere suspects. Keep those that their checksum confirms. `taken_down.is_alias` tells whether
    # something was taken down from a video with these bytes, and the present name would let it back in. It takes the
    # checksum of the video alone, so no audio file is passed.
    suspects = files.select(_FILE_COLUMNS).filter(is_alias)
    checksums = checksum_reader.read(with_columns(suspects, audio_path=pa.nulls(len(suspects)))).to_pylist()
    is_alias[is_alias.copy()] = [
        checksum is not None and taken_down.is_alias(checksum, f"{row['dataset']}/{row['source_key']}")
        for row, checksum in zip(suspects.to_pylist(), checksums, strict=True)
    ]
    return is_alias


def find_aliased_videos(
    manifest: Manifest, should_check: NDArray[np.bool_], taken_down: TakedownKeys
) -> NDArray[np.bool_]:
    """Return a bool mask of the manifest's videos whose files are aliases of footage that was taken down.

    Args:
        should_check: A mask of the videos to check. The result is False for the others.
        taken_down: What the receipts keep out.
    """
    is_alias = np.zeros(len(should_check), bool)
    if should_check.any() and taken_down.knows("size"):
        with use_listing_cache():
            for rows, batch in manifest.iter_row_batches(len(should_check), _FILE_COLUMNS):
                clips = pa.table(batch.filter(should_check[rows]))
                files = with_columns(clips, size=read_stamps(clips["path"].to_pylist())["size"])
                is_alias[rows][should_check[rows]] = find_aliases(files, taken_down, SourceChecksumReader())
    return is_alias
