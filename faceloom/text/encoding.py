"""Decode the text files that users write, which may be in UTF-8, UTF-16 or UTF-32, with or without a byte order mark.

Legacy code pages are refused. A file does not say which one it uses, and a wrong guess would silently garble captions.
"""

import json
import re

NOT_UNICODE_REASON = "it is not Unicode text, or it is damaged; save it as UTF-8"
_CONTROL_CHARACTER = re.compile(r"[\x00-\x06]")
"""Matches characters that occur in binary data and in UTF-16 that was read as UTF-8, but not in text."""


class NotUnicode(ValueError):
    """A file is not valid Unicode text. ``line`` is the first line that shows it, counted from 1."""

    def __init__(self, line: int) -> None:
        super().__init__(NOT_UNICODE_REASON)
        self.line = line


def detect_encoding(head: bytes) -> str:
    """Return the Unicode encoding that the first four bytes of a file indicate. The default is UTF-8."""
    return json.detect_encoding(head)


def decode_text(data: bytes) -> str:
    """Decode the content of a text file, and drop its byte order mark.

    Raises:
        NotUnicode: If it is in another encoding, is damaged, or is not text.
    """
    encoding = detect_encoding(data)
    try:
        text = data.decode(encoding)
    except UnicodeDecodeError as error:
        raise NotUnicode(error.object[: error.start].count(b"\n") + 1) from None
    if match := _CONTROL_CHARACTER.search(text):
        raise NotUnicode(text.count("\n", 0, match.start()) + 1)

    # Without a mark, only the zero bytes of ASCII characters reveal the byte order of UTF-16, so require many of them.
    if encoding.startswith("utf-16-") and 2 * data.count(0) < len(text):
        raise NotUnicode(1)
    return text
