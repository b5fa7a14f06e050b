"""Find the caption columns in a user's table, and extract captions from their cells. All commands share these rules.

A *heading* is a column name or a JSON key. A *vague* heading, such as ``text``, may also hold something other than
captions, so its contents are checked.
"""

import ast
import json
import re
import warnings
from collections.abc import Iterable, Mapping, Sequence
from contextlib import suppress
from functools import lru_cache
from typing import Any

from faceloom.text.caption_checks import count_words, find_caption_problem, is_speech
from faceloom.text.cells import (
    MISSING_VALUE_TEXTS,
    SPREADSHEET_ERROR,
    plain,
    strip_terminal_codes,
    to_single_line,
    unguarded,
)
from faceloom.text.placeholders import strip_placeholders

CAPTION_HEADINGS = ("caption", "prompt", "cap", "text", "txt", "description")
"""The headings that denote a caption, best first. Each may be plural, have qualifiers around it, and end in a number."""
SEVERAL_CAPTIONS_NOTE = "where a video has several captions, the first is used"
"""The note for the user when a cell holds more than one caption."""
_VAGUE_HEADINGS = ("text", "txt", "description")
_QUALIFIERS = (
    "video|clip|image|text|en|english|long|dense|detailed|detail|full|refined|positive|re|short|brief|summarized"
)
"""Words that may precede or follow a caption heading, as in ``video_caption_en``."""
_CAPTION_HEADING = re.compile(rf"((?:{_QUALIFIERS})*)({'|'.join(CAPTION_HEADINGS)})s?((?:{_QUALIFIERS}|list|txt)*\d*)")
"""Matches a normalised caption heading, with groups for the prefix, the main word and the suffix."""
_CAPTION_LIKE_HEADING = re.compile("caption|prompt|descri|^desc$|summary|^sentences?$|描述|提示词")
"""Matches headings that suggest a caption, even if they are not among the recognised ones."""
_FILE_NAME = re.compile(r"\S+\.(?:txt|json|srt|vtt|pt|npy|safetensors)", re.IGNORECASE)
"""Matches a cell that names a file instead of holding a caption."""
_METADATA_KEY_PREFIXES = ("meta", "info", "annotation", "data", "video", "clip", "label", "json")
"""The prefixes of keys whose nested object may hold a caption. Under other keys, a ``text`` may be a transcript."""
_NON_CAPTION_HEADING = re.compile("title|licen[cs]e|error|transcript|comment|^notes?$|person|speaker|path|file")
"""Matches the headings of columns that may hold sentences, but not captions."""
_PATH_OR_URL = re.compile(r"://|\.\w{2,4}$")
_MIN_SENTENCE_WORDS = 4
_STRING_LITERAL = r"'(?:[^'\\]|\\.)*'" + r'|"(?:[^"\\]|\\.)*"'
"""A pattern for a string in single or double quotes, with backslash escapes."""


def rank_headings(headings: Iterable[str]) -> list[str]:
    """Return the headings that denote a caption, best first."""
    return sorted(filter(_rank_heading, headings), key=_rank_heading)


@lru_cache(4096)
def _rank_heading(heading: str) -> tuple[int, ...]:
    """Return a sort key that is lower for better caption headings, or an empty tuple if the heading denotes no caption.

    The key says whether the heading is marked as short, whether it is vague, whether it has qualifiers, and its
    position in :data:`CAPTION_HEADINGS`.
    """
    if not (match := _CAPTION_HEADING.fullmatch(plain(heading))):
        return ()
    qualifiers = match[1] + match[3]
    return (
        "short" in qualifiers or "brief" in qualifiers,
        match[2] in _VAGUE_HEADINGS,
        bool(qualifiers),
        CAPTION_HEADINGS.index(match[2]),
    )


def list_captions(cell: object) -> list[str]:
    """Return the captions in a cell, each as a single line.

    The cell may hold a list of them, also as JSON or pandas would write it.
    """
    return [text for text in split_cell(cell) if text]


