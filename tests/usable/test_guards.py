"""Each guard stops its leak, and leaves the legitimate use that most resembles it alone."""

import json

import pyarrow as pa
import pytest

import faceloom
from faceloom.errors import UserError
from faceloom.managing.relations import relate
from faceloom.managing.repack import repack
from faceloom.shards.format.clip_shards import ClipShardList
from faceloom.shards.loader import Loader, resume
from faceloom.shards.plan import DatasetShape, Plan
from faceloom.shards.reader import ShardedDataset
from faceloom.shards.side_tables.people import mark_chosen_people, read_people, write_people
from faceloom.takedown.findings import Request
from faceloom.training.left_out import LeftOutSamples
from tests.duplicates.copied_videos import CAMERA, OTHER, PROXY, built
from tests.managing.signed_datasets import BO, CY, make_video
from tests.reading.uneven_build import show as build  # noqa: F401
from tests.shards.casts import Role, cast, in_file, scene
from tests.splits.casts import film, make_job, show
from tests.takedown.datasets import take


def list_served(*roots):
    rows = faceloom.open(roots).samples(["__dataset__", "source_key"]).to_pylist()
    return [f"{row['__dataset__']} {row['source_key']}" for row in rows]


def video(name, file, **fields):
    return in_file(f"1:{file}", scene(name, Role(name), **fields))


def test_a_mix_is_refused_until_a_takedown_has_reached_all_its_datasets_and_a_namesake_stays(tmp_path):
    first = cast(tmp_path / "first", video("a", "a"), video("b", "b"))
    second = cast(tmp_path / "second", video("again", "a"), video("a", "namesake"))
    mix = faceloom.open([first, second])
    assert len(mix) == 3
    take([first], Request(sources=("a",)))
    with pytest.raises(UserError, match=f"run: faceloom takedown {first} {second}\n.*cannot recognise a copy"):
        len(mix)
    assert (mix.count("stored"), len(faceloom.open(second))) == (3, 2)

    take([first, second], Request())
    assert (list_served(first, second), len(mix), len(faceloom.open(second))) == (["0 b", "1 a"], 2, 1)


def test_an_unrelated_dataset_loses_nothing_to_the_takedown_that_lets_it_be_mixed(tmp_path, run):
    first = built(tmp_path / "first", in_file("1:camera", CAMERA), in_file("1:other", OTHER))
    second = built(tmp_path / "second", make_video("camera.mp4", BO, "1:bo"), make_video("cy.mp4", CY, "1:cy"))
    take([first], Request(sources=("camera.mp4",)))
    with pytest.raises(UserError, match="has not had a takedown"):
        list_served(second, first)
    assert (run("takedown", second, first)[0], run("takedown", second, "--checked")[0]) == (1, 0)
    assert list_served(second, first) == ["0 camera.mp4", "0 cy.mp4", "1 other.mp4"]


@pytest.mark.parametrize(("cleaned", "mixed"), [("second", "second"), ("second", "packed"), ("packed", "packed")])
def test_a_mix_is_refused_until_the_user_has_looked_for_copies_of_an_earlier_takedown(tmp_path, run, cleaned, mixed):
    first = built(tmp_path / "first", in_file("1:camera", CAMERA), in_file("1:other", OTHER))
    second = built(tmp_path / "second", in_file("1:proxy", PROXY), make_video("cy.mp4", CY, "1:cy"))
    repack(second, tmp_path / "packed", 2)
    cleaned, mixed = tmp_path / cleaned, tmp_path / mixed
    assert run("takedown", first, "--source", "camera.mp4")[0] == 0
    for _ in range(2):
        code, told, _ = run("takedown", first, cleaned)
        assert (code, "was taken down earlier" in told) == (1, True)
        with pytest.raises(UserError, match=f"run: faceloom takedown {cleaned} --checked"):
            list_served(first, mixed)
    assert len(faceloom.open(mixed)) == 2

    assert run("takedown", first, cleaned, "--source", "a_proxy.mp4")[0] == 0
    assert run("takedown", cleaned, "--checked")[0] == 0
    assert list_served(first, mixed) == ["0 other.mp4", "1 cy.mp4"]


def test_a_mix_obeys_the_takedown_of_a_licence_without_deleting_that_footage(tmp_path, caplog):
    first = cast(tmp_path / "first", video("a", "a", person_id="anna"), video("b", "b", licence="NC"), video("c", "c"))
    second = cast(
        tmp_path / "second",
        video("x", "x", person_id="anna"),
        video("y", "y", licence="NC"),
        video("z", "z", person_id="annabel", licence="CC0"),
    )
    take([first], Request(licences=("NC",)))
    assert list_served(first, second) == ["0 a", "0 c", "1 x", "1 z"]
    assert f"faceloom takedown {first} {second}" in caplog.text

    take([first], request := Request(persons=("anna",)))
    with pytest.raises(UserError, match="to keep it, add the --source, --person"):
        list_served(first, second)
    take([first, second], request)
    assert (list_served(first, second), len(faceloom.open(second))) == (["0 c", "1 z"], 2)


