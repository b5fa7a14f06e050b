"""Decodes a short text that an editor has saved: as Unicode, or in a code page of Windows if its words tell which.

A caption is too short for the statistics of libraries that guess encodings. So a reading counts only if all its letters are
those of one language, and the one with most common words of its language wins.
"""

import re
from typing import NamedTuple

from faceloom.inputs.delimited import _detect_encoding


class _Language(NamedTuple):
    encoding: str
    letters: str
    """Those beyond ASCII, as in a set of a regular expression."""
    common: str
    """Frequent words of descriptions of people; characters where words have no spaces."""


_LATIN = (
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
_SPACED = (
    _Language("cp1251", "а-яёєіїґ", "в на и с у з і не мужчина женщина девушка человек чоловік жінка говорит"),
    _Language("cp1253", "ά-ώ", "ένας μια με σε και στο το άνδρας γυναίκα"),
    _Language("cp1255", "א-ת", "עם על של את גבר איש אישה מדבר מדברת"),
    _Language("cp1256", "ء-ْپچژکگ", "في من على مع رجل امرأة يتحدث در با"),
)
_WIDE = "\u3000-\u303f\uff01-\uff5e\u4e00-\u9fff"
_UNSPACED = (
    _Language("gb18030", _WIDE, "的 一 个 位 名 在 着 是 人 男 女 穿 说 话 头 发 色"),
    _Language("cp950", _WIDE, "的 一 個 位 名 在 著 是 人 男 女 穿 說 話 頭 髮 色"),
    _Language("cp932", _WIDE + "\u3041-\u30ff", "の が で を に は と い る た て す 男 女 性 人 話"),
    _Language("cp949", _WIDE + "가-힣", "이 가 는 은 을 를 에 서 의 한 다 고 남 여 자"),
)
_SIGNS = "\u00a0‘’‚“”„«»–—…•·°€£©®™×¿¡№،؛؟"
_SIGN_IN_A_WORD = re.compile(r"[^\W\d][‘‚„«»•°€£©®™¿¡]+[^\W\d]|[^\W\d][¿¡£]")
_FOREIGN_WORD = re.compile(r"[^\W\x00-\x7f]{4}|\b[^\W\x00-\x7f]{2,}\b")
_OF_UTF8 = re.compile(rb"[\xc2\xc3][\x80-\xbf]|\xe2\x80")
"""Accents and quotes in a file that is partly UTF-8."""
_BINARY = re.compile(r"[\x00-\x06]")


def decode_text(data: bytes) -> str:
    """The text of a file of a few kilobytes. Raises ``ValueError`` with the cause and the fix, rather than guess."""
    encoding = _detect_encoding(data[:4])
    try:
        text: str | None = data.decode(encoding)
    except UnicodeDecodeError:
        text = _of_code_page(data) if encoding == "utf-8" else None
    # Without a mark, only ASCII shows the order of the bytes.
    unsure = text is not None and encoding.startswith("utf-16-") and 2 * data.count(0) < len(text)
    if text is None or unsure or _BINARY.search(text):
        raise ValueError("its encoding cannot be told, or it is damaged; save it as UTF-8")
    return text


def _of_code_page(data: bytes) -> str | None:
    scores: dict[str, int] = {}
    for language in (*(() if _OF_UTF8.search(data) else _LATIN), *_SPACED, *_UNSPACED):
        try:
            text = data.decode(language.encoding)
        except UnicodeDecodeError:
            continue
        if (score := _score(text, language)) is not None:
            scores[text] = max(score, scores.get(text, 0))
    best = [text for text, score in scores.items() if score == max(scores.values())]
    return best[0] if len(best) == 1 else None


def _score(text: str, language: _Language) -> int | None:
    """How many common words of ``language`` the text has; None if it is not written in it."""
    if not re.fullmatch(f"[\\x00-\\x7f{_SIGNS}{language.letters}]*", text, re.IGNORECASE):
        return None
    common = set(language.common.split())
    if language in _UNSPACED:
        found = len(common.intersection(text))
        return found if found > 1 else None
    found = len(common.intersection(re.findall(r"[^\W_]+", text.lower())))
    if _SIGN_IN_A_WORD.search(text):
        return None
    if language in _SPACED:  # one letter alone may be an accented one of another code page
        return found if found and _FOREIGN_WORD.search(text) else None
    return found if found or not _FOREIGN_WORD.search(text) else None
