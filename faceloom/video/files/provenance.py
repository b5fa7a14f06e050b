"""Detect whether a file's metadata declares that it is generated, wholly or in part.

C2PA and XMP declare this with one of IPTC's digital source types. Merely having a C2PA manifest means nothing, because
cameras write one too. China's GB 45438 uses the tag ``AIGC``, whose ``Label`` is 1, 2 or 3 for certain, possible or
suspected. No cryptographic signature is verified, and nothing is fetched.
"""

import re
from collections.abc import Iterable, Iterator
from itertools import islice
from pathlib import Path
from typing import BinaryIO

_MAX_SEARCHED_BYTES = 16 << 20
"""The maximum number of bytes that are searched, separately for the tags and for the metadata boxes."""
_MAX_VISITED_BOXES = 20_000
"""The maximum number of boxes that are visited in one file."""
_GENERATED_SOURCE_TYPE = re.compile(
    rb"igitalSourceType(?:\x78.|[\x60-\x77]|(?:[\s=:\"'<>]|rdf:\w{1,8}+){1,200}+)"  # a key in CBOR, JSON or XML
    rb"(?:http[\w:/\\.]{1,60}/|digsrctype:)?"
    rb"(?i:(?:composited?With)?trainedAlgorithmic|algorithmicMedia|compositeSynthetic)",
    re.DOTALL,
)
"""Matches a digital source type that stands for generated content, together with its key."""
_AIGC_LABEL = re.compile(rb".{0,1000}?\bLabel(?:&quot;|&#34;|[\s\\\"':=>]){1,12}[123]\b", re.DOTALL)
"""Matches the text after an ``AIGC`` tag if a ``Label`` of 1, 2 or 3 follows within 1000 bytes."""
_MAX_AIGC_TAGS = 100
_PARENT_BOX_TYPES = (b"moov", b"udta")
"""The MP4 boxes whose children are searched."""
_METADATA_BOX_TYPES = (b"uuid", b"XMP_", b"caBX", b"C2PA", b"_PMX", b"XMP ", b"AIGC")
"""The types of the boxes and chunks that may hold XMP, C2PA or AIGC metadata."""


def declares_generated(path: str, tags: Iterable[tuple[object, object]]) -> bool:
    """Return whether a file's metadata declares it as generated.

    Args:
        path: The local file, whose metadata boxes are searched.
        tags: The ``(name, value)`` pairs that the file's decoder has found, which are searched as well.
    """
    encoded_tags = (
        _encode_truncated(name) + b"=" + _encode_truncated(value)
        for name, value in tags
        if isinstance(value, str | bytes)
    )
    with Path(path).open("rb") as file:
        return _contains_declaration(b"\0".join(encoded_tags)[:_MAX_SEARCHED_BYTES]) or _contains_declaration(
            b"\0".join(_read_metadata_boxes(file))
        )


def _encode_truncated(value: object) -> bytes:
    """Return a value as bytes, truncated after :data:`_MAX_SEARCHED_BYTES` bytes or characters."""
    return (
        value[:_MAX_SEARCHED_BYTES]
        if isinstance(value, bytes)
        else str(value)[:_MAX_SEARCHED_BYTES].encode(errors="replace")
    )


def _contains_declaration(data: bytes) -> bool:
    """Return whether the metadata contains a digital source type for generated content, or an AIGC label."""
    aigc_tags = islice(re.finditer(rb"AIGC|aigc", data), _MAX_AIGC_TAGS)
    return bool(_GENERATED_SOURCE_TYPE.search(data)) or any(_AIGC_LABEL.match(data, tag.end()) for tag in aigc_tags)


def _read_metadata_boxes(file: BinaryIO) -> Iterator[bytes]:
    """Yield the contents of each metadata box or chunk, prefixed with its type.

    This reads MP4, QuickTime, HEIF, AVIF, PNG, WebP and AVI files.
    """
    head = file.read(8)
    file_size = file.seek(0, 2)
    num_bytes_left = _MAX_SEARCHED_BYTES
    is_png = head.startswith(b"\x89PNG")
    is_riff = head.startswith(b"RIFF")
    if not (is_png or is_riff or head[4:].isalpha()):
        return

    # Skip the file's signature. An MP4 file has none, and begins with a box whose type is four letters.
    offset = 8 if is_png else 12 if is_riff else 0
    for _ in range(_MAX_VISITED_BOXES):
        if offset + 8 > file_size:
            return
        file.seek(offset)
        head = file.read(8)

        # Work out the number of bytes that follow the header. RIFF stores the type first, and the other formats the
        # size.
        size = int.from_bytes(head[:4])
        box_type = head[4:]
        if is_riff:
            size = (int.from_bytes(box_type, "little") + 1) // 2 * 2
            box_type = head[:4]
        elif is_png:
            size += 4  # a checksum follows the data
        elif size == 1:  # in MP4, a 64-bit size follows, which includes the 16 bytes of the header
            size = int.from_bytes(file.read(8)) - 16
        elif size == 0 and not box_type.isalpha():  # QuickTime may end `udta` with four zeros
            offset += 4
            continue
        else:  # an MP4 size includes the header, and 0 means that the box extends to the end of the file
            size = (size or file_size - offset) - 8
        if size < 0:
            return

        # Step into a parent box, and over any other.
        offset = file.tell() + (0 if box_type in _PARENT_BOX_TYPES else size)
        if box_type in _METADATA_BOX_TYPES:
            data = file.read(min(size, num_bytes_left))
            num_bytes_left -= len(data)
            yield box_type + data
