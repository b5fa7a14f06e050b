"""Captions, details of downloads and other files beside the videos of a build."""

import csv
import io
import json
import os
import tomllib
import unicodedata
from dataclasses import replace
from pathlib import Path

import pyarrow as pa
import pyarrow.parquet as pq
import pytest
from markdown_it import MarkdownIt

from faceloom.audit.page.page import write_page
from faceloom.builder.recipe import BuildRecipe
from faceloom.builder.sources.listing import list_footage
from faceloom.builder.steps.sidecars import SidecarFiles
from faceloom.curation.card.card import update_card
from faceloom.curation.ledger import Decision
from faceloom.curation.rules.outcome import Rejected
from faceloom.exports.record import read_record
from faceloom.ingest.sidecars.folders import read_small_file
from faceloom.shards.format.build_folder import EXPORT_RECORD_NAME
from faceloom.shards.side_tables.captions import read_captions
from faceloom.storage.location import location
from faceloom.text.caption_checks import find_caption_problem
from tests.curation.ledgers import write_whole_dataset
from tests.exports.numbered_footage import dataset_of, export
from tests.ingest.sidecar_projects import AS_TEXT, AWKWARD, NEW, Project
from tests.s3 import BUCKET


@pytest.fixture
def here(tmp_path):
    return Project(tmp_path, tmp_path / "talks")


@pytest.fixture(params=["local", "remote"])
def anywhere(request, here, tmp_path):
    if request.param == "local":
        return here
    request.getfixturevalue("s3")
    return Project(tmp_path, location(f"s3://{BUCKET}/talks"))


def test_a_text_file_with_the_name_of_a_video_is_its_caption(anywhere):
    named = {
        "a.mp4": "a.txt",
        "sub/a.MOV": "sub/a.TXT",
        "b.mp4": "b.mp4.txt",
        "take 1.2.mkv": "take 1.2.txt",
        "Clip.mp4": "clip.txt",
        "é.mp4": unicodedata.normalize("NFD", "é.txt"),
        "談話 [aaaaaaaaaaa].f137.mp4": "談話 [aaaaaaaaaaa].txt",
    }
    anywhere.videos(*named, "A.mp4", "a.final.mp4", "empty.mp4")
    anywhere.write({file: f"shows\r\n{video}\n".encode("utf-16") for video, file in named.items()})
    anywhere.write({"b.txt": "the farther name", "empty.txt": "", "._a.txt": b"\0\5\x16\7"})
    assert anywhere.build().splitlines() == [
        "captions: from text files for 7 of 10 samples",
        "not used: b.txt: its video has a second file of this kind; keep only one",
        "not used: empty.txt: it is empty; write a description of what the video shows",
    ]
    assert anywhere.captions == {video: f"shows {video}" for video in named}


@pytest.mark.parametrize("given", ["a.mp4", "clips.csv", "made.parquet"])
def test_so_it_is_for_one_video_a_list_and_a_manifest(anywhere, given):
    anywhere.videos("a.mp4")
    anywhere.write({"a.txt": "a man", "a.en-US.vtt": "WEBVTT", "other.txt": "x", "clips.csv": "video\na.mp4\n"})
    anywhere.list()
    anywhere.write({"made.parquet": anywhere.manifest.read_bytes()})
    told = anywhere.build(anywhere.folder / given)
    assert anywhere.captions == {"a.mp4": "a man"}
    assert "not used: a.en-US.vtt: subtitles" in told
    assert "other.txt" not in told


def test_a_table_wins(here, run):
    here.videos("a.mp4", "b.mp4", "c.mp4")
    here.write({f"{name}.txt": "of the file" for name in "abc"})
    here.write({"l.csv": "video,Caption\na.mp4,of the list\nb.mp4,\nc.mp4,\n", "t.csv": "source,caption\nb.mp4,later"})
    assert "not used: a.txt: the caption in your table" in here.build(here.folder / "l.csv")
    assert run("captions", here.dataset, "--table", here.folder / "t.csv")[0] == 0
    assert "not used: a.txt, b.txt: the caption in your table" in here.build(here.folder / "l.csv")
    assert here.captions == {"a.mp4": "of the list", "b.mp4": "later", "c.mp4": "of the file"}


