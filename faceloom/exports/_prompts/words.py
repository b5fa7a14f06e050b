"""What is said in a dataset's clips, and how each model wants spoken words and music in its prompt."""

import re
import unicodedata
from collections.abc import Collection
from difflib import SequenceMatcher
from pathlib import Path

from faceloom._text.cells import plain
from faceloom._text.wording import find_quotations
from faceloom.curation._audio.said import (
    CONFIDENCE_COLUMN,
    LANGUAGE_COLUMN,
    TRANSCRIPT_MEASURE,
    WORDS_COLUMN,
    TimedWord,
    Transcript,
)
from faceloom.errors import UserError
from faceloom.managing._measured import read_measure_rows

__all__ = [
    "TimedWord",
    "Transcript",
    "build_prompt",
    "format_reference_prompt",
    "has_speech_sentence",
    "quotes_chinese",
    "read_transcripts",
]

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
NO_SPEECH_SENTENCE = "No one speaks."
_SILENCE = {"silent": NO_SPEECH_SENTENCE, "listening": "The person listens silently while someone else speaks."}
_SPEECH = re.compile("|".join(['The person says[^:]*: "', "<d>", *map(re.escape, _SILENCE.values())]))
_SENTENCE = re.compile(
    r'(?:The person says[^:]*: "[^"]*"|No one speaks\.)$|(?:The person|<Subject 1>) \(S1\) says: <d>.*?</d>'
)
_H3_LATER_FIELDS = re.compile(r"\b(?:overall_soundscape|non_diegetic_music):")
_H3_FIELD = re.compile(r" ?\b((?:integrated_multimodal_description|overall_soundscape|non_diegetic_music):)")
# In prompts for clips with references, the text of each field begins below its name.
_H3_FIELD_WITH_REFERENCES = re.compile(
    r" ?\b((?:subject_definitions|summary|retention_analysis|detailed_description|overall_soundscape|non_diegetic_music):) ?"
)
_CHINESE = re.compile(r'The person says in Chinese: "|<d>\[Chinese\]')
_LEAST_ALIKE = 0.85
"""A quotation that shares so many of its letters with what was heard is the same, in another spelling."""
_MUSIC = "Music plays in the background."
_QUOTATION = re.compile(r'("[^"]*"|\u201c.*?\u201d|<d>.*?</d>)')
_TELLS_MUSIC = re.compile(r"background music\b|\bmusic (?:plays|is playing|is heard)|non_diegetic_music:", re.I)
_EMPTY_MUSIC_FIELD = re.compile(r"(?<=non_diegetic_music:) ?(?:N/A|None|No\b[^.:]*)?\.?(?=$| \w+:)", re.I)
_EMPTY_SOUND_FIELD = re.compile(r"(?<=overall_soundscape:)(?=$| \w+:)")
_DENIED = (
    r"(?:(?:\w+ ){1,2}or )?(?:(?:background )?music|(?:other|background) sounds?)(?: or(?: \w+){1,2})?"
    r"(?: plays| (?:is |are |can be )?(?:playing|heard|audible|present))?(?: in the background)?"
)
# Only a sentence or clause that says nothing else, so that no description is lost.
_DENIES_MUSIC = re.compile(
    rf"(?:^ ?|(?<=[.!?:]) )(?:(?:There (?:is|are) )?no {_DENIED}"
    r"|The (?:background|room) is (?:(?:\w+ly|otherwise) )?(?:silent|quiet))(?:\.|$)"
    rf"|(?<![.!?:])(?:[,;]? (?:(?:with|and|(?:and |but )?there is) no|without(?: any)?)|[,;] no)"
    rf" {_DENIED}(?=[.,;!]|$)",
    re.I,
)


def read_transcripts(dataset: Path, part: int, clip_ids: Collection[str]) -> dict[str, Transcript]:
    """The transcripts that these clips of ``part`` have, from curation or from ``faceloom measure``.

    Raises :class:`UserError` if they are damaged, or if the measuring is unfinished.
    """
    wanted = set(clip_ids)
    found = {}
    # Apart from the others, because a user's own measure of this name need not have it.
    confidence = {
        row["clip_id"]: row.get(CONFIDENCE_COLUMN)
        for row in read_measure_rows(dataset, part, TRANSCRIPT_MEASURE, [CONFIDENCE_COLUMN])
    }
    for row in read_measure_rows(dataset, part, TRANSCRIPT_MEASURE, [WORDS_COLUMN, LANGUAGE_COLUMN]):
        if row["clip_id"] in wanted and row[WORDS_COLUMN] is not None:
            try:
                language, sure = row.get(LANGUAGE_COLUMN) or "", confidence.get(row["clip_id"])
                found[row["clip_id"]] = Transcript.from_json(language, row[WORDS_COLUMN], sure)
            except (ValueError, TypeError) as error:
                raise UserError(
                    f"{dataset}: {WORDS_COLUMN} of clip {row['clip_id']} is not as the measure writes it ({error})"
                ) from None
    return found


def build_prompt(
    convention: str | None, caption: str, said: Transcript | None, *, music: bool = False, loosely: bool = True
) -> str:
    """The ``caption``, any ``music`` and what is ``said``, as the model of the ``convention`` was trained to read them.

    Without a convention, the caption is returned as it is. Speech that was not understood is neither quoted nor denied, and
    words that the caption already has are not repeated, even if it has them only ``loosely``.
    The prompt is one line, but for the fields of MiniMax-H3.
    """
    if convention is None:
        return caption
    if convention not in ("ltx2", "h3"):
        raise ValueError(f"there is no convention {convention!r} for speech")
    if loosely and said and said.reliable_text and _has_words(_line(caption), said):
        said = None
    text = _with_speech(convention, _with_music(_line(caption)) if music else _line(caption), said)
    if convention == "ltx2":
        return text
    if "subject_definitions:" in text:
        return _H3_FIELD_WITH_REFERENCES.sub(r"\n\n\1\n", text).strip()
    return _H3_FIELD.sub(r"\n\n\1", text).strip()


