"""A condition means what it says, and the advice of each refusal works."""

import re
import shlex

import pyarrow as pa
import pytest

import faceloom
from faceloom.curation.ledger import Decision
from faceloom.curation.manifest.clips import Clip
from faceloom.curation.rules.outcome import Rejected
from faceloom.errors import UserError
from faceloom.exports.plan import plan_resumed_export
from faceloom.features.columns.table import join_table
from faceloom.managing.repack import repack
from faceloom.shards.query.selection import parse_sample_quota
from faceloom.shards.query.vocabulary import Vocabulary, list_people
from faceloom.shards.query.where import filter_rows
from faceloom.shards.side_tables.people import read_people, write_people
from faceloom.shards.side_tables.reviewed_people import PRE_REVIEW_COLUMNS, REVIEWED_COLUMN, SPLIT_OFF_COLUMN
from faceloom.takedown.findings import Request
from tests.duplicates.copied_videos import CAMERA, OTHER, PROXY, built, video
from tests.exports.empty_exports import export
from tests.ingest.user_tables import table
from tests.shards.casts import Role, cast, in_file, scene
from tests.takedown.datasets import take

EVERYBODY = {"anna", "bea", "nameless", "nobody"}


def listed(name, dataset="set", **fields):
    role = Role(f"p-{dataset}-{name}", name=f"{dataset}/{name}")
    return scene(name, role, dataset=dataset, person_id=name, **fields)


def make_people(root, *more):
    return cast(root, listed("anna"), listed("bea"), scene("nameless", Role("p3")), scene("nobody", Role(None)), *more)


@pytest.fixture(scope="module")
def talks(tmp_path_factory):
    return make_people(tmp_path_factory.mktemp("conditions") / "talks", scene("faceless", person_id="gus"))


def select(roots, where, **options):
    return set(faceloom.open(roots).samples(["source_key"], where=where, **options)["source_key"].to_pylist())


def refuse(roots, where, **options):
    with pytest.raises(UserError) as error:
        select(roots, where, **options)
    return str(error.value)


@pytest.mark.parametrize(
    ("is_bea", "is_not_bea"),
    [
        ("person_name = 'bea'", "person_name <> 'bea'"),
        ("'bea' = Person", "NOT person = 'bea'"),
        ("person_name = 'set/bea'", "ledger.person != 'p-set-bea'"),
        ("person IN ('bea', 'gus')", "person_name NOT IN ('set/bea')"),
        ("person IS NOT DISTINCT FROM 'bea'", "person_name IS DISTINCT FROM 'bea'"),
        ("person_name LIKE 'be%'", "person_name NOT ILIKE 'BEA'"),
        ("upper(person_name) = 'BEA'", "coalesce(person_name, 'none') <> 'bea'"),
        ("person = ANY(['bea'])", "person <> ALL(['bea'])"),
        ("person_name IN ['bea']", "NOT with_copies(person = 'bea')"),
        ("person IN (SELECT 'bea')", "source_key <> 'person = ''x''' AND person <> 'bea' -- person = 'y'"),
    ],
)
def test_a_name_selects_its_person_and_its_negation_everybody_else(talks, is_bea, is_not_bea):
    assert select(talks, is_bea) == {"bea"}
    assert select(talks, is_not_bea) == EVERYBODY - {"bea"}


def test_other_uses_of_the_columns_keep_their_meaning(talks):
    assert select(talks, "person_name IS NULL") == {"nameless", "nobody"}
    assert select(talks, "coalesce(person_name, 'none') = 'none'") == {"nameless", "nobody"}
    assert select(talks, "length(person_name) = 3") == set()
    assert select(talks, "contains(person_name, 'nn')") == {"anna"}
    assert select(talks, "person_name LIKE 'zo%'") == set()


@pytest.mark.parametrize("typo", ["Bea", "beaa", "list/bea"])
def test_an_unknown_name_is_refused_with_a_name_that_works(talks, tmp_path, typo):
    advice = re.search(r"write ('.*?')", refuse(talks, f"person_name <> '{typo}'"))[1]
    assert select(talks, f"person_name <> {advice}") == EVERYBODY - {"bea"}
    with pytest.raises(UserError, match="nobody has"):
        repack(talks, tmp_path / "out", 9, where=f"person NOT IN ('anna', '{typo}')")