def test_the_caption_of_a_copy_goes_to_its_original(here):
    here.write({"a.mp4": "same", "b.mp4": "same", "b.txt": "a man"})
    assert "not used" not in here.build()
    assert here.captions == {"a.mp4": "a man"}


def test_captions_follow_their_files_but_not_a_fault_or_footage_that_is_gone(here):
    here.videos("added.mp4", "edited.mp4", "deleted.mp4", "gone.mp4", "pipe.mp4")
    here.write({f"{name}.txt": "old" for name in ("edited", "deleted", "gone", "pipe")})
    here.build()
    clips = here.clips
    here.write({"added.txt": "new", "edited.txt": "new"})
    for name in ("deleted.txt", "gone.txt", "gone.mp4", "pipe.txt"):
        (here.folder / name).unlink()
    os.mkfifo(here.folder / "pipe.txt")
    assert "not used: pipe.txt: it cannot be read" in here.build()
    found = read_captions(here.dataset, 0)
    texts = {clip.source_key: found[clip.clip_id].text for clip in clips if clip.clip_id in found}
    assert texts == {"added.mp4": "new", "edited.mp4": "new", "gone.mp4": "old", "pipe.mp4": "old"}


def test_a_build_that_began_without_them_reads_none_and_says_so(here):
    here.videos("a.mp4")
    here.write({"a.txt": "a man", "a.info.json": '{"license": "CC0"}'})
    list_footage(here.folder, here.manifest)
    listed = here.manifest.read_bytes()
    told = here.build(config=BuildRecipe().make_config(stored_settings={}).beside)
    assert (here.manifest.read_bytes(), here.captions) == (listed, {})
    assert "not used: a.txt: this build does not read such files" in told
    assert "not used: a.info.json: this build does not read such files" in told


@pytest.mark.parametrize(
    ("text", "seconds", "why"),
    [
        ("1\n00:00:01,000 --> 00:00:03,000\nHello", 5, "times"),
        ("0:00 Intro\r12:30 Questions", 5, "times"),
        ("[00:00] Hello\n[00:03] there", 5, "times"),
        ("Anna: Hello.\nBob: Hi.\nAnna: Welcome.", 5, "transcript"),
        ("Text:  THE BUS WAS LATE AGAIN\r\nConf:  4", 5, "annotations"),
        ("Identity : \tid00001\n\nFRAME \tX \tY\n" + "000100 \t0.41 \t0.22\n" * 3, 5, "annotations"),
        ("0 23750 sil\n23750 29500 bin\n29500 34000 blue", 5, "annotations"),
        ("12,40.5,-3,1e-3", 5, "annotations"),
        ("Disk reference: 62\nChannel: One\nClip start: 14.3 seconds\nDuration: 0.53 seconds", 5, "annotations"),
        ("zxq, 1girl, 1990, 35 mm, f/1.8, 16:9, 24 fps, age 30", 5, None),
        ("Subject: a man\nAge: 30\nHeight: 180 cm\nText: none", 5, None),
        ("[VISUAL]: A man.\n[SPEECH]: Hello.\n[VISUAL]: He nods.\n[SPEECH]: Bye.", 5, None),
        ("Anna on her new book. More at https://example.org", 5, "link"),
        ("The talk covers taxes. " * 20, 600, "a video of 60 s"),
        ("这次演讲的主题是税收。" * 20, 600, "a video of 60 s"),
        ("A man talks. " * 201, 5, "600 words"),
        ("{\\rtf1\\ansi a man}", 5, "RTF"),
        ("zxq_person", 3600, None),
        ("A man in a dark suit talks. " * 50, 20, None),
        ('A man says: "I know you, and you know me." He smiles.', 5, None),
        ("A man's voice says, 'I'm sure you know my name, don't you?'", 5, None),
        ("We see a man. We can see a desk, and you can also see a clock at 10:30.", 5, None),
        ("description: <d>I see you and me</d>\noverall_soundscape: hum\nnon_diegetic_music: N/A", 5, None),
    ],
)
def test_a_transcript_or_a_description_is_no_caption(text, seconds, why):
    reason = find_caption_problem(text, seconds)
    assert why in reason if why else reason is None


