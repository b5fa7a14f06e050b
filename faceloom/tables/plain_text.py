"""Decode a short text file that was saved as Unicode, or in a Windows code page that its words reveal.

A caption is too short for the statistics of libraries that guess encodings. Instead, the bytes are decoded with the
code page of each known language. A result only counts if all its letters belong to that language, and the one with the
most common words of its language wins.
"""

import re
from typing import NamedTuple

from faceloom.tables.delimited import detect_encoding


class _Language(NamedTuple):
    """A language, with its Windows code page and the means to recognise it."""

    encoding: str
    letters: str
    """The language's letters beyond ASCII, written as the inside of a regular expression's character set."""
    common: str
    """Words that are frequent in descriptions of people, separated by spaces. For Chinese, Japanese and Korean, single
    characters.
    """


_LATIN_LANGUAGES = (
    _Language("cp1252", "éèêàâçñïöü", "a an the in with and of is man woman person"),
    _Language("cp1252", "äöüßé", "ein eine einem einer der die das und mit im mann frau"),
    _Language("cp1252", "àâçéèêëîïôùûüœ", "un une le la les et dans avec des homme femme"),
    _Language("cp1252", "áéíóúüñ", "un una el la los con y en hombre mujer"),
    _Language("cp1252", "àáâãçéêíóôõú", "um uma com em não homem mulher"),
    _Language("cp1252", "àèéìòù", "un una il la con che di uomo donna"),
    _Language("cp1252", "åäöæøéëï", "en ett med och og som een het met ja mies nainen"),
    _Language("cp1250", "ąćęłńóśźż", "w z na się mężczyzna kobieta"),
    _Language("cp1250", "áäčďéěíĺľňóôřšťúůýž", "v ve na se s muž žena člověk"),
    _Language("cp1250", "áéíóöőúüű", "egy az és férfi nő"),
    _Language("cp1250", "ăâîşţ", "şi în cu bărbat femeie"),
    _Language("cp1250", "čćđšž", "u na je sa muškarac žena"),
    _Language("cp1254", "âçğıİöşü", "bir ve ile adam kadın"),
)
_OTHER_ALPHABET_LANGUAGES = (
    _Language("cp1251", "а-яёєіїґ", "в на и с у з і не мужчина женщина девушка человек чоловік жінка говорит"),
    _Language("cp1253", "ά-ώ", "ένας μια με σε και στο το άνδρας γυναίκα"),
    _Language("cp1255", "א-ת", "עם על של את גבר איש אישה מדבר מדברת"),
    _Language("cp1256", "ء-ْپچژکگ", "في من على مع رجل امرأة يتحدث در با"),
)
"""The languages with a non-Latin alphabet, which are recognised by whole words."""
_CJK_CHARACTERS = "\u3000-\u303f\uff01-\uff5e\u4e00-\u9fff"
_CJK_LANGUAGES = (
    _Language("gb18030", _CJK_CHARACTERS, "的 一 个 位 名 在 着 是 人 男 女 穿 说 话 头 发 色"),
    _Language("cp950", _CJK_CHARACTERS, "的 一 個 位 名 在 著 是 人 男 女 穿 說 話 頭 髮 色"),
    _Language("cp932", _CJK_CHARACTERS + "\u3041-\u30ff", "の が で を に は と い る た て す 男 女 性 人 話"),
    _Language("cp949", _CJK_CHARACTERS + "가-힣", "이 가 는 은 을 를 에 서 의 한 다 고 남 여 자"),
)
"""Chinese, Japanese and Korean, which are recognised by single characters."""
_SIGNS = "\u00a0‘’‚“”„«»–—…•·°€£©®™×¿¡№،؛؟"
"""The punctuation and symbols beyond ASCII that are allowed in every language."""
_SIGN_IN_A_WORD = re.compile(r"[^\W\d][‘‚„«»•°€£©®™¿¡]+[^\W\d]|[^\W\d][¿¡£]")
"""Matches a symbol where a letter should be, which shows that the wrong code page was used."""
_FOREIGN_WORD = re.compile(r"[^\W\x00-\x7f]{4}|\b[^\W\x00-\x7f]{2,}\b")
"""Matches four non-ASCII letters in a row, or a whole word of at least two. Both are unusual in the Latin alphabet."""
_UTF8_SEQUENCE = re.compile(rb"[\xc2\xc3][\x80-\xbf]|\xe2\x80")
"""Matches accented letters and quotation marks in UTF-8, which reveal a file that is partly in that encoding."""
_BINARY = re.compile(r"[\x00-\x06]")
"""Matches control characters that do not occur in text."""


def decode_text(data: bytes) -> str:
    """Detect the encoding of a text of a few kilobytes, and decode it.

    Raises:
        ValueError: If the encoding is unclear or the data is damaged. The message gives the cause and the remedy.
    """
    encoding = detect_encoding(data[:4])
    try:
        text: str | None = data.decode(encoding)
    except UnicodeDecodeError:
        text = _decode_code_page(data) if encoding == "utf-8" else None
    # Without a byte order mark, only the zero bytes of ASCII characters reveal the byte order of UTF-16, so require
    # many.
    is_byte_order_unclear = text is not None and encoding.startswith("utf-16-") and 2 * data.count(0) < len(text)
    if text is None or is_byte_order_unclear or _BINARY.search(text):
        raise ValueError("its encoding cannot be detected, or it is damaged; save it as UTF-8")
    return text


def _decode_code_page(data: bytes) -> str | None:
    """Decode bytes with the code page whose language fits best. Return None if none fits, or if different texts tie."""
    scores: dict[str, int] = {}

    # Bytes of UTF-8 would pass as accented letters of a Latin code page, so those are not tried if there are any.
    for language in (
        *(() if _UTF8_SEQUENCE.search(data) else _LATIN_LANGUAGES),
        *_OTHER_ALPHABET_LANGUAGES,
        *_CJK_LANGUAGES,
    ):
        try:
            text = data.decode(language.encoding)
        except UnicodeDecodeError:
            continue
        if (score := _count_common_words(text, language)) is not None:
            scores[text] = max(score, scores.get(text, 0))
    best_texts = [text for text, score in scores.items() if score == max(scores.values())]
    return best_texts[0] if len(best_texts) == 1 else None


def _count_common_words(text: str, language: _Language) -> int | None:
    """Return how many distinct common words of a language the text has, or None if it cannot be in that language."""
    if not re.fullmatch(f"[\\x00-\\x7f{_SIGNS}{language.letters}]*", text, re.IGNORECASE):
        return None
    common_words = set(language.common.split())

    # These languages need two common characters, which are not separated by spaces.
    if language in _CJK_LANGUAGES:
        num_common = len(common_words.intersection(text))
        return num_common if num_common > 1 else None
    num_common = len(common_words.intersection(re.findall(r"[^\W_]+", text.lower())))
    if _SIGN_IN_A_WORD.search(text):
        return None
    # Require a longer word, because a single letter may be an accented letter of another code page.
    if language in _OTHER_ALPHABET_LANGUAGES:
        return num_common if num_common and _FOREIGN_WORD.search(text) else None

    # A Latin language needs no common word, unless the text has runs of accented letters that suggest another alphabet.
    return num_common if num_common or not _FOREIGN_WORD.search(text) else None
