"""A transcript beside a video does not become its caption, unless the file's name says that it is one."""

import json

import pytest

from faceloom.errors import UserError
from tests.ingest.sidecar_projects import NEW, Published

LINES = "The council voted on Tuesday to close the old bridge.", "Repairs will start in May and last a year."
NEWS = "\n".join(LINES)
SPEECH = "So I told my sister that I would not go, and you know what I did next?"
SRT = "1\n00:00:00,000 --> 00:00:02,100\n{}\n\n2\n00:00:02,100 --> 00:00:04,300\n{}\n".format
SUBTITLES = {
    "a.srt": SRT(*LINES).encode("utf-16"),
    "a.en.vtt": "WEBVTT\nKind: captions\n\n"
    + "".join(f"00:00.000 --> 00:02.000 align:start\n<c>{line.lower()}</c>\n\n" * 2 for line in LINES),
    "a.ass": "".join(f"Dialogue: 0,0:00:01.00,0:00:02.00,Default,,0,0,0,,{{\\i1}}{line}\n" for line in LINES),
    "a.en.json3": json.dumps({"events": [{}, {"segs": [{"utf8": word} for word in NEWS.split()]}]}),
}


@pytest.fixture
def here(tmp_path):
    project = Published(tmp_path, tmp_path / "set")
    project.videos("a.mp4")
    return project


@pytest.mark.parametrize(
    ("files", "cause"),
    [
        *(({"a.txt": NEWS, name: text}, "repeats the video's subtitles") for name, text in SUBTITLES.items()),
        ({"a.txt": "Good evening.", "a.srt": SRT("Good", "evening!")}, "repeats"),
        ({"a.txt": "市议会周二投票决定关闭旧桥。", "a.srt": SRT("市议会周二投票", "决定关闭旧桥")}, "repeats"),
        ({"a.txt": NEWS, "a.fr.srt": SRT("Le conseil", "a voté").encode("cp1252"), "a.en.srt": SRT(*LINES)}, "repeats"),
        ({"a.txt": SPEECH}, "reads like speech"),
        ({"a.txt": "Anna: Hello.\nBob: Hi.\nAnna: Welcome."}, "dialogue"),
    ],
)
def test_a_transcript_is_named_and_its_way_out_works(here, files, cause):
    captions, report = here.read(files)
    assert captions == [None]
    (line,) = (line for line in report.splitlines() if line.startswith("not used: a.txt"))
    assert cause in line
    assert "NAME.caption.txt" in line
    assert not any(line.startswith("captions:") for line in here.list(here.folder, NEW).format_plan_lines())

    (here.folder / "a.txt").rename(here.folder / "a.caption.txt")
    assert here.read({})[0] == [" ".join(files["a.txt"].split())]


@pytest.mark.parametrize(
    "caption",
    [
        "A reporter stands in front of the old bridge on a sunny day in May.",
        "the old bridge",
        f'A reporter says: "{" ".join(LINES)}"',
        f'A woman says "{SPEECH}" and laughs.',
    ],
)
def test_a_caption_beside_subtitles_is_used(here, caption):
    assert here.read({"a.txt": caption, "a.srt": SRT(*LINES)})[0] == [caption]


@pytest.mark.parametrize("files", [{"a.caption.txt": "A man."}, {"metadata.csv": "video,caption\na.mp4,A man."}])
def test_a_transcript_does_not_hide_the_caption(here, files):
    captions, report = here.read({"a.txt": NEWS, "a.srt": SRT(*LINES), **files})
    assert captions == ["A man."]
    assert "not used: a.txt" in report


def test_speech_without_subtitles_does_not_hide_a_table(here):
    assert here.read({"a.txt": SPEECH, "metadata.csv": "video,caption\na.mp4,A man."})[0] == ["A man."]


def test_a_cached_answer_follows_the_subtitles(here):
    here.read({"a.txt": NEWS})
    (here.dataset / "catalogue").mkdir()
    assert here.read({"a.srt": SRT("Something", "else")})[0] == [" ".join(LINES)]
    assert here.read({"a.srt": SRT(*LINES)})[0] == [None]


def test_a_file_in_a_code_page_is_named(here):
    with pytest.raises(UserError, match=r"a.txt cannot be used: it is not Unicode text.*; save it as UTF-8"):
        here.read({"a.txt": "Η κοπέλα μιλάει στην κάμερα".encode("cp1253")})


def test_a_list_of_prompts_in_a_code_page_is_named(here):
    with pytest.raises(UserError, match=r"prompts.txt, line 1: it is not Unicode text"):
        here.read({"videos.txt": "a.mp4", "prompts.txt": "Η κοπέλα μιλάει".encode("cp1253")})


def test_a_file_that_was_not_checked_at_first_stops_the_build_later(here, monkeypatch):
    monkeypatch.setattr("faceloom.builder.steps.sidecars._MAX_PLANNED_READS", 0)
    with pytest.raises(UserError, match=r"a.txt cannot be used"):
        here.read({"a.txt": "café".encode("cp1252")})
