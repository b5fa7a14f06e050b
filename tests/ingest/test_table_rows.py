"""A row of a user's table reaches only the footage that it describes, as a caption and as a column alike."""

from dataclasses import replace

import pytest

from faceloom.curation.accounting.stretches import Stretch
from faceloom.curation.ledger import Decision
from faceloom.curation.manifest.clips import Clip
from faceloom.curation.rules.outcome import Kept, Rejected
from faceloom.errors import UserError
from faceloom.features.columns.table import join_table
from faceloom.shards.dataset import DatasetRecord, Revision
from tests.curation.ledgers import write_whole_dataset
from tests.ingest.user_tables import column, read_captions, table


def cut(clip, *spans, length_s=None, face_track=0):
    """Return the ledger rows of a clip with a sample in each span."""
    clips = [clip, *(replace(clip, t0_s=start, t1_s=end) for start, end in spans[1:])]
    stretches = [
        Stretch(face_track, *span, "kept", None, sample=sample.clip_id)
        for sample, span in zip(clips, spans, strict=True)
    ]
    if length_s:
        stretches.append(Stretch(face_track, spans[-1][1], length_s, "unused", "leftover"))
    further = [Decision(sample, Kept(), of_clip=clip.clip_id, window=1, lane=face_track) for sample in clips[1:]]
    return [Decision(clip, Kept(), stretches=stretches, lane=face_track), *further]


def keep(dataset, root, *keys, **fields):
    return [Decision(Clip(dataset, key, f"{root}/{key}", **fields), Kept()) for key in keys]


LONG = Clip("set", "long.mp4", "/long.mp4")
PANEL = Clip("set", "panel.mp4", "/panel.mp4")
LEDGERS = {
    "months": [*keep("jan", "/d/jan/videos", "001.mp4", "003.mp4"), *keep("feb", "/d/feb/videos", "001.mp4")],
    "january": keep("videos", "/d/jan/videos", "001.mp4", "003.mp4", "10001.mp4"),
    "parts": [*keep("one", "/d/jan/part1", "a.mp4"), *keep("two", "/d/feb/part1", "b.mp4")],
    "actors": keep("set", "/d/set", "Actor_01/001.mp4", "Actor_01/002.mp4", "Actor_02/001.mp4"),
    "hosts": keep("set", "/home/anna/set", "anna/interview.mp4", "bob/speech.mp4"),
    "named": [*keep("set", "/d", "a.mp4", person_id="Anna"), *keep("set", "/d", "b.mp4", person_id="Bob")],
    "train": keep("train", "/data/train", "001.mp4", "002.mp4"),
    "below_train": keep("videos", "/data/train/videos", "a.mp4", "b.mp4"),
    "splits": [*keep("train", "/data/train", "001.mp4", "002.mp4"), *keep("test", "/data/test", "003.mp4")],
    "disks": [*keep("set", "/mnt/disk1/set", "a.mp4", "b.mp4"), *keep("set", "/mnt/disk2/set", "c.mp4")],
    "disk_each": [*keep("jan", "/mnt/disk1/videos", "a.mp4"), *keep("feb", "/mnt/disk2/videos", "b.mp4")],
    "home_each": [*keep("jan", "/home/jan", "a.mp4"), *keep("feb", "/home/feb", "b.mp4")],
    "disk_namesakes": [*keep("disk1", "/disk1", "001.mp4", "002.mp4"), *keep("disk2", "/disk2", "001.mp4")],
    "disk_keys": keep("mnt", "/mnt", "disk1/001.mp4", "disk1/002.mp4", "disk2/001.mp4"),
    "long": [
        *cut(LONG, (0, 4.1), (4.1, 8.2), length_s=8.6),
        Decision(Clip("set", "twin.mp4", "/twin.mp4", duplicate_of="long.mp4"), Rejected("duplicate", 1, 0)),
    ],
    "panel": [
        *cut(replace(PANEL, person_id="Anna", box=(0, 0, 0.5, 1)), (0, 4)),
        *cut(replace(PANEL, person_id="Bob", box=(0.5, 0, 1, 1)), (0, 4)),
    ],
}


@pytest.fixture
def make(tmp_path):
    def make_dataset(name):
        write_whole_dataset(tmp_path / "dataset", [LEDGERS[name]])
        return tmp_path / "dataset"

    return make_dataset


