"""Writes the licence and the address that yt-dlp's ``.info.json`` or video2dataset's ``.json`` gives into the manifest."""

import json
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

import numpy as np
import pyarrow as pa
import pyarrow.parquet as pq
from numpy.typing import NDArray

from faceloom._text.cells import to_single_line
from faceloom.building._neighbours.folders import INFO_JSON_SUFFIX, FootageFolders, read_small_file
from faceloom.building._neighbours.readings import SidecarReadCache, parse_read_result
from faceloom.building._neighbours.unused import UnusedFiles
from faceloom.curation._card.card import ADDRESS_LABEL
from faceloom.curation.manifest.clips import label_text, write_batches
from faceloom.shards._side_tables.sources import hash_sources
from faceloom.storage.storage_errors import holds_secret

UNKNOWN = "unknown"
_MOST_MIB = 8
"""YouTube's have about 1 MiB, most of it links to automatic subtitles. Only comments make one much larger."""
_LONGEST = 500
"""Characters of a licence or an address. Both are repeated for every sample."""
_OTHER_JSON = "only the .json of video2dataset is read; give other metadata in a list of clips"
_ROWS = 65_536


class DownloadInfo(NamedTuple):
    """What a download says of itself."""

    licence: str | None
    address: str | None


def add_download_info(
    manifest: Path, folders: FootageFolders, unused: UnusedFiles, readings: SidecarReadCache
) -> NDArray[np.uint64]:
    """Fill in ``licence`` and the label of the address where the local ``manifest`` has none.

    Returns the source of each question to ``readings``.
    """
    batches = []
    sources = []
    with pq.ParquetFile(manifest) as file:
        for batch in file.iter_batches(_ROWS, columns=["dataset", "source_key", "path"]):
            found = (
                next(iter(folders.find_sidecars(video, INFO_JSON_SUFFIX)), None) for video in batch["path"].to_pylist()
            )
            batches.append(pa.array(found, pa.large_string()))
            sources.append(hash_sources(batch.filter(batches[-1].is_valid())))
    files = pa.chunked_array(batches)
    answers = readings.read_files(pa.table({"path": files.drop_null()}))

    def list_details() -> Iterator[DownloadInfo | None]:
        """For each clip."""
        texts = (text for at in range(0, len(answers), _ROWS) for text in answers.slice(at, _ROWS).to_pylist())
        for path in (path for batch in batches for path in batch.to_pylist()):
            if isinstance(answer := path and parse_read_result(next(texts)), OSError):
                unused.mark_refused(path, f"it cannot be read ({answer.strerror}); fix that")
            elif isinstance(answer, str):
                unused.mark_refused(path, answer)
            yield DownloadInfo(*answer) if isinstance(answer, list) and any(answer) else None

    if any(list_details()):
        write_batches(_filled(manifest, list_details()), manifest)
    return np.concatenate(sources)


def _filled(manifest: Path, known: Iterator[DownloadInfo | None]) -> Iterator[pa.RecordBatch]:
    with pq.ParquetFile(manifest) as file:
        schema = file.schema_arrow
        for batch in file.iter_batches(_ROWS):
            licences, labels = batch["licence"].to_pylist(), batch["labels"].to_pylist()
            for at in range(len(batch)):
                if details := next(known):
                    licences[at] = (details.licence or UNKNOWN) if licences[at] == UNKNOWN else licences[at]
                    labels[at] = label_text(**{ADDRESS_LABEL: details.address} | json.loads(labels[at] or "{}"))
            filled = {"licence": pa.array(licences, pa.string()), "labels": pa.array(labels, pa.string())}
            yield pa.RecordBatch.from_arrays([filled.get(name, batch[name]) for name in schema.names], schema=schema)


def read_download_info(path: str) -> DownloadInfo | str:
    """The details, or why there are none. Raises ``OSError``."""
    is_info = path.lower().endswith(INFO_JSON_SUFFIX)
    try:
        if (data := read_small_file(path, _MOST_MIB << 20)) is None and is_info:
            return f"it has more than {_MOST_MIB} MiB; write it again with yt-dlp --no-write-comments"
        info = json.loads(data or b"")
    except (ValueError, RecursionError):
        info = None
    if not is_info and (info := _unwrap(info)) is None:
        return _OTHER_JSON
    if not isinstance(info, dict):
        return "it is damaged; write it again with yt-dlp --write-info-json --skip-download"
    licence, address = (_text(info.get(key)) for key in ("license", "webpage_url"))
    is_public = address is not None and address.startswith(("http://", "https://")) and not holds_secret(address)
    return DownloadInfo(
        licence and licence[:_LONGEST], address if is_public and len(address or "") <= _LONGEST else None
    )


def _unwrap(sample: object) -> dict[str, object] | None:
    """What video2dataset says of a ``sample``, in yt-dlp's words. A column of its input may give the licence too."""
    match sample:
        case {"url": address, "yt_meta_dict": {"info": {"license": str(licence)}}}:
            return {"webpage_url": address, "license": licence}
        case {"url": address, **columns}:
            return {"webpage_url": address, "license": columns.get("license")}
    return None


def _text(value: object) -> str | None:
    return to_single_line(value[: 2 * _LONGEST]) or None if isinstance(value, str) else None