def test_a_name_that_lists_or_a_reviewer_share_is_refused_with_each_meaning(tmp_path):
    other_beas = scene("later", Role("p8", name="feb/bea"), dataset="feb"), scene("named", Role("p9", name="bea"))
    root = make_people(tmp_path / "set", *other_beas)
    choices = refuse(root, "person_name <> 'bea'").rpartition(": ")[2]
    assert [select(root, f"person_name = {choice}") for choice in choices.split(", ")] == [
        {"later"},
        {"named"},
        {"bea"},
    ]
    assert select(root, f"person_name NOT IN ({choices})") == EVERYBODY - {"bea"}
    assert select(root, "person_name = 'anna'") == {"anna"}


def test_a_listed_name_still_excludes_somebody_whom_a_reviewer_has_renamed(tmp_path):
    people = read_people(root := make_people(tmp_path / "set"))
    for name, former_name in PRE_REVIEW_COLUMNS.items():
        people = people.append_column(former_name, people[name])
    people = people.append_column(REVIEWED_COLUMN, pa.array([False, True, False]))
    people = people.append_column(SPLIT_OFF_COLUMN, pa.array([False] * 3))
    names = pa.array(["set/anna", "Beatrice", None])
    write_people(root, people.set_column(people.column_names.index("person_name"), "person_name", names))
    assert select(root, "person_name <> 'bea'") == select(root, "person <> 'Beatrice'") == EVERYBODY - {"bea"}


def test_a_script_may_go_on_excluding_a_name_that_was_taken_down(tmp_path):
    take([root := make_people(tmp_path / "set")], Request(persons=("bea",)))
    assert select(root, "person <> 'bea'") == select(root, "person_name <> 'set/bea'") == EVERYBODY - {"bea"}
    assert "nobody has" in refuse(root, "person <> 'ana'")


@pytest.mark.parametrize("selection", [None, parse_sample_quota(take="9samples")], ids=["all", "amount"])
def test_an_export_outlives_the_person_in_its_condition(tmp_path, selection):
    root = make_people(tmp_path / "set")
    with pytest.raises(UserError, match="nobody has"):
        export(root, where="person <> 'p4'", selection=selection)
    videos, _ = export(root, where="person <> 'p3'", selection=selection)
    assert len(videos) == 3

    take([root], Request(sources=("nameless",)))
    assert "nobody has" in refuse(root, "person <> 'p3'")
    assert export(root, where="person <> 'p3'", selection=selection)[0] == videos
    assert plan_resumed_export(root, tmp_path / "export").finished
    with pytest.raises(UserError, match="nobody has"):
        export(root, where="person <> 'p4'", selection=selection)


def test_the_table_of_an_export_knows_bare_names():
    rows = pa.table({"person": ["p1", "p2", ""], "person_name": ["set/bea", "", ""]})
    vocabulary = Vocabulary(list_people(*rows.columns))
    assert filter_rows(rows, "person_name <> 'bea'", vocabulary, "") == rows[1:]
    with pytest.raises(UserError, match="write 'set/bea'"):
        filter_rows(rows, "person <> 'beaa'", vocabulary, "")


@pytest.mark.parametrize(
    ("where", "others"),
    [
        ("source_key NOT LIKE '%proxy%'", {"other.mp4", "exam.mp4"}),
        ("split = 'train' -- The copies disagree.", {"other.mp4"}),
        ("NOT with_copies(split = 'exam') AND source_key <> 'a_proxy.mp4' AND t0_s >= 0", {"other.mp4"}),
    ],
)
def test_both_corrections_of_a_condition_that_splits_duplicates_work(tmp_path, where, others):
    root = built(tmp_path / "set", CAMERA, PROXY, OTHER, video("exam.mp4", (32, 40), (33,)))
    join_table(root, table(root, "video,split\na_proxy,test\nother,train\ncamera,train\nexam,exam"))
    without_duplicates, only_files = re.findall(r"write: (.*)", refuse(root, where))
    assert select(root, without_duplicates) == others
    assert select(root, only_files) == {"camera.mp4", *others}
    assert "clip_id" not in without_duplicates
    assert "ignore_copies((NOT with" not in only_files


def test_the_correction_for_a_test_folder_keeps_the_duplicates_of_other_folders(tmp_path):
    def twin(key, of):
        return Decision(Clip("set", key, f"/{key}", duplicate_of=of), Rejected("duplicate", 1, 0))

    rows, signature = video("train/b.mp4", (20, 32), (21,))
    twins = [twin("test/a.mp4", "train/a.mp4"), twin("backup/b.mp4", "train/b.mp4")]
    root = built(tmp_path / "set", video("train/a.mp4"), (rows + twins, signature))
    without_duplicates, only_files = re.findall(r"write: (.*)", refuse(root, "source_key LIKE 'train/%'"))
    assert select(root, without_duplicates) == {"train/b.mp4"}
    assert select(root, only_files) == {"train/a.mp4", "train/b.mp4"}