@pytest.mark.parametrize(
    ("ledger", "text", "expected", "note"),
    [
        ("months", "dataset,source_key,{}\njan,001.mp4,a\nfeb,001.mp4,b", "a-b", ""),
        ("months", "Corpus,video,{}\nFeb,003.mp4,a\nFeb,001,b", "--b", "has the Corpus 'Feb', unlike 'jan/003.mp4'"),
        (
            "months",
            "video,{}\n/old/feb/videos/001.mp4,a\n/old/feb/videos/003.mp4,b",
            "--a",
            "different folder from 'jan/003",
        ),
        ("months", "video,{}\nD:\\feb\\raw2\\003.mp4,a\nD:\\jan\\raw2\\001.mp4,b", "b--", "different folder"),
        ("months", "folder,video,{}\n/old/feb/videos,001.mp4,a\n/old/feb/videos,003.mp4,b", "--a", "has the folder"),
        ("january", "video,{}\n/old/jan/videos/001.mp4,a\n/old/feb/videos/003.mp4,b", "a--", "different folder"),
        ("january", "dataset,video,{}\njan,001.mp4,a\nfeb,001.mp4,b\nfeb,002.mp4,c", "a--", "has the dataset 'feb'"),
        ("actors", "actor,video,{}\nActor_02,001.mp4,a\nActor_02,002.mp4,b", "--a", "unlike 'set/Actor_01/002.mp4'"),
        ("actors", "folder,video,{}\nactor 1,001.mp4,a\nActor_03,002.mp4,b", "a--", "has the folder 'Actor_03'"),
        ("panel", "person,video,{}\nBob,panel.mp4,b", "-b", ""),
        ("panel", "person,video,{}\n,panel.mp4,a\nBob,panel.mp4,b", "ab", ""),
        # Nothing shows that these rows mean other videos.
        (
            "january",
            "video,{}\n/mnt/old/001.mp4,a",
            "a--",
            "line 2 has '/mnt/old', and was matched to 'videos/001.mp4'",
        ),
        ("january", "video,{}\n/data/clips/001.mp4,a\nvideos/003.mp4,b", "ab-", ""),
        ("january", "video,{}\n/old/jan/001.mp4,a\n/mnt/disk/003.mp4,b", "ab-", "was not used for 1 row"),
        ("hosts", "speaker,video,{}\nbob,interview.mp4,a\nbob,speech.mp4,b", "ab", "'speaker' was not used for 1 row"),
        ("actors", "actor,video,{}\nActor_02,Actor_01/002.mp4,a", "-a-", "'actor' was not used"),
        ("actors", "who,video,{}\nActor_02,002.mp4,a", "-a-", "the column 'who' was not used"),
        # A dataset fits or it does not.
        ("splits", "dataset,video,{}\ntrain,001,a\ntest,002,b", "a--", "rename the column 'dataset'"),
        # A file may move between disks, unless they stand for corpora or tell files apart.
        ("disks", "video,{}\n/mnt/disk2/set/b.mp4,b\n/mnt/disk2/set/c.mp4,c", "-bc", "was not used for 1 row: line 2"),
        ("home_each", "video,{}\n/home/feb/a.mp4,a\n/home/feb/b.mp4,b", "-b", "different folder"),
        ("disk_namesakes", "video,{}\n/disk2/001.mp4,a\n/disk2/002.mp4,b", "--a", "different folder"),
        ("disk_namesakes", "folder,video,{}\ndisk2,001.mp4,a\ndisk2,002.mp4,b", "--a", "has the folder 'disk2'"),
        ("disk_keys", "folder,video,{}\ndisk2,001.mp4,a\ndisk2,002.mp4,b", "--a", "has the folder 'disk2'"),
        # Times.
        ("long", "video,start,end,{}\nlong,0,4,a", "a-", ""),
        ("long", "video,start_s,end_s,{}\nlong,0,100,a", "aa", ""),
        ("long", "video,start,end,{}\nlong,0,4.2,a\nlong,4.2,8.6,b", "ab", ""),
        ("long", "video,start,end,{}\nlong,0,5,a", "a-", "1 sample matched no row"),
        ("long", "video,start,end,{}\nlong,,,a\nlong,4,,b", "ab", ""),
        ("long", "video,start,end,{}\nlong,0,8.6,a\nlong,4,8.3,b", "ab", ""),
        ("long", "video,start,end,{}\nlong,5,6,a\nlong,8.3,8.6,b", "-a", "1 row whose time range contains no sample"),
        ("long", "video;Start (ms);End (ms);{}\nlong;4000;8500;a", "-a", ""),
        ("long", "video,begin,duration,{}\nlong,0:04,4.5s,a", "-a", ""),
        ("long", "video,start_frame,end_frame,fps,{}\nlong,100,200,25,a", "-a", ""),
        ("long", "video,timestamp,{}\nlong,0:04-0:08,a", "-a", ""),
        ("long", "video,t0_s,t1_s,{}\ntwin.mp4,4,8,a", "-a", ""),
        ("long", "video,start,end,{}\nlong,61.2,69.8,a", "aa", "the file was cut from"),
        ("long", "video,start_frame,end_frame,{}\nlong,0,100,a", "aa", "the column 'start_frame' was not used"),
        ("long", "video,start,end,{}\nlong,2024-01-02,2024-01-03,a", "aa", "the column 'start' was not used"),
        ("long", "video,duration,{}\nlong,3,a", "aa", ""),
        # Leading zeros.
        ("january", "video,{}\n1,a\n3.0,b\n10001,c", "abc", ""),
        ("actors", "actor,video,{}\nActor_02,1,a", "--a", ""),
    ],
)
def test_a_row_reaches_what_it_describes(make, ledger, text, expected, note):
    root = make(ledger)
    captions, caption_notes = read_captions(root, text)
    result = join_table(root, table(root, text.format("mine")), columns=["mine"], skip_unknown=True)
    assert captions == "".join(value or "-" for value in column(root, "mine")) == expected
    for notes in (caption_notes, "\n".join(result.notes)):
        assert note in notes if note else not notes


