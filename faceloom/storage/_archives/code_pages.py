"""Guesses the code page of the names in a zip. Windows writes them in that of its language, and does not say which.

A few names are too short for ``charset_normalizer``: see ``bench.zip_names``. Here each language gives a reading a cost in
bits, by how common its letters are, and the cheapest wins.
"""

import math
import re
from collections.abc import Iterable
from contextlib import suppress
from functools import cache
from itertools import pairwise

DEFAULT_CODE_PAGE = "cp437"
_LATIN = {
    DEFAULT_CODE_PAGE: "üäöß éèàêçôîâëïùû óáíéñúü àèùòìé äöåé",
    "cp850": "ãçáéíóêõúâôà åøæé óáíéñúüàèòç éèàêçôîâëïùû üäöß ðíáóæöúþýé äõüö",
    "cp852": "łęążóśćńź íáéěýřčžšůúľťňôďä áéóöőíüúű ăţşîâ čšžćđ",
    "cp857": "ıüşçğöİâ",
    "cp775": "šėųžįąūčę āēīšūņļžķģč",
    "cp1258": "\u0301\u0323\u0300ê\u0309ôđươâàá\u0303ăóíúùé",
    "cp1252": "éüäöáóíèãçñàåøêßúæõô",
}
"""For each language, the letters beyond ASCII, with the most common first."""
_CYRILLIC = "оаеинтрсвлкдмпуяызьбгйчюхжшцфщэёъєїіў"
_ALPHABETS = {
    "cp866": _CYRILLIC,
    "cp1251": _CYRILLIC,
    "cp737": "αοτεινρσηκπμυλςίάέόγήδωχύθφώβξζψϊ",
    "cp862": "יוהתלמראבנשעקדחפכםסטגצןזךףץ",
    "cp720": "اليمورتنةبدعفسكقحهجصطشأخإزغضذثئءىظآؤ",
    "cp874": "านรอกเ่ง้มัยีลวดทิสตะปบคหแพขจไใชืุู์็โำึถผซศณธษภญฟฐฉฝฮ๊ฤๆฎฏ๋ฒฑฆฬ",
}
_WIDE = {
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
"""Common characters, and the codes of those that the standard counts as usual."""
_COMMON_PAGES = (DEFAULT_CODE_PAGE, "cp866", "cp874", *_WIDE)
_SIGNS = "№°ºª«»–—‘’“”…·\u3000、。・「」『』【】《》（）！？，：～＿－０１２３４５６７８９"
_RUN = re.compile(r"[^\0-\x7f]+")
_MIXED = re.compile(r"(?<=[A-Za-z])[^\0-\x7f]|(?<=[^\0-\x7f])[A-Za-z]")
_ASCII_BITS = 4
_ODD_BITS = 20
_MOST_PARTS = 200


def guess_code_page(names: Iterable[bytes]) -> str:
    """The encoding of those ``names`` that are not UTF-8. A folder or a numbered name counts once."""
    others = (name for name in names if name.decode(errors="ignore").encode() != name)
    parts = dict.fromkeys(part for name in others for part in re.split(rb"[ -?]+", name) if not part.isascii())
    sample = b" ".join([*parts][:_MOST_PARTS])
    return min(_list_languages(), key=lambda each: _count_bits(sample, *each))[0] if sample else DEFAULT_CODE_PAGE


def decode_zip_name(raw: bytes, page: str) -> str:
    """A name of a zip whose code page is ``page``. Another program may have added it in UTF-8, or it is that by chance."""
    raw, usual = raw.partition(b"\0")[0], dict(_list_languages())[page]
    fits = page not in _LATIN and all(each.isascii() or each in usual for each in raw.decode(page, "replace"))
    for encoding in (page, "utf-8") if fits else ("utf-8", page):
        with suppress(UnicodeDecodeError):
            return raw.decode(encoding)
    return raw.decode(DEFAULT_CODE_PAGE)


def _count_bits(sample: bytes, page: str, costs: dict[str, float]) -> float:
    text = sample.decode(page, "replace")
    bits = sum(costs.get(each, _ASCII_BITS if each.isascii() else _ODD_BITS) for each in text)
    bits += 8 * sum(one.islower() and other.isupper() for one, other in pairwise(text))
    if page in _LATIN:  # accented letters stand among plain ones
        bits += sum(5 * len(run) - 2 for run in _RUN.findall(text))
    else:
        bits += 7 * len(_MIXED.findall(text))
    return bits + 4 * (page not in _COMMON_PAGES)


@cache
def _list_languages() -> list[tuple[str, dict[str, float]]]:
    """Each language's code page, and the bits of its characters."""
    found = []
    shared = dict.fromkeys(_SIGNS, 10.0) | {"\ufffd": 2.0 * _ODD_BITS}
    for page, languages in (_LATIN | _ALPHABETS).items():
        borrowed = dict.fromkeys(filter(_RUN.match, languages + languages.upper()), 8.0)
        for letters in languages.split():
            small = {each: math.log2(len(letters) / 3) + 4.5 * at / len(letters) for at, each in enumerate(letters)}
            capitals = {each.upper(): bits + 2 for each, bits in small.items() if not each.upper().isascii()}
            found.append((page, shared | borrowed | capitals | small))
    for page, (common, (first, last)) in _WIDE.items():
        codes = (code.to_bytes(2) for code in range(first, last + 1) if code % 256 >= first % 256 or page == "cp932")
        usual = dict.fromkeys((code.decode(page, "replace") for code in codes), 13.0 if page == "cp949" else 12.0)
        found.append((page, usual | shared | dict.fromkeys(common, 7.5)))
    return found
