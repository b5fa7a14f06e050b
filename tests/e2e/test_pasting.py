"""The commands that ``build`` and ``explain`` print run as they are, also in a narrow terminal and with awkward names."""

import re
from pathlib import Path

import pytest

from tests.e2e.command import BARE, faceloom
from tests.e2e.conftest import long_man
from tests.e2e.kept_samples import kept
from tests.e2e.takedown_traces import sets
from tests.host.shell import paste

pytestmark = pytest.mark.e2e


def find_commands(text):
    return [paste(command) for command in re.findall(r"(?:^ +|: +)(faceloom .*)", text, re.M)]


def test_the_commands_of_build_and_explain_can_be_pasted(run, tmp_path, monkeypatch):
    monkeypatch.setattr("tests.e2e.command.PROJECT", tmp_path)
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("COLUMNS", "30")
    footage, out, video = "./-my 'raw' footage", './-the "first" cut', '-it\'s a "man".mp4'
    Path(footage).mkdir()
    long_man(tmp_path, 1).rename(f"{footage}/{video}")
    strict = sets("character.min_face_px=36", "crop.max_upscale=6", "motion.max_roll_deg=20")
    said = faceloom("build", footage, "--out", out, *BARE, *strict).stdout
    told = run("explain", out, f"{footage}/{video}")[1]
    assert told.startswith(f"{video}: no sample")

    commands = find_commands(said + told + run("explain", out, "--", video)[1] + run("explain", out, "nobody")[2])
    assert {words[0] for words in commands} >= {"build", "status", "what-if", "inspect"}
    for words in dict.fromkeys(tuple(words) for words in commands if words[0] != "build"):
        code, answer, error = run(*(f"{footage}/{video}" if word == "VIDEO" else word for word in words))
        assert code == 0, (words, error)
        for offered in find_commands(answer) if words[0] == "what-if" else ():
            assert run(*offered, "--plan")[0] == 0
    said = faceloom(*next(words for words in commands if words[0] == "build")).stdout
    assert kept(Path(f"{out}-2"))
    later = {words[0]: words for words in find_commands(said)}
    assert later["review"] == ["review", f"{out}-2"]  # it would serve until Ctrl-C
    assert (run(*later["people"])[0], later["encode"][1]) == (0, f"{out}-2/dataset")

    # Only the suggested setting is given, and without the others the face is too small.
    code, _, error = run(
        "build", footage, "--out", out, "--set", re.search(r"to pass the filter roll .*: --set (\S+)", told)[1]
    )
    (words,) = find_commands(error)
    assert (code, words[4:6], Path(words[3]).exists()) == (2, ["--reuse", out], False)
    faceloom(*words)
    assert kept(Path(words[3]))


def test_one_setting_of_the_flow_does_not_bring_the_full_size_flow_into_the_next_command(tmp_path):
    small = "character.min_face_px=36", "crop.max_upscale=6", "face.encoder=none"
    given = sets(*small, "motion.max_roll_deg=20", "flow.every=2")
    said = faceloom("build", long_man(tmp_path, 1), "--out", tmp_path / "out", *given).stdout
    words = next(words for words in find_commands(said) if words[0] == "build")
    assert [word for word in words if word.startswith("flow.")] == ["flow.every=2"]


def test_explain_suggests_a_rebuild_if_what_if_cannot_predict(run, tmp_path):
    """A face that is far too small is never tracked, so the stored analysis has no samples to select from."""
    video, out = long_man(tmp_path, 1), tmp_path / "out"
    faceloom("build", video, "--out", out, *BARE, *sets("character.min_face_px=150"))
    told = run("explain", out, video.name)[1]
    setting = re.search(r"--set (character.min_face_px=\S+)", told)[1]
    assert " 0 added" in run("what-if", out, "--set", setting)[1]

    assert "stored analysis" in told
    rebuild, inspect = find_commands(told)
    assert (rebuild[0], inspect[0]) == ("build", "inspect")
    assert rebuild[2:6] == ["--out", f"{out}-2", "--reuse", str(out)]
    assert setting in rebuild
    assert run(*rebuild, "--plan")[0] == 0