@pytest.mark.parametrize(
    ("ledger", "text", "expected", "note"),
    [
        ("months", "dataset,video,{}\njan,001.mp4,a\nmar,003.mp4,b", "a--", "has the dataset 'mar'"),
        ("january", "dataset,video,{}\njan,001.mp4,a\nfeb,001.mp4,b\nfeb,003.mp4,c", "a--", "has the dataset 'feb'"),
        ("train", "dataset,video,{}\ntrain,001.mp4,a\ntest,002.mp4,b", "a-", "rename the column 'dataset'"),
        ("below_train", "dataset,video,{}\nTrain,a,a\nvalidation,b,b", "a-", "rename the column 'dataset'"),
        ("train", "dataset,video,{}\ntrain,001,a\ntest,001,b\ntest,002,c", "a-", "rename the column 'dataset'"),
        ("train", "dataset,video,{}\ntrain,001,a\nHDTF,002,b", "a-", "rename the column 'dataset'"),
        ("parts", "video,{}\n/old/feb/part1/a.mp4,a\n/old/feb/part1/b.mp4,b", "-b", "different folder"),
        ("disk_each", "video,{}\n/mnt/disk2/videos/a.mp4,a\nb,b", "-b", "remove '/mnt/disk2/videos/' from the paths"),
        ("disk_each", "folder,video,{}\n/mnt/disk2/videos,a,a\n/mnt/disk2/videos,b,b", "-b", "has the folder"),
        ("named", "speaker,video,{}\nbob,a.mp4,a\nbob,b.mp4,b", "-b", "has the speaker 'bob'"),
        ("long", "video,start,end,{}\nlong,5,6,a\nlong,20,24,b", "-a", "starts at 20 s, but 'long.mp4' ends at 8.6 s"),
        ("january", "video,{}\n1.mp4,a\n003,b", "-b-", "'001.mp4' in its leading zeros"),
    ],
)
def test_a_near_miss_gives_no_caption_and_is_never_skipped_as_unknown(make, ledger, text, expected, note):
    root = make(ledger)
    captions, notes = read_captions(root, text)
    assert captions == expected
    assert note in notes
    with pytest.raises(UserError, match=note):
        join_table(root, table(root, text.format("mine")), columns=["mine"], skip_unknown=True)


def test_other_doubts_do_not_hide_an_excluded_row(make):
    captions, notes = read_captions(make("months"), "dataset,video,{}\njan,3.mp4,a\nfeb,003.mp4,b\njan,001,c")
    assert captions == "c--"
    assert "rename the column 'dataset'" in notes


@pytest.mark.parametrize("rows", ["HDTF,001.mp4,a", "feb,001.mp4,a", "x,001.mp4,a\ny,001.mp4,b", "feb,001,a\n,003,b"])
def test_a_table_whose_datasets_never_fit_is_refused_until_the_column_is_renamed(make, rows):
    root = make("january")
    text = f"dataset,video,{{}}\n{rows}"
    with pytest.raises(UserError, match="rename the column 'dataset'"):
        read_captions(root, text)
    with pytest.raises(UserError, match="rename the column 'dataset'"):
        join_table(root, table(root, text.format("mine")), columns=["mine"], skip_unknown=True)
    assert read_captions(root, f"origin,video,{{}}\n{rows.splitlines()[0]}")[0] == "a--"


