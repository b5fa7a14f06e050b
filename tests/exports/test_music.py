"""What prompts, voice references and the summary make of music."""

import pyarrow as pa
import pytest

from faceloom.builder.summary.audio_notes import describe_music
from faceloom.curation.audio.transcript import Transcript
from faceloom.exports.prompts.words import build_prompt
from faceloom.shards.dataset import DatasetRecord
from faceloom.shards.side_tables.measures import MeasureColumn, MeasureRecord, write_blocks
from tests.exports import coded_footage
from tests.exports.coded_footage import Sample, dataset_of, export
from tests.exports.export_updates import decide
from tests.lean import lean

footage = coded_footage.footage
MUSIC = "Music plays in the background."


@pytest.mark.parametrize(
    ("caption", "expected"),
    [
        ("A music teacher", f"A music teacher. {MUSIC}"),
        ("Piano music plays.", "Piano music plays."),
        ("A man. There is no background music. He nods.", f"A man. He nods. {MUSIC}"),
        ("A man talks, with no noise or music. The room is otherwise silent.", f"A man talks. {MUSIC}"),
        ("A man with no hat or coat reads music.", f"A man with no hat or coat reads music. {MUSIC}"),
        ('He says "life without music" twice.', f'He says "life without music" twice. {MUSIC}'),
        ("A man. overall_soundscape: Wind.", f"A man. {MUSIC}\n\noverall_soundscape: Wind."),
        ("A man. overall_soundscape: No music.", f"A man.\n\noverall_soundscape: {MUSIC}"),
        ("a man, no background music, daylight", f"a man, daylight. {MUSIC}"),
        ("A man. non_diegetic_music: N/A", f"A man.\n\nnon_diegetic_music: {MUSIC}"),
        ("A man. non_diegetic_music: A harp.", "A man.\n\nnon_diegetic_music: A harp."),
    ],
)
def test_a_prompt_mentions_music_once_and_does_not_deny_it(caption, expected):
    assert build_prompt("h3", caption, None, music=True) == expected
    assert build_prompt(None, caption, None, music=True) == build_prompt("ltx2", caption, None) == caption


@pytest.mark.parametrize(
    "caption",
    [
        "A man with no music stand plays the violin.",
        "The room is quiet and bright, with a red sofa.",
        "No smile crosses her face as she reads sheet music.",
        "She talks without music and waves her hand.",
        "A man. Without music, he dances.",
    ],
)
def test_music_costs_a_caption_none_of_its_description(caption):
    assert build_prompt("ltx2", caption, None, music=True) == f"{caption} {MUSIC}"


def test_speech_comes_after_music():
    assert build_prompt("ltx2", "A man", Transcript(), music=True) == f"A man. {MUSIC} No one speaks."


def test_music_is_counted_and_told_and_is_in_no_voice(tmp_path, footage):
    samples = loud, doubtful, clean = Sample("a"), Sample("b"), Sample("c")
    dataset, ids = dataset_of(tmp_path, footage, samples), pa.array([each.id for each in samples])
    assert describe_music(dataset, lean()) == []
    measure = MeasureRecord(name="acoustics", columns=(MeasureColumn(name="acoustics_music", kind="number"),), base="")
    scores = pa.table({"clip_id": ids, "acoustics_music": [0.99, 0.6, 0.01]})
    write_blocks(dataset, DatasetRecord.load(dataset), measure, scores, [ids])
    assert "music plays in 1 of 3 samples" in describe_music(dataset, lean())[0]
    rows, _ = export(dataset, "ltx2", voice_references=True)
    assert [rows[each.id]["voice_sample"] for each in samples] == [clean.id, clean.id, None]
    assert [MUSIC in rows[each.id]["caption"] for each in (loud, doubtful)] == [True, False]
    decide(dataset, "caption", loud.id, text="A cook.")
    assert export(dataset, "ltx2", voice_references=True)[0][loud.id]["caption"] == f"A cook. {MUSIC}"