@pytest.mark.parametrize("where", ["person =", "person = 'bea'), (true", "with_copies()", "with_copies(true, true)"])
def test_an_invalid_condition_is_the_users_error(talks, where):
    assert "--where" in refuse(talks, where)


def test_one_member_of_a_mix_may_know_a_name_and_two_must_agree_on_it(tmp_path):
    first = cast(tmp_path / "a", in_file("1:a", listed("anna")), in_file("1:b", listed("bea")))
    again = in_file("1:b", scene("again", Role("p7")))
    roots = [first, cast(tmp_path / "b", in_file("1:c", scene("later", Role("p8", name="feb/anna"))), again)]
    assert select(roots, "person <> 'bea'") == {"anna", "later"}
    assert select(roots, "person_name = 'bea'") == {"bea"}
    assert "write 'set/bea'" in refuse(roots, "person <> 'Bea'")
    assert refuse(roots, "person = 'anna'").endswith("'feb/anna', 'set/anna'")
    assert select(roots, "person = 'feb/anna'") == {"later"}


@pytest.mark.parametrize("skip_unknown", [False, True])
def test_a_list_that_is_joined_to_one_member_keeps_its_copies_out_of_a_mix(tmp_path, skip_unknown):
    roots = [built(tmp_path / "a", PROXY), built(tmp_path / "b", CAMERA, OTHER)]
    join_table(roots[0], table(roots[0], "a_proxy.mp4", "test.txt"), skip_unknown=skip_unknown)
    assert select(roots, "test IS NULL") == select(roots, "NOT with_copies(test)") == {"other.mp4"}
    assert "tset" in refuse(roots, "NOT with_copies(tset)")


@pytest.mark.parametrize(("skipped", "served"), [("exam", {"other.mp4"}), ("unknown", {"other.mp4", "exam.mp4"})])
@pytest.mark.parametrize(
    ("file_name", "text", "where"),
    [
        ("test.txt", "a_proxy.mp4\n{}.mp4", "NOT with_copies(test)"),
        ("test.txt", "a_proxy 1\n{} 1", "test_label IS NULL"),
        ("test.csv", "dataset,video\nset,a_proxy.mp4\nset,{}.mp4", "test IS NULL"),
        ("splits.csv", "video,split\na_proxy,test\n{},test", "NOT with_copies(split = 'test')"),
    ],
)
def test_a_list_with_skipped_rows_must_be_joined_to_each_member(tmp_path, run, file_name, text, where, skipped, served):
    exam = video("exam.mp4", (32, 40), (33,))
    roots = [built(tmp_path / "a", PROXY), built(tmp_path / "b", CAMERA, OTHER, exam)]
    path = table(roots[0], text.format(skipped), file_name)
    join_table(roots[0], path, skip_unknown=True)
    if skipped == "unknown":
        with pytest.raises(UserError, match=r"no row matches|none of its lines"):
            join_table(roots[1], path, skip_unknown=True)
    assert run(*shlex.split(refuse(roots, where).rpartition("run: faceloom ")[2]))[0] == 0
    assert select(roots, where) == served


def test_skipped_rows_are_remembered_by_a_repack(tmp_path):
    root = built(tmp_path / "a", PROXY, OTHER)
    join_table(root, table(root, "a_proxy.mp4\nexam.mp4", "test.txt"), skip_unknown=True)
    repack(root, tmp_path / "train", 1, shuffle=0, where="NOT with_copies(test)")
    other = built(tmp_path / "b", video("exam.mp4", (32, 40), (33,)))
    assert "--table FILE --name test" in refuse([tmp_path / "train", other], "test IS NULL")


def test_an_excluded_video_without_samples_bars_the_same_file_in_a_mix(tmp_path):
    first = cast(tmp_path / "a", in_file("1:a", scene("exam")), in_file("1:b", listed("bea")))
    second = cast(tmp_path / "b", in_file("1:a", scene("again", Role("p7"))), in_file("1:c", listed("anna")))
    assert select([first, second], "source_key <> 'exam'") == {"bea", "anna"}
