"""Which headings mean a caption, and what a cell under one says. All commands go by this.

``by_form`` is the setting ``beside.by_form``, which is off for builds that began without it.
"""

import ast
import json
import re
import warnings
from collections.abc import Iterable, Mapping, Sequence
from contextlib import suppress
from functools import lru_cache
from typing import Any

from faceloom._text.cells import (
    MISSING_VALUE_TEXTS,
    SPREADSHEET_ERROR,
    plain,
    strip_terminal_codes,
    to_single_line,
    unguarded,
)
from faceloom._text.placeholders import strip_placeholders
from faceloom._text.wording import count_words, find_caption_problem, is_likely_transcript

CAPTION_HEADINGS = ("caption", "prompt", "cap", "text", "txt", "description")
"""The best first. Each may be in the plural, and have a number or words of ``_KINDS`` around it."""
SEVERAL_CAPTIONS_NOTE = "where a video has several captions, the first is used"
_VAGUE = ("text", "txt", "description")
_KINDS = "video|clip|image|text|en|english|long|dense|detailed|detail|full|refined|positive|re|short|brief|summarized"
_HEADING = re.compile(rf"((?:{_KINDS})*)({'|'.join(CAPTION_HEADINGS)})s?((?:{_KINDS}|list|txt)*\d*)")
_ALIKE = re.compile("caption|prompt|descri|^desc$|summary|^sentences?$|描述|提示词")
_FILE = re.compile(r"\S+\.(?:txt|json|srt|vtt|pt|npy|safetensors)", re.IGNORECASE)
_ABOUT = ("meta", "info", "annotation", "data", "video", "clip", "label", "json")
"""Keys below which a caption may be. Below others, a ``text`` may be what is said."""
_OTHER_PROSE = re.compile("title|licen[cs]e|error|transcript|comment|^notes?$|person|speaker|path|file")
_PATH = re.compile(r"://|\.\w{2,4}$")
_LEAST_WORDS = 4
_QUOTED = r"'(?:[^'\\]|\\.)*'" + r'|"(?:[^"\\]|\\.)*"'


def rank_headings(headings: Iterable[str]) -> list[str]:
    """Those that mean a caption, the best first."""
    return sorted(filter(_rank, headings), key=_rank)


@lru_cache(4096)
def _rank(heading: str) -> tuple[int, ...]:
    if not (found := _HEADING.fullmatch(plain(heading))):
        return ()
    kind = found[1] + found[3]
    return "short" in kind or "brief" in kind, found[2] in _VAGUE, bool(kind), CAPTION_HEADINGS.index(found[2])


def list_captions(cell: object, *, by_form: bool = True) -> list[str]:
    """The captions in a cell, each on one line. It may have a list of them, also as JSON or pandas spell one."""
    return [text for text in split_cell(cell, by_form=by_form) if text]


def split_cell(cell: object, *, by_form: bool = True) -> list[str]:
    """The same, with "" for each item that has none."""
    if isinstance(cell, str) and re.fullmatch(r"""\s*\[\s*(["'{].*)?\]\s*""", cell, re.DOTALL):
        cell = _parse_list(cell)
    if isinstance(cell, bytes):
        with suppress(UnicodeDecodeError):
            cell = cell.decode()
    if isinstance(cell, list):
        return [next(iter(list_captions(each, by_form=by_form)), "") for each in cell]
    if isinstance(cell, dict):
        if cell.get("role", cell.get("from")) in ("system", "user", "human"):  # of a conversation, only the answer
            return []
        answer = ["value"] if "from" in cell else []
        return find_captions(cell, [*rank_headings(map(str, cell)), "content", "en", *answer], by_form=by_form)
    if not isinstance(cell, str):
        return []
    cell = strip_placeholders(cell)
    text = unguarded(
        " ".join(cell.split())
        if cell.isprintable()
        else to_single_line(strip_terminal_codes(cell) if by_form else cell)
    )
    return [] if text in MISSING_VALUE_TEXTS or SPREADSHEET_ERROR.fullmatch(text) or _FILE.fullmatch(text) else [text]


def find_captions(
    cells: Mapping[str, object], headings: Iterable[str] | None = None, *, by_form: bool = True
) -> list[str]:
    """The captions of a row, from the first of ``headings`` that has any; by default from its best."""
    ranked = rank_headings(cells) if headings is None else headings
    return next(filter(None, (list_captions(cells.get(heading), by_form=by_form) for heading in ranked)), [])


