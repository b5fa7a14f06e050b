"""Guess the code page (legacy text encoding) of the file names in a zip.

Windows writes names in the code page of its language, and does not record which that is. A few names are too little
text for ``charset_normalizer``; see ``bench/scaling/zip_names.py``. Here the names are decoded with the code page of
each language in turn. The text gets a cost in bits, which is lower the more common its letters are in that language,
and the cheapest wins.
"""

import math
import re
from collections.abc import Iterable
from contextlib import suppress
from functools import cache
from itertools import pairwise

DEFAULT_CODE_PAGE = "cp437"
"""The code page that the zip specification prescribes for names that are not marked as UTF-8."""
_LATIN_LETTERS = {
    DEFAULT_CODE_PAGE: "üäöß éèàêçôîâëïùû óáíéñúü àèùòìé äöåé",
    "cp850": "ãçáéíóêõúâôà åøæé óáíéñúüàèòç éèàêçôîâëïùû üäöß ðíáóæöúþýé äõüö",
    "cp852": "łęążóśćńź íáéěýřčžšůúľťňôďä áéóöőíüúű ăţşîâ čšžćđ",
    "cp857": "ıüşçğöİâ",
    "cp775": "šėųžįąūčę āēīšūņļžķģč",
    "cp1258": "\u0301\u0323\u0300ê\u0309ôđươâàá\u0303ăóíúùé",
    "cp1252": "éüäöáóíèãçñàåøêßúæõô",
}
"""The non-ASCII letters of Latin-script languages, by code page, most common first. Spaces separate the languages."""
_CYRILLIC_LETTERS = "оаеинтрсвлкдмпуяызьбгйчюхжшцфщэёъєїіў"
_NON_LATIN_LETTERS = {
    "cp866": _CYRILLIC_LETTERS,
    "cp1251": _CYRILLIC_LETTERS,
    "cp737": "αοτεινρσηκπμυλςίάέόγήδωχύθφώβξζψϊ",
    "cp862": "יוהתלמראבנשעקדחפכםסטגצןזךףץ",
    "cp720": "اليمورتنةبدعفسكقحهجصطشأخإزغضذثئءىظآؤ",
    "cp874": "านรอกเ่ง้มัยีลวดทิสตะปบคหแพขจไใชืุู์็โำึถผซศณธษภญฟฐฉฝฮ๊ฤๆฎฏ๋ฒฑฆฬ",
}
"""The letters of other alphabets, by code page, most common first."""
_DOUBLE_BYTE_PAGES = {
    "gb18030": (
        "的一是不人大中国上个年月日时会说话视频采访第段新建文件夹素材录像片数据集测试训练男女生老师课讲演"
        "二三四五小王李张刘陈表情面头原始副本主播电影在有我发学工作出成分用行动方",
        (0xB0A1, 0xD7F9),
    ),
    "cp950": (
        "的一是不人大中國上個年月日時會說話視頻採訪第段新增資料夾素材錄像片數據集測試訓練男女生老師課講演"
        "二三四五小王李張林陳表情面頭原始檔本主播電影在有我發學工作出成分用行動方",
        (0xA440, 0xC67E),
    ),
    "cp932": (
        "".join(map(chr, (*range(0x3041, 0x3094), *range(0x30A1, 0x30F7)))) + "ー動画映像会見発表人日本年月新第回田山",
        (0x889F, 0x9872),
    ),
    "cp949": (
        "이다의는에을하가지기사리로자스시정인대서한수일고어도아상부전제보나장성구주국동화라트용소영원개연회비오"
        "무우조미문터신경여남공선마드치모안관계세학위방과유진내실중파프재명분발표면강김박최민현본음식행저크간"
        "들은를요게해했습니없것그만적러르디래려레데테메버번새폴더녹촬편집뷰얼굴말람친년월차생업작결감호물교",
        (0xB0A1, 0xC8FE),
    ),
}
"""The frequent characters of each Chinese, Japanese and Korean code page.

Each value holds the very common characters, and the first and last code of those that the standard counts as usual.
"""
_COMMON_PAGES = (DEFAULT_CODE_PAGE, "cp866", "cp874", *_DOUBLE_BYTE_PAGES)
"""The code pages that are most likely beforehand. The others get a small penalty."""
_SHARED_SYMBOLS = "№°ºª«»–—‘’“”…·\u3000、。・「」『』【】《》（）！？，：～＿－０１２３４５６７８９"
"""Non-ASCII punctuation and digits, which are plausible in any language."""
_NON_ASCII_RUN = re.compile(r"[^\0-\x7f]+")
_SCRIPT_CHANGE = re.compile(r"(?<=[A-Za-z])[^\0-\x7f]|(?<=[^\0-\x7f])[A-Za-z]")
"""Matches where an ASCII letter and a non-ASCII character are adjacent."""
_ASCII_BITS = 4
"""The cost of an ASCII character."""
_FOREIGN_CHARACTER_BITS = 20
"""The cost of a character that is not expected in the language."""
_MAX_SAMPLE_WORDS = 200


