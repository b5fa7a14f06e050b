"""The words of a span, and how they enter prompts."""

import pytest

from faceloom.curation.exports._words import Transcript, Word, prompt


def saying(language, *words):
    return Transcript(language, tuple(Word(word, at, at + 1) for at, word in enumerate(words)), (0, len(words)))


def test_a_span_has_the_words_that_are_mostly_in_it():
    said = saying("en", " One,", " two", " three.", " Four")
    assert (said.between(0.4, 2.4).text, said.between(0.6, 2.6).text) == ("One, two", "two three.")
    assert saying("zh", "我", "不", "吃。").between(1, 3).text == "不吃。"


@pytest.mark.parametrize(
    ("convention", "said", "expected"),
    [
        (None, saying("en", " Hi."), "A man"),
        ("ltx2", None, "A man"),
        ("ltx2", saying("en", " Hi."), 'A man. The person says: "Hi."'),
        ("ltx2", saying("pt", " Olá"), 'A man. The person says in Portuguese: "Olá"'),
        ("ltx2", Transcript(), "A man. No one speaks."),
        ("ltx2", saying("en", " Hi.").between(0, 3), "A man"),
        ("ltx2", saying("en", ' a"', "\n“b”\u2028c\0"), "A man. The person says: \"a' 'b' c\""),
        ("h3", saying("zh", "你", "好"), "A man. The person (S1) says: <d>[Chinese] 你好</d>"),
        ("h3", Transcript(), "A man"),
        ("h3", saying("en", " a</d>", "\r[b]"), "A man. The person (S1) says: <d>[English] a /d b</d>"),
    ],
)
def test_each_model_gets_its_convention(convention, said, expected):
    assert prompt(convention, "A man", said) == expected


def test_a_caption_keeps_its_own_structure_and_quotations():
    said = saying("en", " See", " you", " soon.")
    assert prompt("h3", "integrated_multimodal_description: A man.\n\noverall_soundscape: Wind.", said) == (
        "integrated_multimodal_description: A man. The person (S1) says: <d>[English] See you soon.</d> "
        "overall_soundscape: Wind."
    )
    assert prompt("ltx2", "He says 'see you soon.'", said) == "He says 'see you soon.'"
