"""A short text is read as it was written, or refused."""

import pytest

from faceloom.text.encoding import decode_text

TEXTS = {
    "cp1252": [
        "zxq_person, a man’s face – “calm” – in a café",
        "zxq, crème brûlée, naïve",
        "eine Frau mit grünem Schal hält eine Rede, draußen",
        "un homme très élégant parle à la caméra",
        "una mujer con el pelo castaño habla, ¿qué dirá?",
        "um homem fala à câmera, com atenção",
        "en man med blå skjorta står och talar",
    ],
    "cp1250": ["mężczyzna w ciemnym garniturze mówi", "člověk v černém obleku mluví", "egy nő beszél az irodában"],
    "cp1254": ["koyu takım elbiseli bir adam konuşuyor"],
    "cp1251": ["zxq, мужчина в тёмном костюме говорит", "Жінка у білій сукні"],
    "cp1253": ["ένας άνδρας με σκούρο κοστούμι"],
    "cp1255": ["גבר בחליפה כהה מדבר"],
    "cp1256": ["رجل يتحدث في مكتب"],
    "gbk": ["zxq_person，一个穿深色西装的男人在办公室里说话。", "女人在微笑"],
    "big5": ["一個穿深色西裝的男人在辦公室裡說話。"],
    "shift_jis": ["暗いスーツの男性がオフィスで話している。", "zxq, 笑顔の女性"],
    "euc_kr": ["어두운 정장을 입은 남자가 사무실에서 말한다"],
}


@pytest.mark.parametrize(("encoding", "text"), [(each, text) for each, texts in TEXTS.items() for text in texts])
def test_unicode_is_read_and_a_code_page_is_refused(encoding, text):
    for each in ("utf-8", "utf-8-sig", "utf-16", "utf-32"):
        assert decode_text(text.encode(each)) == text
    with pytest.raises(ValueError, match="save it as UTF-8"):
        decode_text(text.encode(encoding))


@pytest.mark.parametrize("encoding", ["utf-16-le", "utf-16-be"])
def test_utf16_needs_no_mark_if_it_is_mostly_ascii(encoding):
    assert decode_text("a man says 你好\r\n".encode(encoding)) == "a man says 你好\r\n"


@pytest.mark.parametrize(
    "data",
    [
        "èlo".encode("cp1252"),  # or the Czech člo
        "ชายคนหนึ่งกำลังพูด".encode("cp874"),
        "мужчина говорит".encode("koi8_r"),
        "a man in a café’s light".encode("mac_roman"),
        "a man says 你好".encode("gbk"),
        "一个男人".encode("utf-16-le"),
        "мужчина".encode("utf-16-le"),
        "a café and a ".encode() + "café".encode("cp1252"),
        "一个男人在说话".encode()[:-1],
        "a man".encode("utf-16")[:-1],
        b"\x89PNG\r\n\x1a\n\0\0\0\rIHDR",
    ],
)
def test_mixed_damaged_and_binary_files_are_refused(data):
    with pytest.raises(ValueError, match="save it as UTF-8"):
        decode_text(data)
