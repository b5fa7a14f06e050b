"""Bridge the differences between the supported versions of PyAV.

From version 19 on, rates, time bases and aspect ratios are ``AVRational`` instead of ``Fraction``, and an unknown value
is 0/1 instead of None. Test such values for truthiness, and never compare them with None.
"""

from typing import Any, BinaryIO

import av

_LENIENT_METADATA_OPTIONS: dict[str, Any] = (
    {"metadata_errors": "replace"} if int(av.__version__.partition(".")[0]) < 19 else {}
)
"""The arguments that make PyAV before version 19 accept metadata that is not UTF-8."""


def open_input(
    file: str | BinaryIO, options: dict[str, str], demuxer: str | None = None
) -> av.container.InputContainer:
    """Open a media file for reading with ``av.open``, even if its metadata is not UTF-8.

    Invalid bytes in the metadata become U+FFFD, or surrogates from PyAV 19 on.
    """
    container: av.container.InputContainer = av.open(
        file, "r", format=demuxer, options=options, **_LENIENT_METADATA_OPTIONS
    )
    return container