def test_validation_obeys_the_takedown_of_a_person_and_keeps_a_licence(tmp_path, caplog):
    data = cast(tmp_path / "data", video("a", "a", person_id="anna"), video("b", "b", licence="NC"), video("c", "c"))
    bench = cast(
        tmp_path / "bench",
        video("x", "x", person_id="anna", licence="NC"),
        video("y", "y", licence="NC"),
        video("b", "b", licence="NC"),
    )
    take([data], Request(licences=("NC",)))
    assert show(bench, LeftOutSamples.from_job(make_job([data], bench)).held_out) == {"x", "y", "b"}
    assert "takedown" not in caplog.text

    take([data], Request(persons=("anna",)))
    assert show(bench, LeftOutSamples.from_job(make_job([data], bench)).held_out) == {"y", "b"}
    assert "also delete all footage under the licences" in caplog.text


@pytest.mark.parametrize("is_in_second", [False, True])
def test_validation_lacks_the_known_duplicates_of_a_takedown(tmp_path, is_in_second):
    camera = in_file("1:camera", CAMERA)
    proxy = in_file("1:proxy", PROXY)
    other = in_file("1:other", OTHER)
    first = built(tmp_path / "first", proxy if is_in_second else camera)
    second = built(tmp_path / "second", proxy, other, *[camera] * is_in_second)
    if not is_in_second:
        relate([first, second])
    take([first], Request(sources=("a_proxy.mp4" if is_in_second else "camera.mp4",)))
    assert show(second, LeftOutSamples.from_job(make_job([first], second)).held_out) == {"other.mp4"}


def test_the_people_whom_a_repack_holds_out_leave_further_training_data(tmp_path):
    repack(film(tmp_path / "jan", a="anna", b="bo"), half := tmp_path / "half", 9, hold_out_people=0.5)
    february = film(tmp_path / "feb", a="cy", c="anna", d="bo")
    left_out = LeftOutSamples.from_job(make_job([half, february], tmp_path / "half-held-out"))
    (trained,) = show(half, left_out.data)
    assert show(february, left_out.data) == {"a", {"a": "c", "b": "d"}[trained]}
    assert "1 sample whose footage or person may be in the held-out set" in left_out.note


@pytest.mark.parametrize("is_split", [False, True])
def test_validation_on_other_videos_of_a_person_keeps_that_person_in_training(tmp_path, is_split):
    held_out = film(tmp_path / "jan", a="anna", b="anna")
    data = [february := film(tmp_path / "feb", c="anna")]
    if is_split:
        repack(held_out, tmp_path / "half", 9, hold_out_people=0.5)
        data.append(tmp_path / "half")
        held_out = tmp_path / "half-held-out"
    assert show(february, LeftOutSamples.from_job(make_job(data, held_out)).data) == {"c"}


def test_a_build_whose_export_holds_people_out_is_opened_by_its_folders(build):  # noqa: F811
    (validation := build.parent / "export/validation").mkdir(parents=True)
    for folder in (validation, validation.parent):
        ClipShardList(fps=25, fields=("video.mp4",), shards=()).write(folder / "shards.json")
    with pytest.raises(UserError, match="has an export with a validation set") as error:
        faceloom.open(build.parent)
    for folder in (validation.parent, validation, build):
        assert f"{folder} for" in str(error.value)
        assert faceloom.open(folder).path == folder


@pytest.mark.parametrize("options", [{}, {"leave_out": False}])
def test_a_loader_resumes_with_its_own_samples_after_people_were_chosen(tmp_path, options):
    """With ``leave_out=False`` and nothing to skip, a state has no list of samples."""

    def load(count, state=None, **options):
        dataset = ShardedDataset(root, ["meta.json"], resuming=state, **options)
        plan = Plan([DatasetShape(dataset.digest, dataset.shard_sizes)], seed=0)
        with Loader([dataset], plan, 1, consumed=resume(state, plan) if state else 0, prefetch_mib=0) as loader:
            return [next(loader)["__key__"][0] for _ in range(count)], json.loads(json.dumps(loader.state()))

    root = cast(tmp_path / "set", *(video(name, name) for name in "abc"))
    whole, _ = load(9, **options)
    first, state = load(3, **options)
    write_people(root, mark_chosen_people(read_people(root), pa.array(["a"])))
    second, state = load(3, state)
    assert first + second + load(3, state)[0] == whole
    assert (len(set(load(3)[0])), len(set(load(3, leave_out=False)[0]))) == (1, 3)
