"""Copy the licence and web address of downloaded videos into the manifest.

They come from the ``.info.json`` files of yt-dlp, or the ``.json`` files of video2dataset.

An entry's labels are a JSON object in the manifest, and the address is stored as one of them.
"""

import json
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

import numpy as np
import pyarrow as pa
import pyarrow.parquet as pq
from numpy.typing import NDArray

from faceloom.curation.card.card import ADDRESS_LABEL
from faceloom.curation.manifest.clips import label_text, write_batches
from faceloom.ingest.sidecars.folders import INFO_JSON_SUFFIX, FootageFolders, read_small_file
from faceloom.ingest.sidecars.readings import SidecarReadCache, parse_read_result
from faceloom.ingest.sidecars.unused_files import UnusedFiles
from faceloom.shards.side_tables.sources import hash_sources
from faceloom.storage.storage_errors import holds_secret
from faceloom.text.cells import to_single_line

UNKNOWN = "unknown"
"""The manifest's value for a licence that is not known."""
_MAX_INFO_MIB = 8
"""The largest file that is read. YouTube's have about 1 MiB, mostly links to subtitles; only comments add much."""
_MAX_FIELD_CHARS = 500
"""The longest licence or address that is stored. It is limited because both are repeated for every sample."""
_OTHER_JSON_REASON = "only .json files from video2dataset are read; put other metadata in a list of videos"
_BATCH_ROWS = 65_536


class DownloadInfo(NamedTuple):
    """The licence and public web address of a downloaded video. Each is None if it is missing or unusable."""

    licence: str | None
    address: str | None


def add_download_info(
    manifest: Path, folders: FootageFolders, unused: UnusedFiles, readings: SidecarReadCache
) -> NDArray[np.uint64]:
    """Fill in the licence and the address label of each entry that lacks them, rewriting the local manifest in place.

    Args:
        unused: Receives the files that are unreadable or invalid.
        readings: Reads the files with :func:`read_download_info`, and caches the results.

    Returns:
        The hash of the source video for each row that was passed to ``readings``, in order. The caller uses them to
        choose which results stay cached.
    """
    # Find the file of each entry, or null if it has none, and read all those files at once.
    path_batches = []
    source_hashes = []
    with pq.ParquetFile(manifest) as file:
        for batch in file.iter_batches(_BATCH_ROWS, columns=["dataset", "source_key", "path"]):
            info_paths = (
                next(iter(folders.find_sidecars(video, INFO_JSON_SUFFIX)), None) for video in batch["path"].to_pylist()
            )
            path_batches.append(pa.array(info_paths, pa.large_string()))
            source_hashes.append(hash_sources(batch.filter(path_batches[-1].is_valid())))
    files = pa.chunked_array(path_batches)
    answers = readings.read_files(pa.table({"path": files.drop_null()}))

    def iter_entry_infos() -> Iterator[DownloadInfo | None]:
        """Yield the download details of each entry of the manifest, or None, and record the refused files."""
        texts = (
            text
            for start in range(0, len(answers), _BATCH_ROWS)
            for text in answers.slice(start, _BATCH_ROWS).to_pylist()
        )

        # There is one answer for each path that is not null. It has passed through JSON, so a `DownloadInfo` arrives as
        # a list. A string is the reason why the file is unusable.
        for path in (path for batch in path_batches for path in batch.to_pylist()):
            if isinstance(answer := path and parse_read_result(next(texts)), OSError):
                unused.mark_refused(path, f"it cannot be read ({answer.strerror})")
            elif isinstance(answer, str):
                unused.mark_refused(path, answer)
            yield DownloadInfo(*answer) if isinstance(answer, list) and any(answer) else None

    # The first pass stops at the first entry with details. The manifest is rewritten only if there is one.
    if any(iter_entry_infos()):
        write_batches(_iter_filled_batches(manifest, iter_entry_infos()), manifest)
    return np.concatenate(source_hashes)


def _iter_filled_batches(manifest: Path, entry_infos: Iterator[DownloadInfo | None]) -> Iterator[pa.RecordBatch]:
    """Yield the manifest's batches with missing licences and addresses filled in from one ``DownloadInfo`` per row."""
    with pq.ParquetFile(manifest) as file:
        schema = file.schema_arrow
        for batch in file.iter_batches(_BATCH_ROWS):
            licences = batch["licence"].to_pylist()
            labels = batch["labels"].to_pylist()
            for row in range(len(batch)):
                if info := next(entry_infos):
                    # What the manifest already says wins, for the licence as for the address.
                    licences[row] = (info.licence or UNKNOWN) if licences[row] == UNKNOWN else licences[row]
                    labels[row] = label_text(**{ADDRESS_LABEL: info.address} | json.loads(labels[row] or "{}"))
            new_columns = {"licence": pa.array(licences, pa.string()), "labels": pa.array(labels, pa.string())}
            yield pa.RecordBatch.from_arrays(
                [new_columns.get(name, batch[name]) for name in schema.names], schema=schema
            )


def read_download_info(path: str) -> DownloadInfo | str:
    """Return the licence and address in a file of yt-dlp or video2dataset, or a message on why it is unusable.

    A long licence is truncated. An address is dropped if it is too long, is not HTTP(S), or contains a secret.

    Raises:
        OSError: If the file cannot be read.
    """
    is_yt_dlp = path.lower().endswith(INFO_JSON_SUFFIX)
    try:
        if (data := read_small_file(path, _MAX_INFO_MIB << 20)) is None and is_yt_dlp:
            return f"it is larger than {_MAX_INFO_MIB} MiB; download it again with yt-dlp --no-write-comments"
        info = json.loads(data or b"")
    except ValueError, RecursionError:
        info = None
    if not is_yt_dlp and (info := _convert_video2dataset_info(info)) is None:
        return _OTHER_JSON_REASON
    if not isinstance(info, dict):
        return "it is damaged; download it again with yt-dlp --write-info-json --skip-download"
    licence, address = (_clean_text(info.get(key)) for key in ("license", "webpage_url"))
    is_public = address is not None and address.startswith(("http://", "https://")) and not holds_secret(address)
    return DownloadInfo(
        licence and licence[:_MAX_FIELD_CHARS],
        address if is_public and len(address or "") <= _MAX_FIELD_CHARS else None,
    )


def _convert_video2dataset_info(sample: object) -> dict[str, object] | None:
    """Convert video2dataset's metadata to yt-dlp's keys, or return None if it has another form.

    The licence comes from the embedded YouTube metadata, or else from a column of video2dataset's input.
    """
    match sample:
        case {"url": address, "yt_meta_dict": {"info": {"license": str(licence)}}}:
            return {"webpage_url": address, "license": licence}
        case {"url": address, **columns}:
            return {"webpage_url": address, "license": columns.get("license")}
    return None


def _clean_text(value: object) -> str | None:
    """Return the beginning of a string on a single line, or None if it is empty or not a string."""
    return to_single_line(value[: 2 * _MAX_FIELD_CHARS]) or None if isinstance(value, str) else None
