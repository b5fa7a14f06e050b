"""What is said in a dataset's clips and by whom, and how each model wants spoken words in its prompt."""

import re
import unicodedata
from collections.abc import Collection, Sequence
from pathlib import Path
from typing import Any

from faceloom.curation.ledger import read_fragments
from faceloom.curation.measure import _roles
from faceloom.curation.measure._said import LANGUAGE_COLUMN, WORDS_COLUMN, Transcript, Word
from faceloom.errors import UserError
from faceloom.shards._measures import find_measure, read_part
from faceloom.shards.dataset import DatasetRecord, ledger_path

__all__ = ["Transcript", "Word", "prompt", "shared_audio", "tells_speech", "transcripts"]

_MEASURE = "transcript"
_CODES = (
    "af:Afrikaans am:Amharic ar:Arabic as:Assamese az:Azerbaijani ba:Bashkir be:Belarusian bg:Bulgarian bn:Bengali "
    "bo:Tibetan br:Breton bs:Bosnian ca:Catalan cs:Czech cy:Welsh da:Danish de:German el:Greek en:English "
    "es:Spanish et:Estonian eu:Basque fa:Persian fi:Finnish fo:Faroese fr:French gl:Galician gu:Gujarati ha:Hausa "
    "haw:Hawaiian he:Hebrew hi:Hindi hr:Croatian ht:Haitian_Creole hu:Hungarian hy:Armenian id:Indonesian "
    "is:Icelandic it:Italian ja:Japanese jw:Javanese ka:Georgian kk:Kazakh km:Khmer kn:Kannada ko:Korean la:Latin "
    "lb:Luxembourgish ln:Lingala lo:Lao lt:Lithuanian lv:Latvian mg:Malagasy mi:Maori mk:Macedonian ml:Malayalam "
    "mn:Mongolian mr:Marathi ms:Malay mt:Maltese my:Burmese ne:Nepali nl:Dutch nn:Nynorsk no:Norwegian oc:Occitan "
    "pa:Punjabi pl:Polish ps:Pashto pt:Portuguese ro:Romanian ru:Russian sa:Sanskrit sd:Sindhi si:Sinhala sk:Slovak "
    "sl:Slovenian sn:Shona so:Somali sq:Albanian sr:Serbian su:Sundanese sv:Swedish sw:Swahili ta:Tamil te:Telugu "
    "tg:Tajik th:Thai tk:Turkmen tl:Tagalog tr:Turkish tt:Tatar uk:Ukrainian ur:Urdu uz:Uzbek vi:Vietnamese "
    "yi:Yiddish yo:Yoruba yue:Cantonese zh:Chinese "
)
_LANGUAGES = dict(pair.replace("_", " ").split(":") for pair in _CODES.split())
"""English names by Whisper's codes."""
_DOUBLE_QUOTES = re.compile('["\u201c-\u201f\u00ab\u00bb\u2033\u301d-\u301f\uff02]')
_BRACKETS = re.compile(r"[<>\[\]]")
_SPEECH = re.compile(r'The person says[^:]*: "|<d>|No one speaks\.')
_H3_LATER_FIELDS = re.compile(r"\b(?:overall_soundscape|non_diegetic_music):")


def transcripts(dataset: Path, part: int, clip_ids: Collection[str]) -> dict[str, Transcript]:
    """The transcripts that these clips of ``part`` have, from curation or from ``faceloom measure``.

    Raises :class:`UserError` if they are damaged, or if the measuring is unfinished.
    """
    wanted, found = set(clip_ids), {}
    for row in _measured(dataset, part, _MEASURE, [WORDS_COLUMN, LANGUAGE_COLUMN]):
        if row["clip_id"] in wanted and row[WORDS_COLUMN] is not None:
            try:
                found[row["clip_id"]] = Transcript.from_json(row.get(LANGUAGE_COLUMN) or "", row[WORDS_COLUMN])
            except (ValueError, TypeError) as error:
                raise UserError(
                    f"{dataset}: {WORDS_COLUMN} of clip {row['clip_id']} is not as the measure {_MEASURE} writes it ({error})"
                ) from None
    return found


def shared_audio(dataset: Path, part: int) -> dict[str, str]:
    """The clips of ``part`` in which the measure ``speaker`` has found another voice, each with the reason.

    Raises :class:`UserError` if the measuring is unfinished.
    """
    rows = _measured(dataset, part, _roles.MEASURE, [_roles.LISTENING_COLUMN, _roles.OVERLAP_COLUMN])
    return {row["clip_id"]: reason for row in rows if (reason := _roles.other_voice(row))}


def _measured(dataset: Path, part: int, measure: str, columns: Sequence[str]) -> list[dict[str, Any]]:
    """The rows of ``part`` with the ``columns`` of a measure, from curation or from ``faceloom measure``; else none."""
    (table,) = read_fragments([ledger_path(dataset, part)], ["clip_id", *columns])
    if columns[0] not in table.column_names:
        record = find_measure(dataset, measure)
        if record is None or not set(columns) <= {column.name for column in record.columns}:
            return []
        if why := record.shortfall(DatasetRecord.load(dataset)):
            raise UserError(why)
        if part >= len(record.parts):
            return []
        table = read_part(dataset, record, part)
    return list(table.to_pylist())


def prompt(convention: str | None, caption: str, said: Transcript | None) -> str:
    """One line: the ``caption``, and what is ``said`` as the model of the ``convention`` was trained to read it.

    Without a convention, the caption is returned as it is. Words are left out if they are unknown or not complete, or if
    the caption already has them.
    """
    if convention is None:
        return caption
    if convention not in ("ltx2", "h3"):
        raise ValueError(f"there is no convention {convention!r} for speech")
    caption = _line(caption)
    if said is None or not said.complete:
        return caption
    language, words = _LANGUAGES.get(said.language), _line(said.text)
    if words and words.casefold() in caption.casefold() and len(said.words) > 2:
        return caption
    if convention == "ltx2":
        # LTX-2's captions quote speech, name its language unless that is English, and state that there is none.
        spoken_in = f" in {language}" if language not in (None, "English") else ""
        quoted = _DOUBLE_QUOTES.sub("'", words)
        return _joined(caption, f'The person says{spoken_in}: "{quoted}"' if words else "No one speaks.")
    words = _line(_BRACKETS.sub(" ", words))
    if not words or "<d>" in caption:
        return caption
    speech = f"The person (S1) says: <d>{f'[{language}] ' if language else ''}{words}</d>"
    # In a caption with H3's three fields, speech belongs to the first.
    at = found.start() if (found := _H3_LATER_FIELDS.search(caption)) else len(caption)
    return f"{_joined(caption[:at].rstrip(), speech)} {caption[at:]}".rstrip()


def tells_speech(text: str) -> bool:
    """Whether a prompt says what is spoken, or that nothing is."""
    return _SPEECH.search(text) is not None


def _line(text: str) -> str:
    return " ".join("".join(" " if unicodedata.category(each) == "Cc" else each for each in text).split())


def _joined(caption: str, sentence: str) -> str:
    return f"{caption}{'.' if caption[-1:].isalnum() else ''} {sentence}".lstrip()