@pytest.mark.parametrize(
    ("heading", "word", "fitting_word"), [("speaker", "zoe", "anna"), ("folder", "february", "set")]
)
def test_a_person_or_a_folder_fits_or_it_does_not(make, heading, word, fitting_word):
    root = make("named")
    with pytest.raises(UserError, match=f"rename the column '{heading}'"):
        read_captions(root, f"video,{heading},{{}}\na.mp4,{word},a\nb.mp4,,b")
    assert read_captions(root, f"video,{heading},{{}}\na.mp4,{fitting_word},a\nb.mp4,{word},b")[0] == "a-"


def write_two_folders(tmp_path, here, there, separator, *, has_namesake=False):
    """Write a dataset of two videos in ``here``, and return it with a table that has the second one in ``there``.

    Args:
        separator: A slash gives paths, and a comma gives a column of folders.
    """
    write_whole_dataset(root := tmp_path / "set", [keep(here.rpartition("/")[2], here, "001.mp4", "002.mp4")])
    rows = [(here, "001.mp4,a"), (there, "002.mp4,b"), *[(there, "001.mp4,c")] * has_namesake]
    return root, "\n".join(["folder," * (separator == ",") + "video,{}", *map(separator.join, rows)])


@pytest.mark.parametrize("separator", ["/", ","])
@pytest.mark.parametrize(
    ("here", "there"),
    [
        ("/mnt/disk1", "/mnt/disk2"),
        ("/home/user1", "/home/user2"),
        ("/Users/anna/videos", "/Users/bob/videos"),
        ("/lab/node01/videos", "/lab/node02/videos"),
        ("/data1/videos", "/data2/videos"),
        ("/mnt/ssd/clips", "/mnt/hdd_4TB/clips"),
    ],
)
def test_a_file_that_has_moved_between_disks_machines_or_homes_keeps_its_row(tmp_path, here, there, separator):
    captions, notes = read_captions(*write_two_folders(tmp_path, here, there, separator))
    assert captions == "ab"
    assert f"line 3 has {there!r}, and was matched to" in notes


@pytest.mark.parametrize(("separator", "expected"), [("/", "ab"), (",", "a-")])
def test_an_unknown_folder_excludes_a_video_in_a_column_but_not_in_a_path(tmp_path, separator, expected):
    captions, notes = read_captions(*write_two_folders(tmp_path, "/mnt/disk1/videos", "/mnt/disk2/old", separator))
    assert captions == expected
    assert "'/mnt/disk2/old'" in notes


@pytest.mark.parametrize("separator", ["/", ","])
@pytest.mark.parametrize(
    ("here", "there", "has_namesake"),
    [
        ("/mnt/part1", "/mnt/part2", False),
        ("/mnt/disk1/jan/videos", "/mnt/disk1/feb/videos", False),
        ("/home/anna/Actor_01", "/home/anna/Actor_02", False),
        ("/mnt/study/user1", "/mnt/study/user2", False),
        ("/d/observer1", "/d/observer2", False),
        ("/mnt/disk1", "/mnt/disk2", True),
    ],
)
def test_a_row_of_another_folder_is_used_only_after_the_advised_change(tmp_path, here, there, has_namesake, separator):
    root, text = write_two_folders(tmp_path, here, there, separator, has_namesake=has_namesake)
    captions, notes = read_captions(root, text)
    assert captions == "a-"
    if separator == "/":
        assert f"remove '{there}/' from the paths" in notes
        text = text.replace(f"{there}/", "")
    else:
        assert "rename the column 'folder'" in notes
        text = text.replace("folder", "origin")
    assert read_captions(root, "\n".join(text.splitlines()[:3]))[0] == "ab"


def test_a_column_of_splits_called_dataset_is_not_dropped(make):
    path = table(root := make("train"), "video,dataset\n001.mp4,train\n002.mp4,test")
    with pytest.raises(UserError, match="rename the column 'dataset'"):
        join_table(root, path, skip_unknown=True)
    join_table(root, table(root, path.read_text().replace("dataset", "split")))
    assert column(root, "split") == ["train", "test"]


