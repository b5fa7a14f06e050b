"""The words of a span, and how they enter prompts."""

import json
from dataclasses import replace

import pyarrow.parquet as pq
import pytest

from faceloom.curation.audio.stored_transcripts import read_transcripts
from faceloom.curation.audio.transcript import TimedWord, Transcript
from faceloom.exports.prompts.words import build_prompt
from faceloom.shards.dataset import ledger_path
from tests.curation.ledgers import decided, write_whole_dataset


def saying(language, *words):
    return Transcript(language, tuple(TimedWord(word, at, at + 1) for at, word in enumerate(words)), (0, len(words)))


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
    assert build_prompt(convention, "A man", said) == expected


def test_a_caption_keeps_its_own_structure_and_quotations():
    said = saying("en", " See", " you", " soon.")
    assert build_prompt("h3", "integrated_multimodal_description: A man.\n\noverall_soundscape: Wind.", said) == (
        "integrated_multimodal_description: A man. The person (S1) says: <d>[English] See you soon.</d>\n\n"
        "overall_soundscape: Wind."
    )
    assert build_prompt("ltx2", "He says 'see you soon.'", said) == "He says 'see you soon.'"


@pytest.mark.parametrize("said", [None, Transcript(), saying("en", " Hi.").between(0, 3)])
@pytest.mark.parametrize(
    "caption",
    [
        "integrated_multimodal_description: A summary: men.\n\noverall_soundscape: Wind.\n\nnon_diegetic_music: N/A",
        "subject_definitions:\nA man.\n\nsummary:\nHe waves.\n\nretention_analysis:\nAll.\n\n"
        "detailed_description:\nA hand.\n\noverall_soundscape:\nWind.\n\nnon_diegetic_music:\nN/A",
    ],
)
def test_the_fields_of_h3_get_their_lines_back_also_without_words(caption, said):
    assert build_prompt("h3", " ".join(caption.split()), said) == caption  # a dataset stores a caption as one line


def test_words_are_quoted_only_where_whisper_is_sure_of_them():
    said = replace(saying("en", " One", " two", " tree", " for"), probabilities=(0.99, 0.9, 0.6, 0.7))
    said = Transcript.from_json("en", said.to_json())
    assert build_prompt("ltx2", "A man", said.between(0, 2)) == 'A man. The person says: "One two"'
    assert (
        build_prompt("ltx2", "A man", said.between(2, 4)) == build_prompt("h3", "A man", said.between(2, 4)) == "A man"
    )


@pytest.mark.parametrize(
    ("words", "confidence", "ending"),
    [
        ([(" Hi", 0, 1)], 0.95, '. The person says: "Hi"'),
        ([(" Hi", 0, 1)], 0.49, ""),
        ([(" Hi", 0, 4)], 0.95, ""),
        ([(" Hi", 0, 1), (" there", 1, 9)], 0.95, ""),
        ([(" Hi", 1, 9)], 0.95, ""),
        ([], None, ""),
    ],
)
def test_a_transcript_of_a_released_version_says_no_more_than_is_known(tmp_path, words, confidence, ending):
    write_whole_dataset(tmp_path, [[decided(0)]])
    listed = [dict(zip(("word", "start_s", "end_s"), word, strict=True)) for word in words]
    stored = json.dumps({"start_s": 0, "end_s": 4, "words": listed})
    ledger = pq.read_table(ledger_path(tmp_path, 0)).append_column("transcript_words", [[stored]])
    pq.write_table(ledger.append_column("transcript_confidence", [[confidence]]), ledger_path(tmp_path, 0))
    (said,) = read_transcripts(tmp_path, 0, ledger["clip_id"].to_pylist()).values()
    assert build_prompt("ltx2", "A man", said.between(0, 4)) == f"A man{ending}"


@pytest.mark.parametrize(
    ("caption", "heard", "has_them"),
    [
        ('A man says: "Good morning everyone!"', "Good morning, everyone.", True),
        ("She says “It\u2019s a well-known fact”.", "It's a well known fact.", True),
        ('"Good morning," he says, "and welcome." He smiles.', "Good morning and welcome!", True),
        ('He says: "I am glad of the colour." The room is dark.', "I'm glad of the color.", True),
        ("[VISUAL]: A man. [SPEECH]: Thank you! [SOUNDS]: Rain.", "Thank you.", True),
        ("Elle dit « Et vous ? »", "Et vous?", True),
        ('He says: "I know." No hat.', "No.", False),
        ('He says: "Good morning everyone!"', "Good night, my friends.", False),
    ],
)
def test_a_quotation_counts_however_it_is_punctuated(caption, heard, has_them):
    said = saying("en", *(f" {word}" for word in heard.split()))
    assert [build_prompt(each, caption, said) == caption for each in ("ltx2", "h3")] == [has_them] * 2