def test_beside_a_long_video_a_short_text_is_used_with_a_note_and_a_long_one_is_not(here):
    here.videos("a.mp4", "b.mp4")
    here.write({"a.txt": "zxq_person", "b.txt": "The talk covers taxes. " * 20})
    told = here.build(seconds=600.0)
    assert here.captions == {"a.mp4": "zxq_person"}
    assert "note: a.txt: every sample of this long video" in told
    assert "not used: b.txt: it has over 60 words" in told


def test_a_huge_file_is_not_read_and_costs_only_itself(here):
    here.videos("a.mp4", "b.mp4")
    here.write({"a.txt": "a man", "a.info.json": "{}", "b.txt": "a woman", "b.info.json": '{"license": "CC0"}'})
    for name in ("a.txt", "a.info.json"):
        os.truncate(here.folder / name, 1 << 40)  # no memory holds it
    told = here.build()
    assert (here.captions, [clip.licence for clip in here.clips]) == ({"b.mp4": "a woman"}, ["unknown", "CC0"])
    assert "not used: a.txt: it is larger than 64 KiB" in told
    assert "not used: a.info.json: it is larger than 8 MiB" in told


def info(**fields):
    """As yt-dlp writes it: formats, each with a ``url`` of its own, come first."""
    formats = [{"url": f"https://cdn.example.org/{'x' * 1000}", "license": "not this"}] * 1000
    return json.dumps({"formats": formats, **fields}, ensure_ascii=False)


def test_a_download_gives_its_licence_and_address(anywhere):
    anywhere.videos("a [x].f137.mp4", "b.mp4", "c.mp4", "d.mp4", "e.mp4")
    anywhere.write(
        {
            "a [x].info.json": info(license="by-sa", webpage_url="https://example.org/a"),
            "b.INFO.JSON": info(license=None, webpage_url="https://example.org/b"),
            "c.info.json": info(license=["odd"], webpage_url="https://me:secret@example.org/c"),
            "d.info.json": info(license="CC0")[:-9],
            "e.info.json": "[" * 100_000,
        }
    )
    assert anywhere.build().startswith("not used: d.info.json, e.info.json: it is damaged")
    assert [(clip.licence, clip.labels) for clip in anywhere.clips] == [
        ("by-sa", '{"downloaded_from":"https://example.org/a"}'),
        ("unknown", '{"downloaded_from":"https://example.org/b"}'),
        *[("unknown", None)] * 3,
    ]


def test_the_licence_of_a_list_wins_and_one_that_comes_late_is_listed(here):
    here.videos("a.mp4", "b.mp4")
    here.write({"l.csv": "video,licence,mood\na.mp4,mine,\nb.mp4,,sad\n", "a.info.json": info(license="CC0")})
    assert here.build(here.folder / "l.csv") == ""
    here.write({"b.info.json": info(license="CC0", webpage_url="https://example.org/b")})
    assert here.build(here.folder / "l.csv") == ""
    assert [clip.licence for clip in here.clips] == ["mine", "CC0"]
    assert json.loads(here.clips[1].labels) == {"downloaded_from": "https://example.org/b", "mood": "sad"}


@pytest.fixture
def awkward(here):
    here.videos("a.mp4")
    details = json.dumps({"license": f"{AWKWARD}\ud83d", "webpage_url": f"https://example.org/{AWKWARD}"})
    here.write({"a.txt": AWKWARD, "a.info.json": details})
    here.build()
    return here.dataset


def test_they_stay_text_in_tables_and_on_the_card(awkward, run):
    query = "SELECT caption, licence, labels->>'downloaded_from' AS address FROM ledger"
    address = f"https://example.org/{AS_TEXT}"
    rows = list(csv.reader(io.StringIO(run("audit", "sql", awkward, query, "--csv")[1])))
    assert rows[1:] == [[f"'{AS_TEXT}", f"'{AS_TEXT}", address]]
    update_card(awkward)
    card = MarkdownIt().enable("table").parse((awkward / "README.md").read_text())
    cells = [token.children for token in card if token.type == "inline" and "1+2" in token.content]
    assert [[(part.type, part.content) for part in cell] for cell in cells] == [
        [("text", text)] for text in (AS_TEXT, address, AS_TEXT)
    ]


