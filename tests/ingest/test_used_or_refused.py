"""A user's list or captions are used as they were meant, or are refused before any work."""

import zipfile

import pytest

from faceloom.curation.ledger import Decision
from faceloom.curation.manifest.clips import Clip
from faceloom.curation.manifest.survey import use_listing_cache
from faceloom.curation.rules.outcome import Kept
from faceloom.errors import UserError
from faceloom.ingest.corpora.video_list import entries
from tests.curation.ledgers import write_whole_dataset
from tests.ingest.sidecar_projects import BEGUN, NEW, Published

POINT_OF_VIEW = '"A woman leans towards you, smiles at you and holds your gaze."'
SPLITS = "video,speaker,Dataset\na.mp4,1,train\nb.mp4,1,dev"


@pytest.fixture
def here(tmp_path):
    project = Published(tmp_path, tmp_path / "set")
    project.videos("a.mp4", "b.mp4")
    return project


def list_clips(here, text, *columns, name="show.csv", dataset=None):
    here.write({name: text})
    with use_listing_cache(dataset):
        return [entry for entry in entries(here.folder / name, columns) if isinstance(entry, Clip)]


@pytest.mark.parametrize(
    ("name", "content", "cause"),
    [
        ("metadata.csv", "file_name,text\r\na.mp4,In a café.\r\n".encode("cp1252"), "line 2.* not Unicode"),
        ("metadata.csv", f"file_name,text\na.mp4,{POINT_OF_VIEW}", "rename it to caption"),
        ("metadata.csv", "film,caption\na.mp4,A man talks.", "no header"),
        ("metadata.csv", "file_name,text\nclip_a.mp4,A man talks.", "names one of the videos"),
        ("metadata.csv", "video,start,end,text\na.mp4,0,4,x\na.mp4,4,8,y", "segments"),
        ("metadata.json", '[{"file_name": "a.mp4", "text": "A man talks."},', "JSON"),
        ("metadata.json", '{"clip_a.mp4": "A man talks."}', "names one of the videos"),
        ("../metadata.csv", 'file_name,text\nset/a.mp4,"A man talks.', "a quote"),
        ("captions.csv", "a.mp4,A man talks.", "no header"),
        ("a.txt", "In a café.".encode("cp1252"), "not Unicode"),
    ],
)
def test_captions_that_cannot_be_used_stop_the_listing(here, name, content, cause):
    here.write({name: content})
    with pytest.raises(UserError, match=f"{name} cannot be used: .*{cause}"):
        here.list(here.folder, NEW)
    if name != "a.txt":
        here.list(here.folder, BEGUN)


@pytest.mark.parametrize(
    ("name", "content"),
    [
        ("metadata.csv", "file_name,speaker\na.mp4,anna"),
        ("metadata.csv", "file_name,speaker\na.mp4,José".encode("cp1252")),
        ("metadata.csv", f"file_name,transcript\na.mp4,{POINT_OF_VIEW}"),
        ("metadata.csv", "file_name,title,description\na.mp4,My talk,Subscribe to the channel"),
        ("metadata.csv", "file_name,text\n"),
        ("metadata.json", '{"name": "talks", "description": "Some talks.", "version": 2}'),
        ("metadata.json", '{"title": "Interviews", "license": "CC-BY-4.0"}'),
        ("metadata.json", '{"description": "Interviews from 2024", "version": 1}'),
        ("metadata.json", '{"info": {"description": "Interviews from 2024"}, "license": {"url": "none"}}'),
        ("../metadata.json", '{"title": "Interviews",}'),
        ("test/metadata.csv", "file_name,text\nc.mp4,A man talks."),
        ("../prompts.csv", "prompt\nA man talks."),
        ("../metadata.csv", "file_name,text\nother/c.mp4,A man talks."),
    ],
)
def test_a_table_without_captions_for_these_videos_is_no_error(here, name, content):
    here.write({name: content})
    assert here.read({})[0] == [None, None]


def test_a_large_table_stops_the_listing_only_within_the_footage(here, monkeypatch):
    monkeypatch.setattr("faceloom.ingest.sidecars.metadata._MAX_JSON_MIB", 0)
    assert here.read({"../metadata.json": "[]"})[0] == [None, None]
    with pytest.raises(UserError, match="larger than"):
        here.read({"metadata.json": "[]"})


def test_an_unusable_table_stops_the_listing_only_if_a_video_loses_its_caption(here):
    here.write({"metadata.csv": "video,start,end,text\na.mp4,0,4,x\na.mp4,4,8,y"})
    assert here.read({"subset.csv": "video,caption\na.mp4,A man.\nb.mp4,"}, "subset.csv")[0] == ["A man.", None]
    with pytest.raises(UserError, match="segments"):
        here.read({"subset.csv": "video,caption\na.mp4,\nb.mp4,A man."}, "subset.csv")
    here.write({"a.txt": "A man."})
    here.list(here.folder / "subset.csv", NEW)


def test_a_column_dataset_is_a_label_unless_it_is_declared_or_in_a_manifest(here):
    clips = list_clips(here, SPLITS)
    assert [(clip.dataset, clip.person_id) for clip in clips] == [("show", "1")] * 2
    assert [clip.labels for clip in clips] == ['{"Dataset":"train"}', '{"Dataset":"dev"}']
    assert [clip.dataset for clip in list_clips(here, SPLITS, "dataset=dataset")] == ["train", "dev"]
    assert [clip.dataset for clip in list_clips(here, "dataset,source_key,path\nhdtf,k,a.mp4")] == ["hdtf"]


@pytest.mark.parametrize("name", ["show.csv", "train.csv"])
@pytest.mark.parametrize("columns", [["dataset=dataset"], []])
def test_a_begun_build_keeps_its_ids_however_it_read_the_column_dataset(here, name, columns):
    begun = list_clips(here, SPLITS, *columns, name=name)
    write_whole_dataset(here.dataset, [[Decision(clip, Kept()) for clip in begun]])
    assert list_clips(here, SPLITS, name=name, dataset=here.dataset) == begun


def test_whole_numbers_need_a_unit_if_their_video_cannot_be_checked(here):
    with zipfile.ZipFile(here.folder / "part.zip", "w") as archive:
        archive.writestr("talk.mp4", "talk")
    header = "video,start,end\npart.zip!/talk.mp4,"
    with pytest.raises(UserError, match=r"line 2: .* a column fps and .*start=start_frame.*start=start_s"):
        list_clips(here, f"{header}0,100")
    for times, columns, end_s in [("0,100", ["start=start_s", "end=end_s"], 100), ("0,1:40", [], 100), ("2,9", [], 9)]:
        assert [clip.t1_s for clip in list_clips(here, header + times, *columns)] == [end_s]