def split_cell(cell: object) -> list[str]:
    """Extract the captions of a cell like :func:`list_captions`, but keep the positions of a list's items.

    A list yields exactly one string per item: the item's first caption, or ``""`` if it has none.
    """
    if isinstance(cell, str) and re.fullmatch(r"""\s*\[\s*(["'{].*)?\]\s*""", cell, re.DOTALL):
        cell = _parse_list(cell)
    if isinstance(cell, bytes):
        with suppress(UnicodeDecodeError):
            cell = cell.decode()
    if isinstance(cell, list):
        return [next(iter(list_captions(item)), "") for item in cell]
    if isinstance(cell, dict):
        # In a conversation, only the answer is a caption.
        if cell.get("role", cell.get("from")) in ("system", "user", "human"):
            return []
        answer_keys = ["value"] if "from" in cell else []
        return find_captions(cell, [*rank_headings(map(str, cell)), "content", "en", *answer_keys])
    if not isinstance(cell, str):
        return []

    # Remove tokens such as `<video>`, and the apostrophe that keeps a spreadsheet from evaluating a cell.
    cell = strip_placeholders(cell)
    text = unguarded(" ".join(cell.split()) if cell.isprintable() else to_single_line(strip_terminal_codes(cell)))
    return (
        [] if text in MISSING_VALUE_TEXTS or SPREADSHEET_ERROR.fullmatch(text) or _FILE_NAME.fullmatch(text) else [text]
    )


def find_captions(cells: Mapping[str, object], headings: Iterable[str] | None = None) -> list[str]:
    """Return the captions under the first heading of a row that has any.

    Args:
        cells: The row, by heading.
        headings: The headings to try, in order. The default is the row's caption headings, best first.
    """
    ranked = rank_headings(cells) if headings is None else headings
    return next(filter(None, (list_captions(cells.get(heading)) for heading in ranked)), [])


def parse_list_cell(cell: object) -> list[Any] | None:
    """Return the items of a cell that holds a list, also as JSON, pandas or NumPy would write it. Otherwise return None."""
    if isinstance(cell, str) and cell.lstrip().startswith("[") and cell.rstrip().endswith("]"):
        # Rewrite what Python cannot parse as a literal: "nan", and NumPy's "[1. 2.]" and "np.float64(1.0)".
        non_python_tokens = r"np\.\w+\(([^()]*)\)|\b(nan|NaN)\b|(?<=[\w.\]])(\s+)(?=[-\w\[])"
        cell = _parse_list(re.sub(f"{_STRING_LITERAL}|{non_python_tokens}", _to_python_literal, cell))
    return cell if isinstance(cell, list) else None


def _to_python_literal(match: re.Match[str]) -> str:
    """Return the Python spelling of a token that :func:`parse_list_cell` has matched.

    A NumPy scalar becomes its argument, NaN becomes ``None``, whitespace between items becomes a comma, and a quoted
    string stays unchanged.
    """
    return match[1] or ("None" if match[2] else "," if match[3] else match[0])


def flatten_nested_cells(cells: Mapping[str, object]) -> dict[str, object]:
    """Return a row's cells together with the entries of the objects under keys such as ``meta``.

    An object may be encoded as JSON. If a name occurs twice, the top-level cell wins.
    """
    nested_cells: dict[str, object] = {}
    for key, cell in cells.items():
        if key.lower().startswith(_METADATA_KEY_PREFIXES):
            with suppress(ValueError, TypeError, RecursionError):
                nested_object = json.loads(cell) if isinstance(cell, str | bytes) else cell
                # PyArrow returns a map as a list of pairs.
                if isinstance(nested_object, dict) or (
                    isinstance(nested_object, list) and {*map(type, nested_object)} == {tuple}
                ):
                    nested_cells |= {str(name): value for name, value in dict(nested_object).items()}
    return nested_cells | dict(cells)


