"""Writes the licence and the address that yt-dlp's ``.info.json`` or video2dataset's ``.json`` gives into the manifest."""

import json
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

import pyarrow as pa
import pyarrow.parquet as pq

from faceloom.building._neighbours.folders import DETAILS, Folders, read_small
from faceloom.building._neighbours.readings import Readings
from faceloom.building._neighbours.unused import Unused
from faceloom.curation.manifest.clips import label_text, write_batches
from faceloom.inputs._plain_text import one_line
from faceloom.shards._format.card import ADDRESS_LABEL
from faceloom.storage.storage_errors import holds_secret

UNKNOWN = "unknown"
_MOST_MIB = 8
"""YouTube's have about 1 MiB, most of it links to automatic subtitles. Only comments make one much larger."""
_LONGEST = 500
"""Characters of a licence or an address. Both are repeated for every sample."""
_OTHER_JSON = "only the .json of video2dataset is read; give other metadata in a list of clips"
_ROWS = 65_536


class Details(NamedTuple):
    """What a download says of itself."""

    licence: str | None
    address: str | None


def add_details(manifest: Path, folders: Folders, unused: Unused, readings: Readings) -> None:
    """Fill in ``licence`` and the label of the address where the local ``manifest`` has none."""
    files: dict[str, str] = {}
    with pq.ParquetFile(manifest) as file:
        for batch in file.iter_batches(_ROWS, columns=["path"]):
            videos = batch["path"].unique().to_pylist()
            files |= {video: found[0] for video in videos if (found := folders.beside(video, DETAILS))}
    read, paths = {}, dict.fromkeys(files.values())
    for path, details in zip(paths, readings.answer([(path,) for path in paths]), strict=True):
        if isinstance(details, OSError):
            unused.refuse(path, f"it cannot be read ({details.strerror}); fix that")
        elif isinstance(details, str):
            unused.refuse(path, details)
        else:
            unused.use(path)
            read[path] = Details(*details)
    known = {video: read[path] for video, path in files.items() if path in read and any(read[path])}
    if known:
        write_batches(_filled(manifest, known), manifest)


def _filled(manifest: Path, known: dict[str, Details]) -> Iterator[pa.RecordBatch]:
    with pq.ParquetFile(manifest) as file:
        schema = file.schema_arrow
        for batch in file.iter_batches(_ROWS):
            licences, labels = batch["licence"].to_pylist(), batch["labels"].to_pylist()
            for at, video in enumerate(batch["path"].to_pylist()):
                if details := known.get(video):
                    licences[at] = (details.licence or UNKNOWN) if licences[at] == UNKNOWN else licences[at]
                    labels[at] = label_text(**{ADDRESS_LABEL: details.address} | json.loads(labels[at] or "{}"))
            filled = {"licence": pa.array(licences, pa.string()), "labels": pa.array(labels, pa.string())}
            yield pa.RecordBatch.from_arrays([filled.get(name, batch[name]) for name in schema.names], schema=schema)


def read_details(path: str) -> Details | str:
    """The details, or why there are none. Raises ``OSError``."""
    is_info = path.lower().endswith(DETAILS)
    try:
        if (data := read_small(path, _MOST_MIB << 20)) is None and is_info:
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
    return Details(licence and licence[:_LONGEST], address if is_public and len(address or "") <= _LONGEST else None)


def _unwrap(sample: object) -> dict[str, object] | None:
    """What video2dataset says of a ``sample``, in yt-dlp's words. A column of its input may give the licence too."""
    match sample:
        case {"url": address, "yt_meta_dict": {"info": {"license": str(licence)}}}:
            return {"webpage_url": address, "license": licence}
        case {"url": address, **columns}:
            return {"webpage_url": address, "license": columns.get("license")}
    return None


def _text(value: object) -> str | None:
    return one_line(value[: 2 * _LONGEST]) or None if isinstance(value, str) else None
