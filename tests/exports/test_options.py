"""The model of an export's options: what is saved, inherited, refused and printed."""

import inspect
from dataclasses import replace

import pytest

import faceloom
from faceloom.cli.export_clips import export_clips
from faceloom.exports.options import ARGUMENT_NAMES, ExportOptions, iter_passed_flags
from faceloom.exports.record import ExportRecord
from faceloom.shards.query.selection import parse_sample_quota

PLAIN = ExportRecord(dataset="", trainer="folder", frames=49, caption="Somebody.")
SAVED = {
    "fps": 30,
    "where": "yaw_range_deg < 30",
    "control": ("landmarks", "lip-mask"),
    "silent_share": 0.0,
    "hold_out_people": 0.1,
    "selection": parse_sample_quota(take="1h"),
    "other_voices": True,
    "voice_references": True,
}
FULL = PLAIN.model_copy(update={"shorter": (17,), **SAVED})


def test_both_commands_take_the_options_by_their_names():
    assert set(ARGUMENT_NAMES) <= set(inspect.signature(export_clips).parameters)
    assert set(ARGUMENT_NAMES) - set(inspect.signature(faceloom.build).parameters) == {"where"}


def test_the_saved_options_are_printed_as_the_user_would_pass_them():
    assert ExportOptions.from_record(FULL).format_arguments() == [
        *("--frames", "17,49", "--fps", "30", "--caption", "Somebody.", "--where", "yaw_range_deg < 30"),
        *("--control", "landmarks,lip-mask", "--silent-share", "0.0", "--hold-out-people", "0.1"),
        *("--take", "1h", "--seed", "0", "--other-voices", "--voice-references"),
    ]
    assert ExportOptions().format_arguments() == []


def test_only_arguments_that_differ_from_their_defaults_count_as_passed():
    arguments = {"size": None, "control": [], "other_voices": False, "silent_share": 0, "take": "1h", "seed": 0}
    assert list(iter_passed_flags(arguments)) == ["--silent-share", "--take", "--seed"]
    assert ExportOptions.from_arguments(arguments) == ExportOptions(
        control=[], silent_share=0, selection=SAVED["selection"]
    )


def test_a_build_inherits_its_options_and_export_clips_only_the_split():
    assert ExportOptions().inherit(FULL, "build") == ExportOptions(**SAVED | {"where": None})
    assert ExportOptions().inherit(FULL, "export-clips") == ExportOptions(hold_out_people=0.1)
    assert ExportOptions(hold_out_people=0).inherit(FULL, "build").hold_out_people == 0
    assert ExportOptions(fps=24).inherit(PLAIN, "build").fps is None, "24 is the rate that the export has"


@pytest.mark.parametrize("name", SAVED)
def test_a_saved_option_can_be_neither_added_nor_removed(name):
    flag = "--take" if name == "selection" else f"--{name.replace('_', '-')}"
    options = ExportOptions(**{name: SAVED[name]})
    record = PLAIN.model_copy(update={name: SAVED[name]})
    assert options.describe_conflicts(record) == ""
    assert options.describe_conflicts(PLAIN).startswith("without --")
    assert flag in options.describe_conflicts(PLAIN)
    assert ExportOptions().describe_conflicts(record).startswith(f"with {flag}")


def test_only_the_caption_and_the_share_of_silence_may_change():
    options = replace(ExportOptions.from_record(FULL), caption="Another.", silent_share=0.2)
    assert options.describe_conflicts(FULL) == ""
    assert options.adjust_record(FULL) == FULL.model_copy(update={"caption": "Another.", "silent_share": 0.2})
    conflicts = replace(options, fps=25, hold_out_people=0.2).describe_conflicts(FULL)
    assert conflicts == "with --fps 30 and with --hold-out-people 0.1"