def choose_headings(headings: Sequence[str], rows: Sequence[Mapping[str, object]]) -> tuple[list[str], list[str]]:
    """Decide from a sample of rows which columns hold captions.

    A vague heading is rejected if more than a third of its texts do not look like captions. ``text`` is also rejected
    in the output of a speech recogniser, and ``description`` beside a title, where it describes an upload.

    Returns:
        The headings to take captions from, best first, and the headings other than the best one that may also hold
        captions. If the chosen headings yield no captions, the second list also includes other columns of sentences,
        since captions may be under an unknown name or in another language.
    """
    caption_headings = []
    ranked_headings = rank_headings(headings)
    normalised_headings = set(map(plain, headings))
    candidates = [
        *ranked_headings,
        *(name for name in headings if name not in ranked_headings and _CAPTION_LIKE_HEADING.search(plain(name))),
    ]
    texts = {name: [text for row in rows for text in list_captions(row.get(name))[:1]] for name in candidates}
    # Speech recognisers write lists under these keys.
    timing_cells = (row.get(name) for row in rows for name in ("chunks", "words", "utterances"))
    is_speech_output = normalised_headings >= {"segments", "language"} or any(
        isinstance(cell, list) for cell in timing_cells
    )

    for heading in ranked_headings:
        if _rank_heading(heading)[1]:  # The heading is vague.
            num_doubtful = sum(_is_doubtful_caption(text) for text in texts[heading])
            is_upload_description = plain(heading) == "description" and "title" in normalised_headings
            if (
                3 * num_doubtful > len(texts[heading])
                or is_upload_description
                or (is_speech_output and plain(heading) == "text")
            ):
                continue
        caption_headings.append(heading)

    # Move the columns without any text to the end.
    caption_headings.sort(key=lambda heading: not texts[heading])

    # Collect the alternatives. An unrecognised heading needs a text with a space or a non-ASCII character.
    plausible_headings = (
        name
        for name in candidates
        if any(name in ranked_headings or " " in text or not text.isascii() for text in texts[name])
    )
    unknown_headings = (
        () if any(texts[name] for name in caption_headings) else (name for name in headings if name not in candidates)
    )
    prose_headings = (name for name in unknown_headings if _has_sentences(name, rows))
    return caption_headings, [
        name for name in (*plausible_headings, *prose_headings) if name not in caption_headings[:1]
    ]


def _is_doubtful_caption(text: str) -> bool:
    """Return whether a text reads like speech, fails the checks for captions, or has no letters."""
    # The 0 below is the video's duration, which skips the stricter limit on words for long videos.
    return is_speech(text) or bool(find_caption_problem(text, 0)) or not any(map(str.isalpha, text))


def _has_sentences(heading: str, rows: Sequence[Mapping[str, object]]) -> bool:
    """Return whether most texts in a column are sentences, and its heading does not suggest another kind of prose."""
    if _NON_CAPTION_HEADING.search(plain(heading)):
        return False
    cells = (row.get(heading) for row in rows)
    # Annotations may be huge lists.
    first_items = (cell[0] if isinstance(cell, list) and cell else cell for cell in cells)
    texts = [text for cell in first_items if isinstance(cell, str) for text in list_captions(cell)[:1]]
    long_texts = (text for text in texts if count_words(re.sub(r"\S*\d\S*", "", text)) >= _MIN_SENTENCE_WORDS)
    return 2 * sum(not (_PATH_OR_URL.search(text) or text.startswith(("{", "["))) for text in long_texts) > len(texts)


def _parse_list(text: str) -> object:
    """Parse a text as JSON or as a Python literal. If both fail, return the text unchanged."""
    with suppress(ValueError, RecursionError):
        return json.loads(text)
    with suppress(ValueError, SyntaxError, TypeError, RecursionError, MemoryError), warnings.catch_warnings():
        warnings.simplefilter("ignore")
        # NumPy prints no commas between strings, which Python would then concatenate, so insert them.
        string_or_space = rf"""({_STRING_LITERAL})(\s+(?=['"]))?|\s"""  # Python also rejects non-ASCII spaces.
        return ast.literal_eval(
            re.sub(string_or_space, lambda match: (match[1] or " ") + "," * bool(match[2]), text.strip())
        )
    return text
