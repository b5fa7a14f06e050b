"""Finds footage that was taken down, and is listed again under a name that the receipts do not know."""

import numpy as np
import pyarrow as pa
from numpy.typing import NDArray

from faceloom._arrow.changed_columns import with_columns
from faceloom.curation._pipeline.contents import SourceChecksumReader
from faceloom.curation.manifest._stamps import UNKNOWN, read_stamps
from faceloom.curation.manifest._survey import use_listing_cache
from faceloom.curation.manifest.clips import Manifest
from faceloom.shards._side_tables.receipts import KeptOut

_FILE = ["dataset", "source_key", "path"]


def find_aliases(files: pa.Table, taken_down: KeptOut, contents: SourceChecksumReader) -> NDArray[np.bool_]:
    """Which ``files`` are such footage. They have a source, a ``path`` and a ``size``; only a suspect size is read."""
    sizes = np.asarray(files["size"])
    found = taken_down.among("size", files["size"].cast(pa.string())) & (sizes > 0)
    found |= (sizes == UNKNOWN) & taken_down.knows("size")
    suspects = files.select(_FILE).filter(found)
    checksums = contents.read(with_columns(suspects, audio_path=pa.nulls(len(suspects)))).to_pylist()
    found[found.copy()] = [
        checksum is not None and taken_down.is_alias(checksum, f"{row['dataset']}/{row['source_key']}")
        for row, checksum in zip(suspects.to_pylist(), checksums, strict=True)
    ]
    return found


def find_aliased_clips(manifest: Manifest, asked: NDArray[np.bool_], taken_down: KeptOut) -> NDArray[np.bool_]:
    """The same for the clips of ``manifest`` that are ``asked`` for."""
    found = np.zeros(len(asked), bool)
    if asked.any() and taken_down.knows("size"):
        with use_listing_cache():
            for place, batch in manifest._iter_row_batches(len(asked), _FILE):
                clips = pa.table(batch.filter(asked[place]))
                files = with_columns(clips, size=read_stamps(clips["path"].to_pylist())["size"])
                found[place][asked[place]] = find_aliases(files, taken_down, SourceChecksumReader())
    return found