def add_silence_sentence(caption: str, silence: str | None) -> str:
    """``caption``, which also says so if the person is ``silent`` or ``listening``."""
    return (
        caption if silence is None or _SILENCE[silence] in caption else _add_to_description(caption, _SILENCE[silence])
    )


def format_reference_prompt(text: str, *, voice: bool) -> str:
    """A :func:`build_prompt` for MiniMax-H3 in its form for clips with a picture of the person, and maybe with their ``voice``.

    One that defines its own subjects stays as it is.
    """
    if "subject_definitions:" in text:
        return text
    text = text.replace("integrated_multimodal_description:", "").strip()
    text = re.sub(rf"({_H3_LATER_FIELDS.pattern}) ?", r"\1\n", text.replace("The person (S1)", "<Subject 1> (S1)"))
    lines = [
        "subject_definitions:",
        "<Subject 1> is the person in <Picture 1>.",
        *["<Audio 1> is the voice-timbre reference for <Subject 1> (S1)."] * voice,
        "\nsummary:",
        f"[reference generation{' + audio reference' * voice}] The target video shows <Subject 1>.",
        "\nretention_analysis:",
        "<Subject 1> (appears in [Shot 1]): partially_preserved - the identity is retained; pose and clothes may differ.",
        *["<Audio 1>: reference - <Subject 1> speaks other words with the timbre of <Audio 1>."] * voice,
        "\ndetailed_description:",
        text if "[Shot 1]" in text else f"[Shot 1] {text}",
    ]
    return "\n".join(lines)


def _with_music(caption: str) -> str:
    pieces = _QUOTATION.split(_EMPTY_MUSIC_FIELD.sub(f" {_MUSIC}", caption))
    pieces[::2] = [_DENIES_MUSIC.sub("", each) for each in pieces[::2]]  # spoken words stay as they are
    caption, filled = _EMPTY_SOUND_FIELD.subn(f" {_MUSIC}", "".join(pieces).strip())
    return caption if filled or any(map(_TELLS_MUSIC.search, pieces[::2])) else _add_to_description(caption, _MUSIC)


def _has_words(caption: str, said: Transcript) -> bool:
    """Whether ``caption`` has what is ``said``, whatever its punctuation. One or two words count only in a quotation."""
    letters = plain(said.text)
    quotations = find_quotations(caption)
    if len(said.words) <= 2:
        whole = re.compile(r"(?<!\w)" + r"\W*".join(letters) + r"(?!\w)")
        return any(whole.search(each.casefold()) for each in quotations)
    quoted = map(plain, [*quotations, "".join(quotations)])
    return letters in plain(caption) or any(
        letters in each or SequenceMatcher(None, letters, each, autojunk=False).ratio() >= _LEAST_ALIKE
        for each in quoted
    )


def _with_speech(convention: str, caption: str, said: Transcript | None) -> str:
    if said is None or said.reliable_text is None:
        return caption
    language = _LANGUAGES.get(said.language)
    words = _line(said.reliable_text)
    if words and words.casefold() in caption.casefold() and len(said.words) > 2:
        return caption
    if convention == "ltx2":
        # LTX-2's captions quote speech, name its language unless that is English, and state that there is none.
        spoken_in = f" in {language}" if language not in (None, "English") else ""
        quoted = _DOUBLE_QUOTES.sub("'", words)
        return _joined(caption, f'The person says{spoken_in}: "{quoted}"' if words else NO_SPEECH_SENTENCE)
    words = _line(_BRACKETS.sub(" ", words))
    if not words or "<d>" in caption:
        return caption
    speech = f"The person (S1) says: <d>{f'[{language}] ' if language else ''}{words}</d>"
    return _add_to_description(caption, speech)


def _add_to_description(caption: str, sentence: str) -> str:
    """In a caption with H3's fields, the description comes before the fields for sound."""
    at = found.start() if (found := _H3_LATER_FIELDS.search(caption)) else len(caption)
    return f"{_joined(caption[:at].rstrip(), sentence)} {caption[at:]}".rstrip()


def has_speech_sentence(text: str) -> bool:
    """Whether a prompt says what is spoken, or that nothing is."""
    return _SPEECH.search(text) is not None


def is_same_except_speech(text: str, silent: str) -> bool:
    """Whether the prompt ``text`` is the prompt ``silent``, but for the sentence about speech that it may have."""
    forms = [text]
    if found := _SENTENCE.search(text):
        before = text[: found.start()].rstrip()
        after = text[found.end() :]
        forms += [before + after, before.removesuffix(".") + after]
    return any(form.split() == silent.split() for form in forms)


def quotes_chinese(text: str) -> bool:
    """Whether a prompt has words in Chinese."""
    return _CHINESE.search(text) is not None


def _line(text: str) -> str:
    return " ".join("".join(" " if unicodedata.category(each) == "Cc" else each for each in text).split())


def _joined(caption: str, sentence: str) -> str:
    return f"{caption}{'.' if caption[-1:].isalnum() else ''} {sentence}".lstrip()
