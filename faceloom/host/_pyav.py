"""What differs between the supported versions of PyAV.

From 19 on, rates, time bases and aspect ratios are ``AVRational`` and not ``Fraction``, and an unknown one is 0/1 and not
None. So test them for truth, never against None.
"""

from typing import Any, BinaryIO

import av

_ANY_TAGS: dict[str, Any] = {"metadata_errors": "replace"} if int(av.__version__.partition(".")[0]) < 19 else {}


def open_input(
    file: str | BinaryIO, options: dict[str, str], demuxer: str | None = None
) -> av.container.InputContainer:
    """``av.open`` for reading. Tags need not be UTF-8: other bytes become U+FFFD, or surrogates from PyAV 19 on."""
    container: av.container.InputContainer = av.open(file, "r", format=demuxer, options=options, **_ANY_TAGS)
    return container