def guess_code_page(names: Iterable[bytes]) -> str:
    """Return the most likely code page of those names that are not valid UTF-8, or the default if there are none.

    Names are split at slashes, digits and most punctuation, and each distinct word counts once. A folder or a numbered
    series of files therefore does not outweigh the other names.
    """
    non_utf8_names = (name for name in names if name.decode(errors="ignore").encode() != name)
    words = dict.fromkeys(word for name in non_utf8_names for word in re.split(rb"[ -?]+", name) if not word.isascii())
    sample = b" ".join([*words][:_MAX_SAMPLE_WORDS])
    return (
        min(_list_languages(), key=lambda language: _count_bits(sample, *language))[0] if sample else DEFAULT_CODE_PAGE
    )


def decode_zip_name(raw: bytes, code_page: str) -> str:
    """Decode a member's name in a zip for which ``code_page`` was guessed.

    Another program may have added the name in UTF-8, so UTF-8 is normally tried first. But a name can also be valid
    UTF-8 by chance, so a non-Latin code page comes first if it gives only characters that are expected in its language.
    """
    raw = raw.partition(b"\0")[0]
    character_costs = dict(_list_languages())[code_page]
    fits_page = code_page not in _LATIN_LETTERS and all(
        character.isascii() or character in character_costs for character in raw.decode(code_page, "replace")
    )
    for encoding in (code_page, "utf-8") if fits_page else ("utf-8", code_page):
        with suppress(UnicodeDecodeError):
            return raw.decode(encoding)
    return raw.decode(DEFAULT_CODE_PAGE)


def _count_bits(sample: bytes, code_page: str, costs: dict[str, float]) -> float:
    """Return the cost in bits of reading ``sample`` as text in one language. A lower cost is more plausible.

    Args:
        costs: The cost in bits of each character that is expected in the language.
    """
    text = sample.decode(code_page, "replace")
    bits = sum(
        costs.get(character, _ASCII_BITS if character.isascii() else _FOREIGN_CHARACTER_BITS) for character in text
    )

    # Penalise capitals within a word. In Latin scripts, accented letters stand among plain ones, so penalise runs of
    # them. In other scripts, penalise mixing with ASCII letters.
    bits += 8 * sum(previous.islower() and following.isupper() for previous, following in pairwise(text))
    if code_page in _LATIN_LETTERS:
        bits += sum(5 * len(run) - 2 for run in _NON_ASCII_RUN.findall(text))
    else:
        bits += 7 * len(_SCRIPT_CHANGE.findall(text))

    # Add the penalty for a code page that is less likely beforehand.
    return bits + 4 * (code_page not in _COMMON_PAGES)


@cache
def _list_languages() -> list[tuple[str, dict[str, float]]]:
    """Return the code page of each language, with the cost in bits of each character that is expected in the language."""
    language_costs = []

    # U+FFFD stands for bytes that the code page cannot decode, which count double against it.
    shared_costs = dict.fromkeys(_SHARED_SYMBOLS, 10.0) | {"\ufffd": 2.0 * _FOREIGN_CHARACTER_BITS}
    for page, languages in (_LATIN_LETTERS | _NON_LATIN_LETTERS).items():
        # A name may borrow letters from the other languages of its code page.
        borrowed_costs = dict.fromkeys(filter(_NON_ASCII_RUN.match, languages + languages.upper()), 8.0)
        for letters in languages.split():
            # Approximate the negative log of each letter's frequency. The most common letter is taken to have three
            # times an equal share, and the cost rises by 4.5 bits over the list. A capital costs 2 bits more.
            lowercase_costs = {
                letter: math.log2(len(letters) / 3) + 4.5 * rank / len(letters) for rank, letter in enumerate(letters)
            }
            capital_costs = {
                letter.upper(): bits + 2 for letter, bits in lowercase_costs.items() if not letter.upper().isascii()
            }
            language_costs.append((page, shared_costs | borrowed_costs | capital_costs | lowercase_costs))

    for page, (common_characters, (first_code, last_code)) in _DOUBLE_BYTE_PAGES.items():
        # Skip the codes whose second byte is below that of the first code, which lie outside the usual block. The block
        # of cp932 starts within a row, and its later rows also use lower second bytes.
        codes = (
            code.to_bytes(2)
            for code in range(first_code, last_code + 1)
            if code % 256 >= first_code % 256 or page == "cp932"
        )

        # A usual character costs about log2 of the several thousand in its block, and a very common one less.
        frequent_costs = dict.fromkeys(
            (code.decode(page, "replace") for code in codes), 13.0 if page == "cp949" else 12.0
        )
        language_costs.append((page, frequent_costs | shared_costs | dict.fromkeys(common_characters, 7.5)))
    return language_costs
