"""Guess the code page (legacy text encoding) of the file names in a zip, and find a name under any other code page.

Windows writes names in the code page of its language, and does not record which that is. A guess is acceptable here,
because a wrong one only garbles a name, whereas refusing would lose the videos.

Datasets and the receipts of takedowns store the names, but another release of Faceloom or of ``chardet`` may guess
differently. So a member is also known by its *spellings*, the names that it has under each of :data:`CODE_PAGES`.
"""

import re
from collections.abc import Iterable
from contextlib import suppress

from faceloom.storage.archives.names import clean_name

DEFAULT_CODE_PAGE = "cp437"
"""The code page that the zip specification prescribes for names that are not marked as UTF-8."""
_DOUBLE_BYTE_PAGES = ("cp932", "cp949", "cp950", "gb18030")
CODE_PAGES = (
    *("utf-8", DEFAULT_CODE_PAGE, "cp720", "cp737", "cp775", "cp850", "cp852", "cp857", "cp862", "cp866", "cp874"),
    *("cp1251", "cp1252", "cp1258", *_DOUBLE_BYTE_PAGES),
)
"""Every encoding in which a release may have read a name. Never remove one."""
_CHARDET_NAMES = {page: page for page in CODE_PAGES[1:] if page != "cp950"} | {"big5hkscs": "cp950"}
"""Maps the encodings among which ``chardet`` chooses to their code pages."""
_MAX_TWO_BYTE_CHARACTER = "\u07ff"
"""The last character that takes two bytes in UTF-8."""


def guess_code_page(names: Iterable[bytes]) -> str | None:
    """Return the most likely code page of those names that are not valid UTF-8, or None if there are none."""
    non_utf8_names = (name for name in names if name.decode(errors="ignore").encode() != name)

    # Count each distinct word once, so that a folder or a numbered series does not outweigh the other names.
    words = (word for name in non_utf8_names for word in re.split(rb"[./0-9]+", name) if not word.isascii())
    if not (sample := b"\n".join(dict.fromkeys(words))):
        return None
    import chardet  # A machine that only reads datasets does not need it.

    guess = chardet.detect(sample, include_encodings=_CHARDET_NAMES, compat_names=False)
    return _CHARDET_NAMES.get(guess["encoding"] or "", DEFAULT_CODE_PAGE)


def decode_zip_name(raw: bytes, code_page: str | None) -> str:
    """Decode a member's name in a zip for which ``code_page`` was guessed, without normalising it.

    Another program may have added the name in UTF-8, so UTF-8 is normally tried first.
    """
    encodings = ["utf-8", code_page or DEFAULT_CODE_PAGE]

    # A short Chinese, Japanese or Korean name can be valid UTF-8 by chance. It then reads as two-byte characters,
    # whereas these scripts take three bytes in real UTF-8.
    if code_page in _DOUBLE_BYTE_PAGES and max(raw.decode(errors="replace"), default="") <= _MAX_TWO_BYTE_CHARACTER:
        encodings.reverse()
    for encoding in encodings:
        with suppress(UnicodeDecodeError):
            return raw.decode(encoding)
    return raw.decode(DEFAULT_CODE_PAGE)


def spell_name(raw: bytes, code_page: str) -> str | None:
    """Return the normalised name that a member has under a code page, or None if its bytes are invalid there."""
    with suppress(UnicodeDecodeError):
        return clean_name(raw.decode(code_page))
    return None


def make_spelling_key(spelling: str, code_page: str) -> str | None:
    """Return the key by which a spelling is looked up, or None if the code page lacks one of its characters.

    The key is made from the encoded name, so the spellings of a member nearly always share one key.
    """
    with suppress(UnicodeEncodeError):
        return clean_name(spelling.encode(code_page).decode("latin-1"))
    return None


def list_spelling_keys(raw: bytes) -> set[str]:
    """Return the keys of all spellings of a stored name. There are several if a character has two codes."""
    spellings = ((spell_name(raw, page), page) for page in (DEFAULT_CODE_PAGE, *_DOUBLE_BYTE_PAGES))
    return {key for spelling, page in spellings if spelling and (key := make_spelling_key(spelling, page))}
