"""Whether a file declares that it is generated, wholly or in part. No signature is verified, and nothing is fetched.

C2PA and XMP say so with a term of IPTC's digital source types; having a manifest means nothing, as cameras write one too.
China's GB 45438 has the tag ``AIGC``, whose ``Label`` is 1, 2 or 3: certain, possible or suspected.
"""

import re
from collections.abc import Iterable, Iterator
from itertools import islice
from pathlib import Path
from typing import BinaryIO

_MOST_BYTES = 16 << 20
_MOST_BOXES = 20_000
_SOURCE_TYPE = re.compile(
    rb"igitalSourceType(?:\x78.|[\x60-\x77]|(?:[\s=:\"'<>]|rdf:\w{1,8}+){1,200}+)"  # a key in CBOR, JSON or XML
    rb"(?:http[\w:/\\.]{1,60}/|digsrctype:)?"
    rb"(?i:(?:composited?With)?trainedAlgorithmic|algorithmicMedia|compositeSynthetic)",
    re.DOTALL,
)
_AIGC = re.compile(rb".{0,1000}?\bLabel(?:&quot;|&#34;|[\s\\\"':=>]){1,12}[123]\b", re.DOTALL)
_MOST_LABELS = 100
_PARENTS = (b"moov", b"udta")
_OF_METADATA = (b"uuid", b"XMP_", b"caBX", b"C2PA", b"_PMX", b"XMP ", b"AIGC")


def declares_generated(path: str, tags: Iterable[tuple[object, object]]) -> bool:
    """Search the local file's boxes of metadata, and the ``tags`` (name and value) that its decoder has found."""
    named = (_encode(name) + b"=" + _encode(value) for name, value in tags if isinstance(value, str | bytes))
    with Path(path).open("rb") as file:
        return _declares(b"\0".join(named)[:_MOST_BYTES]) or _declares(b"\0".join(_read_metadata_boxes(file)))


def _encode(value: object) -> bytes:
    return value[:_MOST_BYTES] if isinstance(value, bytes) else str(value)[:_MOST_BYTES].encode(errors="replace")


def _declares(data: bytes) -> bool:
    labels = islice(re.finditer(rb"AIGC|aigc", data), _MOST_LABELS)
    return bool(_SOURCE_TYPE.search(data)) or any(_AIGC.match(data, each.end()) for each in labels)


def _read_metadata_boxes(file: BinaryIO) -> Iterator[bytes]:
    """The boxes of metadata, each behind its type, of MP4, QuickTime, HEIF, AVIF, PNG, WebP or AVI."""
    head = file.read(8)
    end = file.seek(0, 2)
    left = _MOST_BYTES
    is_png = head.startswith(b"\x89PNG")
    is_riff = head.startswith(b"RIFF")
    if not (is_png or is_riff or head[4:].isalpha()):
        return
    at = 8 if is_png else 12 if is_riff else 0
    for _ in range(_MOST_BOXES):
        if at + 8 > end:
            return
        file.seek(at)
        head = file.read(8)
        size = int.from_bytes(head[:4])
        kind = head[4:]
        if is_riff:
            size = (int.from_bytes(kind, "little") + 1) // 2 * 2
            kind = head[:4]
        elif is_png:
            size += 4  # its checksum
        elif size == 1:
            size = int.from_bytes(file.read(8)) - 16
        elif size == 0 and not kind.isalpha():  # QuickTime may end `udta` with four zeros
            at += 4
            continue
        else:
            size = (size or end - at) - 8
        if size < 0:
            return
        at = file.tell() + (0 if kind in _PARENTS else size)
        if kind in _OF_METADATA:
            data = file.read(min(size, left))
            left -= len(data)
            yield kind + data