def parse_list_cell(cell: object) -> list[Any] | None:
    """The items of a list, also as JSON, pandas or NumPy spell one; None for any other cell."""
    if isinstance(cell, str) and cell.lstrip().startswith("[") and cell.rstrip().endswith("]"):
        # Python cannot read "nan", nor NumPy's "[1. 2.]" and "np.float64(1.0)".
        bare = r"np\.\w+\(([^()]*)\)|\b(nan|NaN)\b|(?<=[\w.\]])(\s+)(?=[-\w\[])"
        cell = _parse_list(re.sub(f"{_QUOTED}|{bare}", _respell, cell))
    return cell if isinstance(cell, list) else None


def _respell(found: re.Match[str]) -> str:
    return found[1] or ("None" if found[2] else "," if found[3] else found[0])


def flatten_nested_cells(cells: Mapping[str, object]) -> dict[str, object]:
    """``cells``, with those of the objects under keys such as ``meta``. An object may be spelt as JSON."""
    lifted: dict[str, object] = {}
    for key, cell in cells.items():
        if key.lower().startswith(_ABOUT):
            with suppress(ValueError, TypeError, RecursionError):
                inner = json.loads(cell) if isinstance(cell, str | bytes) else cell
                # PyArrow gives a map as a list of pairs.
                if isinstance(inner, dict) or (isinstance(inner, list) and {*map(type, inner)} == {tuple}):
                    lifted |= {str(name): value for name, value in dict(inner).items()}
    return lifted | dict(cells)


def choose_headings(
    headings: Sequence[str], rows: Sequence[Mapping[str, object]], *, by_form: bool = True
) -> tuple[list[str], list[str]]:
    """By some ``rows``: the headings to take captions from, the best first, and all but the best that may have some.

    A ``text`` may be what is said, and the ``description`` beside a title is that of an upload. If no heading gives
    captions, any column of sentences may have them, in a language or under a name that is not known here.
    """
    chosen = []
    ranked = rank_headings(headings)
    names = set(map(plain, headings))
    alike = [*ranked, *(each for each in headings if each not in ranked and _ALIKE.search(plain(each)))]
    texts = {each: [text for row in rows for text in list_captions(row.get(each))[:1]] for each in alike}
    timed = (row.get(each) for row in rows for each in ("chunks", "words", "utterances"))  # of speech recognisers
    is_spoken = names >= {"segments", "language"} or any(isinstance(each, list) for each in timed)
    for heading in ranked:
        if _rank(heading)[1]:
            doubts = sum(_is_doubtful(text, by_form=by_form) for text in texts[heading])
            of_upload = plain(heading) == "description" and "title" in names
            if 3 * doubts > len(texts[heading]) or of_upload or (is_spoken and plain(heading) == "text"):
                continue
        chosen.append(heading)
    chosen.sort(key=lambda heading: not texts[heading])
    spaced = (each for each in alike if any(each in ranked or " " in t or not t.isascii() for t in texts[each]))
    unknown = () if any(texts[each] for each in chosen) else (each for each in headings if each not in alike)
    prose = (each for each in unknown if _has_sentences(each, rows))
    return chosen, [each for each in (*spaced, *prose) if each not in chosen[:1]]


def _is_doubtful(text: str, *, by_form: bool) -> bool:
    is_spoken = by_form and is_likely_transcript(text, plainly=True)
    return is_spoken or bool(find_caption_problem(text, 0, by_form=by_form)) or not any(map(str.isalpha, text))


def _has_sentences(heading: str, rows: Sequence[Mapping[str, object]]) -> bool:
    if _OTHER_PROSE.search(plain(heading)):
        return False
    cells = (row.get(heading) for row in rows)
    firsts = (cell[0] if isinstance(cell, list) and cell else cell for cell in cells)  # annotations may be huge lists
    texts = [text for cell in firsts if isinstance(cell, str) for text in list_captions(cell)[:1]]
    wordy = (text for text in texts if count_words(re.sub(r"\S*\d\S*", "", text)) >= _LEAST_WORDS)
    return 2 * sum(not (_PATH.search(text) or text.startswith(("{", "["))) for text in wordy) > len(texts)


def _parse_list(text: str) -> object:
    with suppress(ValueError, RecursionError):
        return json.loads(text)
    with suppress(ValueError, SyntaxError, TypeError, RecursionError, MemoryError), warnings.catch_warnings():
        warnings.simplefilter("ignore")
        # NumPy prints no commas, and Python would join such texts.
        quoted = rf"""({_QUOTED})(\s+(?=['"]))?|\s"""  # and it takes no space beyond ASCII
        return ast.literal_eval(re.sub(quoted, lambda item: (item[1] or " ") + "," * bool(item[2]), text.strip()))
    return text