@pytest.mark.parametrize(
    ("ledger", "text", "message"),
    [
        ("long", "video,start,end,{}\nlong,0,4,a\nlong,0,4,b", "line 2; remove one of them"),
        ("long", "video,start_frame,{}\nlong,0,a\nlong,99,b", "'start_frame' is not used to distinguish rows"),
        ("january", "speaker,video,{}\nx,001.mp4,a\ny,001.mp4,b", "'speaker' is not used to distinguish rows"),
        ("january", "folder,video,{}\nx,001.mp4,a\ny,001.mp4,b", "no row's folder fits"),
        ("long", "video,start,end,{}\nlong,0,100,a", "line 2: the row reaches 100 s, .*start_frame and end_frame"),
        ("long", "video,start,end,{}\nlong,0,4,a\nlong,5,4,b", "line 3, column end: '4' is before"),
        ("long", "video,start,end,{}\nlong,0,4,a\nlong,4,late,b", "line 3, column end: 'late' is not a number"),
    ],
)
def test_a_contradiction_or_a_bad_time_is_refused(make, ledger, text, message):
    root = make(ledger)
    with pytest.raises(UserError, match=message):
        read_captions(root, text)
    with pytest.raises(UserError, match=message):
        join_table(root, table(root, text.format("mine")), columns=["mine"])


def test_a_list_with_datasets_adds_one_column(make):
    join_table(root := make("months"), table(root, "dataset,source_key\nfeb,001.mp4", "exam.csv"))
    assert column(root, "exam") == [None, None, True]


def test_a_caption_that_a_line_break_has_cut_is_refused(make):
    with pytest.raises(UserError, match=r"line 3: .*a line break has split"):
        read_captions(make("january"), "video,{}\n001,A man\nsmiles.\n003,b")


@pytest.mark.parametrize("text", ["001.mp4 1\r\n003.mp4 0\r\n", "001\t1\n003\t0", "1 1\n3 0"])
def test_a_labelled_list_marks_its_videos_whatever_their_label(make, text):
    join_table(root := make("january"), table(root, text, "test.txt"))
    assert column(root, "test_label") == [1, 0, None]
    assert column(root, "source_key", where="NOT with_copies(test)") == ["10001.mp4"]


def test_a_space_in_a_name_does_not_begin_a_label(tmp_path):
    write_whole_dataset(root := tmp_path / "set", [keep("set", "/d", "take 1.mp4", "take.mp4")])
    join_table(root, table(root, "take 1\ntake 2", "test.txt"), skip_unknown=True)
    assert column(root, "test") == [True, None]


def test_an_object_of_splits_adds_a_column(make):
    root = make("january")
    join_table(root, table(root, '{"version": 2,\n"train": ["001", 10001],\n"val": [], "test": ["003"]}', "s.json"))
    assert column(root, "split") == ["train", "test", "train"]


@pytest.mark.parametrize(
    ("heading", "recut", "expected"),
    [("clip_id", True, [True, None, None]), ("of_clip", True, [True, True, True]), ("clip_id", False, [None] * 3)],
)
def test_an_id_reaches_the_samples_that_have_replaced_it_in_a_cut(tmp_path, heading, recut, expected):
    old_rows = cut(LONG, (0, 4), (4, 8))
    first, second = cut(replace(LONG, revision=1), (0.5, 4.5), (5, 9))
    (other_face,) = cut(replace(LONG, revision=1, t0_s=0.4, t1_s=4.4), (0.4, 4.4), face_track=1)
    new_rows = [first, second, replace(other_face, of_clip=first.clip.clip_id, window=2)]
    write_whole_dataset(root := tmp_path / "set", [old_rows, new_rows])
    revision = Revision(replaced=tuple(row.clip.clip_id for row in old_rows), parts=(0,), recut=recut)
    DatasetRecord.load(root).model_copy(update={"revisions": (revision,)}).save(root)
    result = join_table(root, table(root, f"{heading}\n{LONG.clip_id}", "exam.csv"))
    assert column(root, "exam")[2:] == expected
    assert ("have been replaced" in "".join(result.notes)) == (not recut)


def test_a_test_list_whose_times_are_frames_is_refused(make):
    root = make("long")
    with pytest.raises(UserError, match=r"line 2.* reaches 200 s, but its video ends at 8\.6 s.*start_frame"):
        join_table(root, table(root, "video,start,end,split\nlong,25,200,test"), columns=["split"])
    with pytest.raises(UserError, match=r"line 2.* starts at 25 s, but 'long\.mp4' ends at 8\.6 s; write the times in"):
        join_table(root, table(root, "video,start,end,split\nlong,25,40,test"), columns=["split"])