def test_they_stay_text_on_the_audit_page(awkward, visit, tmp_path):
    write_page(awkward, tmp_path / "audit.html", review=1)
    visit.open(tmp_path / "audit.html")
    assert visit.page.locator(".example .caption").first.text_content() == AS_TEXT
    assert (visit.page.evaluate("window.taken"), visit.page.locator("img[src=x]").count()) == (None, 0)


def exported(here, tmp_path, trainer):
    """A finished export of the samples of a.mp4 and b.mp4, whose captions are "old"."""
    here.videos("a.mp4", "b.mp4")
    here.write({"a.txt": "old", "b.txt": "old"})
    here.list()
    dataset_of(tmp_path, clips=[replace(clip, path=str(tmp_path / "source.mp4")) for clip in here.clips])
    here.build()
    export(here.dataset, out := tmp_path / "export", trainer, 5)
    read_record(out).model_copy(update={"complete": True}).write(out / EXPORT_RECORD_NAME)
    return out


@pytest.mark.parametrize("trainer", ["musubi", "diffsynth", "nemo"])
def test_a_changed_caption_reaches_the_export_as_text_and_no_video_is_cut(here, tmp_path, trainer):
    out = exported(here, tmp_path, trainer)
    videos = {path: path.stat().st_mtime_ns for path in out.rglob("*.mp4")}
    here.write({"a.txt": AWKWARD})
    (here.folder / "b.txt").unlink()
    assert "2 prompts changed" in here.build()
    ids = [clip.clip_id for clip in here.clips]
    if trainer == "musubi":
        (videos_of,) = tomllib.loads((out / "dataset.toml").read_text())["datasets"]
        prompts = [Path(videos_of["video_directory"], f"{each}.txt").read_text() for each in ids]
    elif trainer == "diffsynth":
        prompts = [row["prompt"] for row in json.loads((out / "metadata.json").read_text())]
    else:
        prompts = [json.loads(next(out.rglob(f"{each}.json")).read_text())["caption"] for each in ids]
    assert prompts == [AS_TEXT, "a portrait video of a person"]
    assert len(videos) >= 2
    assert {path: path.stat().st_mtime_ns for path in videos} == videos
    assert read_record(out).complete
    assert "changed" not in here.build()


def test_a_prompt_that_the_user_has_edited_stays(here, tmp_path):
    out = exported(here, tmp_path, "musubi")
    mine, other = (out / f"videos/{clip.clip_id}.txt" for clip in here.clips)
    mine.write_text("mine")
    here.write({"a.txt": "new", "b.txt": "new"})
    assert f"1 prompt that you have edited in the export, such as {mine}" in here.build()
    assert (mine.read_text(), other.read_text()) == ("mine", "new")


def test_unused_files_are_listed_by_kind_in_a_few_lines(here):
    here.videos("a.mp4")
    ours = ["manifest.parquet", "audit.html", "dataset/dataset.json", "dataset/ledger/part-00000.parquet"]
    ours += ["export/export.json", "export/outcomes/part-00000.parquet", "export/videos/1.txt"]
    names = ["a.en.srt", "a.wav", "lone.WAV", "notes.txt", "b.mp4.part", ".DS_Store", ".git/HEAD", "Thumbs.db"]
    names += [*(f"out/{name}" for name in ours), *(f"stills/{n:03}.jpg" for n in range(300))]
    here.write(dict.fromkeys([*names, "x.1", *(f"y.{n}" for n in range(1, 100))], ""))
    neighbours = here.list()
    paired = pq.read_table(here.manifest).append_column("any", pa.array([str(here.folder / "a.wav")]))
    pq.write_table(paired, here.manifest)
    assert [line.partition(";")[0] for line in neighbours.format_lines()] == [
        "not used: a.en.srt: subtitles are not read",
        "not used: b.mp4.part: this download is incomplete",
        "not used: lone.WAV: this audio file matches no video",
        "not used: notes.txt: no video in its folder has the same name",
        "not used: stills/000.jpg, stills/001.jpg and 298 more: images are not read by default",
        "not used: 100 other files (2 .1, 1 .10, 1 .11, 1 .12, 1 .13, 1 .14, …)",
    ]


