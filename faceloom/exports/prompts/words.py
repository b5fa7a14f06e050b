"""Add speech and music to a caption in the form that each model expects.

There are two conventions. LTX-2 (``ltx2``) quotes speech in a sentence: ``The person says: "..."``. MiniMax-H3 (``h3``)
puts it between ``<d>`` and ``</d>``, and its prompts may consist of named *fields*, such as ``overall_soundscape:``.

A transcript's ``reliable_text`` is its text if that can be relied on, an empty string if it is known that nobody
speaks, and None otherwise.
"""

import re
import unicodedata
from difflib import SequenceMatcher

from faceloom.curation.audio.transcript import (
    Transcript,
)
from faceloom.text.caption_checks import find_quotations
from faceloom.text.cells import plain

_LANGUAGE_PAIRS = (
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
_LANGUAGES = dict(pair.replace("_", " ").split(":") for pair in _LANGUAGE_PAIRS.split())
"""Maps Whisper's language codes to English names."""
_DOUBLE_QUOTES = re.compile('["\u201c-\u201f\u00ab\u00bb\u2033\u301d-\u301f\uff02]')
_BRACKETS = re.compile(r"[<>\[\]]")
NO_SPEECH_SENTENCE = "No one speaks."
_SILENCE_SENTENCES = {
    "silent": NO_SPEECH_SENTENCE,
    "listening": "The person listens silently while someone else speaks.",
}
_SPEECH_MARKER = re.compile("|".join(['The person says[^:]*: "', "<d>", *map(re.escape, _SILENCE_SENTENCES.values())]))
"""Matches the start of quoted speech in either convention, or a sentence that says that the person is silent."""
_H3_SOUND_FIELDS = re.compile(r"\b(?:overall_soundscape|non_diegetic_music):")
"""Matches the name of either field for sound, which follow the description."""
_H3_FIELD = re.compile(r" ?\b((?:integrated_multimodal_description|overall_soundscape|non_diegetic_music):)")
_H3_FIELD_WITH_REFERENCES = re.compile(
    r" ?\b((?:subject_definitions|summary|retention_analysis|detailed_description|overall_soundscape|non_diegetic_music):) ?"
)
"""Matches a field's name in a prompt for a clip with references. There, the text of each field starts on the line below
its name.
"""
_CHINESE_SPEECH_MARKER = re.compile(r'The person says in Chinese: "|<d>\[Chinese\]')
_MIN_QUOTATION_SIMILARITY = 0.85
"""A quotation whose letters are at least this similar to the transcript's counts as the same words in another spelling."""
_MUSIC_SENTENCE = "Music plays in the background."
_QUOTATION = re.compile(r'("[^"]*"|\u201c.*?\u201d|<d>.*?</d>)')
_MENTIONS_MUSIC = re.compile(r"background music\b|\bmusic (?:plays|is playing|is heard)|non_diegetic_music:", re.I)
_EMPTY_MUSIC_FIELD = re.compile(r"(?<=non_diegetic_music:) ?(?:N/A|None|No\b[^.:]*)?\.?(?=$| \w+:)", re.I)
_EMPTY_SOUND_FIELD = re.compile(r"(?<=overall_soundscape:)(?=$| \w+:)")
_DENIED_SOUND = (
    r"(?:(?:\w+ ){1,2}or )?(?:(?:background )?music|(?:other|background) sounds?)(?: or(?: \w+){1,2})?"
    r"(?: plays| (?:is |are |can be )?(?:playing|heard|audible|present))?(?: in the background)?"
)
"""The pattern of what follows "no" or "without" in a denial of music, such as "background music is heard"."""
_DENIES_MUSIC = re.compile(
    rf"(?:^ ?|(?<=[.!?:]) )(?:(?:There (?:is|are) )?no {_DENIED_SOUND}"
    r"|The (?:background|room) is (?:(?:\w+ly|otherwise) )?(?:silent|quiet))(?:\.|$)"
    rf"|(?<![.!?:])(?:[,;]? (?:(?:with|and|(?:and |but )?there is) no|without(?: any)?)|[,;] no)"
    rf" {_DENIED_SOUND}(?=[.,;!]|$)",
    re.I,
)
"""Matches a sentence or clause that denies music and says nothing else, so that removing it loses no description."""


def build_prompt(convention: str | None, caption: str, transcript: Transcript | None, *, music: bool = False) -> str:
    """Combine a caption, music and speech into a prompt, in the form on which the model was trained.

    Speech that was not transcribed reliably is neither quoted nor denied, and words that the caption already has are
    not repeated, even if their punctuation or spelling differs slightly. The prompt is one line, except that the fields
    of MiniMax-H3 start new lines.

    Args:
        convention: ``ltx2`` or ``h3``. With None, the caption is returned unchanged.
        music: Whether the clip has background music.

    Raises:
        ValueError: If the convention is unknown.
    """
    if convention is None:
        return caption
    if convention not in ("ltx2", "h3"):
        raise ValueError(f"unknown convention {convention!r} for quoting speech")
    if transcript and transcript.reliable_text and _contains_transcript(_collapse_to_line(caption), transcript):
        transcript = None
    text = _add_speech(
        convention, _add_music(_collapse_to_line(caption)) if music else _collapse_to_line(caption), transcript
    )
    if convention == "ltx2":
        return text
    if "subject_definitions:" in text:
        return _H3_FIELD_WITH_REFERENCES.sub(r"\n\n\1\n", text).strip()
    return _H3_FIELD.sub(r"\n\n\1", text).strip()


def add_silence_sentence(caption: str, silence: str | None) -> str:
    """Return the caption with a sentence that says that the person is silent or listening, unless it already has that
    sentence.

    Args:
        silence: ``silent``, ``listening``, or None to leave the caption unchanged.
    """
    return (
        caption
        if silence is None or _SILENCE_SENTENCES[silence] in caption
        else _add_to_description(caption, _SILENCE_SENTENCES[silence])
    )


def format_reference_prompt(text: str, *, voice: bool) -> str:
    """Convert a MiniMax-H3 prompt into the form for clips with a reference image. A prompt that defines its own
    subjects is unchanged.

    Args:
        text: The result of :func:`build_prompt`.
        voice: Whether the clip also has a voice reference.
    """
    if "subject_definitions:" in text:
        return text
    text = text.replace("integrated_multimodal_description:", "").strip()
    text = re.sub(rf"({_H3_SOUND_FIELDS.pattern}) ?", r"\1\n", text.replace("The person (S1)", "<Subject 1> (S1)"))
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


def _add_music(caption: str) -> str:
    """Make a caption say that music plays: remove denials of music, fill empty sound fields, and add a sentence if it
    is still needed.
    """
    pieces = _QUOTATION.split(_EMPTY_MUSIC_FIELD.sub(f" {_MUSIC_SENTENCE}", caption))
    # The odd pieces are quotations of spoken words, which stay as they are.
    pieces[::2] = [_DENIES_MUSIC.sub("", piece) for piece in pieces[::2]]
    caption, num_filled = _EMPTY_SOUND_FIELD.subn(f" {_MUSIC_SENTENCE}", "".join(pieces).strip())
    return (
        caption
        if num_filled or any(map(_MENTIONS_MUSIC.search, pieces[::2]))
        else _add_to_description(caption, _MUSIC_SENTENCE)
    )


def _contains_transcript(caption: str, transcript: Transcript) -> bool:
    """Return whether the caption already has the transcript's words, ignoring punctuation. One or two words count only
    inside a quotation.
    """
    # `plain` folds the case, and removes spaces and punctuation.
    letters = plain(transcript.text)
    quotations = find_quotations(caption)
    if len(transcript.words) <= 2:
        whole_words_pattern = re.compile(r"(?<!\w)" + r"\W*".join(letters) + r"(?!\w)")
        return any(whole_words_pattern.search(quotation.casefold()) for quotation in quotations)

    # The caption may split the speech into several quotations, so also try all of them joined.
    quoted_letters = map(plain, [*quotations, "".join(quotations)])
    return letters in plain(caption) or any(
        letters in quotation_letters
        or SequenceMatcher(None, letters, quotation_letters, autojunk=False).ratio() >= _MIN_QUOTATION_SIMILARITY
        for quotation_letters in quoted_letters
    )


def _add_speech(convention: str, caption: str, transcript: Transcript | None) -> str:
    """Return the caption with a sentence that quotes the transcript in this convention.

    The caption is unchanged if the transcript is missing or unreliable, or if it has more than two words and the
    caption already contains them. For MiniMax-H3, it is also unchanged if nothing is said or if it already quotes
    speech.
    """
    if transcript is None or transcript.reliable_text is None:
        return caption
    language = _LANGUAGES.get(transcript.language)
    words = _collapse_to_line(transcript.reliable_text)
    if words and words.casefold() in caption.casefold() and len(transcript.words) > 2:
        return caption
    if convention == "ltx2":
        # LTX-2's captions quote speech, name its language unless that is English, and say so if there is no speech.
        language_phrase = f" in {language}" if language not in (None, "English") else ""
        quotable_words = _DOUBLE_QUOTES.sub("'", words)
        return _append_sentence(
            caption, f'The person says{language_phrase}: "{quotable_words}"' if words else NO_SPEECH_SENTENCE
        )
    words = _collapse_to_line(_BRACKETS.sub(" ", words))
    if not words or "<d>" in caption:
        return caption
    speech = f"The person (S1) says: <d>{f'[{language}] ' if language else ''}{words}</d>"
    return _add_to_description(caption, speech)


def _add_to_description(caption: str, sentence: str) -> str:
    """Append a sentence to the caption's description, which ends before MiniMax-H3's sound fields if the caption has
    them.
    """
    position = match.start() if (match := _H3_SOUND_FIELDS.search(caption)) else len(caption)
    return f"{_append_sentence(caption[:position].rstrip(), sentence)} {caption[position:]}".rstrip()


def has_speech_sentence(text: str) -> bool:
    """Return whether a prompt quotes speech, or says that the person does not speak."""
    return _SPEECH_MARKER.search(text) is not None


def quotes_chinese(text: str) -> bool:
    """Return whether a prompt quotes speech that is marked as Chinese."""
    return _CHINESE_SPEECH_MARKER.search(text) is not None


def _collapse_to_line(text: str) -> str:
    """Return the text as one line, with control characters and runs of whitespace replaced by single spaces."""
    return " ".join(
        "".join(" " if unicodedata.category(character) == "Cc" else character for character in text).split()
    )


def _append_sentence(caption: str, sentence: str) -> str:
    """Append a sentence to a caption, adding a full stop first if the caption ends in a letter or digit."""
    return f"{caption}{'.' if caption[-1:].isalnum() else ''} {sentence}".lstrip()