def test_a_later_run_reads_only_new_and_changed_files(anywhere, monkeypatch):
    anywhere.videos("a.mp4", "b.mp4")
    anywhere.write({"a.txt": "a man", "b.txt": "a boy", "a.info.json": '{"license": "CC0"}', "b.info.json": "{"})
    anywhere.build()
    (anywhere.dataset / "catalogue").mkdir()
    said, read = anywhere.build(), []
    for module in ("captions", "downloads"):
        monkeypatch.setattr(
            f"faceloom.ingest.sidecars.{module}.read_small_file",
            lambda path, most: read.append(path.rpartition("/")[2]) or read_small_file(path, most),
        )
    assert anywhere.build() == said
    assert "b.info.json: it is damaged" in said
    assert ([clip.licence for clip in anywhere.clips], read) == (["CC0", "unknown"], [])
    # The ledger lacks this video, as it lacks one that was taken down.
    anywhere.write({"b.txt": "a lad", "c.mp4": "c", "c.txt": "secret", "c.info.json": '{"license": "secret"}'})
    anywhere.build()
    assert (anywhere.captions, read) == ({"a.mp4": "a man", "b.mp4": "a lad"}, ["c.info.json", "b.txt"])
    stored = str([pq.read_table(path).to_pylist() for path in anywhere.dataset.glob("catalogue/beside-*")])
    assert [word for word in ("a lad", "CC0", "a boy", "secret") if word in stored] == ["a lad", "CC0"]


def test_captions_are_given_to_groups_of_blocks_and_a_copy_in_another_group_gives_its_own(here, monkeypatch):
    for name in ("VOLUME_BLOCKS", "_MIN_VOLUMES_PER_TASK"):
        monkeypatch.setattr(f"faceloom.ingest.sidecars.captions.{name}", 1)
    here.write({"a.JPG": "same", "b.JPG": "b", "b.txt": "a boy", "c.JPG": "same", "c.txt": "a man", "d.JPG": "d"})
    list_footage(here.folder, here.manifest, photos=True)
    rules = ["photo", "photo", "duplicate", "photo"]
    blocks = [[Decision(clip, Rejected(rule, 1, 0))] for clip, rule in zip(here.clips, rules, strict=True)]
    write_whole_dataset(here.dataset, blocks)
    (neighbours := SidecarFiles(here.folder, here.manifest, NEW, is_manifest=False)).apply(here.dataset)
    found = {key: caption and caption.text for (_, key), caption in neighbours.photo_captions.items()}
    assert found == {"a.JPG": "a man", "b.JPG": "a boy", "d.JPG": None}


def test_the_chapters_of_a_download_have_its_licence_and_address(here):
    here.videos(
        "Talk - 001 Intro [abcdefghijk].mp4", "Talk - 002 Q - 100 [x] [abcdefghijk].mp4", "Talk - 003 End [z].mp4"
    )
    here.write({"Talk [abcdefghijk].info.json": '{"license": "CC0", "webpage_url": "https://example.org/talk"}'})
    assert not list(here.list().format_lines())
    assert [clip.licence for clip in here.clips] == ["CC0", "CC0", "unknown"]
    assert "https://example.org/talk" in here.clips[0].labels


def test_the_caption_of_a_photo_follows_its_file(here):
    here.write({"a.JPG": "a", "a.txt": "a man", "b.heic": "b"})

    def read():
        list_footage(here.folder, here.manifest, photos=True)
        if not here.dataset.exists():
            write_whole_dataset(here.dataset, [[Decision(clip, Rejected("photo", 1, 0)) for clip in here.clips]])
        neighbours = SidecarFiles(here.folder, here.manifest, NEW, is_manifest=False, dataset=here.dataset)
        neighbours.apply(here.dataset)
        return {key: caption and caption.text for (_, key), caption in neighbours.photo_captions.items()}

    assert read() == {"a.JPG": "a man", "b.heic": None}
    (here.folder / "a.txt").rename(here.folder / "b.txt")
    assert read() == {"a.JPG": None, "b.heic": "a man"}


def test_a_plan_counts_only_the_captions_that_can_be_used(here):
    here.videos("a.mp4", "b.mp4", "c.mp4")
    here.write({"a.txt": "A man talks.", "b.txt": "A very long caption. " * 200, "c.txt": "word " * 20_000})
    plan = "\n".join(here.list().format_plan_lines())
    assert "captions: 1 video has a text file" in plan
    assert "b.txt: it has over 600 words" in plan
    assert "c.txt: it is larger than 64 KiB" in plan
