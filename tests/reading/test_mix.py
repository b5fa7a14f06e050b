"""``faceloom.open([a, b])``, and the guide's test pass."""

import gc
import json
import pickle
import re
import shutil
from collections import Counter
from itertools import chain, islice

import pyarrow as pa
import pytest
from torch.utils.data import DataLoader, Subset

import faceloom
from faceloom.errors import UserError
from faceloom.managing.repack import repack
from faceloom.shards.cache import ShardCache
from faceloom.shards.dataset import DatasetRecord
from faceloom.shards.layers import LayerRecord
from faceloom.shards.side_tables.people import mark_chosen_people, read_people, write_people
from faceloom.takedown.findings import Request
from tests.duplicates.copied_videos import CAMERA, OTHER, PROXY, built
from tests.reading.launching import ROOT, launch
from tests.reading.packed_export import SHAPES, pack, take_batches
from tests.reading.uneven_build import ids, keys, show  # noqa: F401
from tests.shards.casts import Role, cast, in_file, scene
from tests.shards.decided import decide, decide_person
from tests.shards.layered import add_latents
from tests.shards.quick_watch import _looking  # noqa: F401
from tests.takedown.datasets import take

# ruff: noqa: F811
PEOPLE = {(0, "bo"): 3, (0, "cy"): 1, (0, "dee"): 2, (1, "eve"): 2, (1, "fay"): 1}


@pytest.fixture
def both(show, tmp_path):
    """Each lacks somebody. The sample of fay has the clip id of the one of cy."""
    decide_person(show, "drop", "anna")
    scenes = scene("eve.mp4", Role("eve", samples=2)), scene("cy.mp4", Role("fay")), scene("gus.mp4", Role("gus"))
    other = cast(tmp_path / "other", *scenes)
    write_people(other, mark_chosen_people(read_people(other), pa.array(["eve", "fay"])))
    return [show, other]


@pytest.fixture
def exports(tmp_path):
    """Eleven clips of three shapes, and four of two."""
    return [pack(tmp_path / "all"), pack(tmp_path / "few", without="bcdefgk")]


def pair(batches, field="person"):
    return [each for batch in batches for each in zip(batch["__dataset__"].tolist(), batch[field], strict=True)]


def load(mix, count, fields=("person",), **options):
    with mix.loader(fields, 2, prefetch_mib=0, **options) as loader:
        return list(islice(loader, count)), json.loads(json.dumps(loader.state()))


def test_every_reader_has_what_training_gets_of_each_dataset(both):
    decide(both[1], "caption", "cy.mp4", text="hello")
    mix = faceloom.open(both)
    rows = [tuple(row.values()) for row in mix.samples(["__dataset__", "person"]).to_pylist()]
    assert (Counter(rows), len(mix), mix.count("stored"), len(mix.samples())) == (PEOPLE, 9, 16, 9)
    clips = mix.torch(["person", "prompt"])
    assert [(each["__dataset__"], each["person"]) for each in clips] == rows
    assert [(each["__dataset__"], each["meta.json"]["person"]) for each in mix.webdataset([]).decode()] == rows
    assert [(each["__dataset__"], each["meta.json"]["person"]) for each in (mix[5], mix[-3])] == rows[5:7]
    assert [each["prompt"] for each in clips] == [""] * 8 + ["hello"]
    assert (mix[ids(mix)[6]]["__dataset__"], ids(mix)[6] in mix, "3 samples" in mix._repr_html_()) == (1, True, True)
    with pytest.raises(UserError, match=r"datasets\[0\] and datasets\[1\]"):
        mix[ids(mix)[-1]]

    batches = DataLoader(clips, batch_sampler=clips.sampler(2), num_workers=1)
    streams = [mix.webdataset([], shuffle=0, rank=rank, world=2) for rank in range(2)]
    drawn = pair(load(mix, 9)[0])
    for one, other in ((pair(batches), pair(batches)), (drawn[:9], drawn[9:])):
        assert Counter(one) == Counter(other) == PEOPLE
        assert one != other
    assert sorted(keys(chain(*streams))) == sorted(ids(mix))


@pytest.mark.parametrize("weights", [None, [1, 3]])
@pytest.mark.parametrize("fields", [["person"], ["pose.npy"]])
def test_a_run_resumes_on_other_ranks_whatever_was_decided_since(both, weights, fields):
    whole = pair(load(mix := faceloom.open(both, weights), 12, fields)[0], "__key__")
    begun, state = load(mix, 3, fields)
    decide_person(both[0], "drop", "bo")
    decide_person(both[1], "drop", "eve")
    halves = [load(faceloom.open(both, weights), 9, fields, state=state, rank=rank, world=2)[0] for rank in range(2)]
    assert pair([*begun, *chain(*zip(*halves, strict=True))], "__key__") == whole


def test_weights_hold_across_shapes_and_each_dataset_is_read_evenly(exports):
    mix = faceloom.open(exports, weights=[1, 3])
    clips = mix.torch("landmarks")
    sampler, listed = clips.sampler(2), [(each["__dataset__"], each["__key__"]) for each in clips]
    batches, state = load(mix, 600, ["landmarks"])
    take_batches(batches, 600)
    for drawn in (pair(batches, "__key__"), [listed[at] for _ in range(80) for batch in sampler for at in batch]):
        counts = Counter(drawn)
        assert counts.keys() == {(0, key) for key in SHAPES} | {(1, key) for key in "ahij"}
        assert sum(place for place, _ in drawn) / len(drawn) == pytest.approx(0.75, abs=0.06)
        assert max(wide := [counts[0, key] for key in "abcdefg"]) - min(wide) <= 1
    early, state = load(mix, 5, ["landmarks"])
    assert keys(early + load(mix, 5, ["landmarks"], state=state)[0]) == keys(batches[:10])
    for samples in (mix.torch("landmarks"), clips, Subset(clips, [0, 1])):  # `clips` has handed out a sampler.
        for options in ({"shuffle": True}, {"batch_size": None}):
            with pytest.raises(UserError, match="would ignore the weights"):
                next(iter(DataLoader(samples, **options)))
    singly = DataLoader(clips, batch_size=None, sampler=[*chain(*sampler)])
    assert len(list(singly)) == sum(map(len, sampler))
    gc.collect()  # or the forked worker may finalise what earlier tests have left
    assert len(list(DataLoader(clips, batch_sampler=sampler, num_workers=1))) == len(sampler)
    assert len(list(DataLoader(faceloom.open(exports).torch("landmarks"), shuffle=True))) == len(clips)


def test_a_dataset_and_a_remote_export_share_a_reader(both, exports, s3, tmp_path):
    mix, cache = faceloom.open([both[1], s3.put_folder(exports[1], "few")]), ShardCache(tmp_path / "cache", 1 << 30)
    clips = pickle.loads(pickle.dumps(mix.torch("video.mp4", cache=cache)))  # noqa: S301
    batches = DataLoader(clips, batch_sampler=clips.sampler(4), num_workers=1)
    assert sorted(batch["__dataset__"].tolist() for batch in batches) == [[0] * 3, [1], [1] * 3]
    assert len(set(pair(load(mix, 7, ["video.mp4"], cache=cache)[0], "__key__"))) == 7


@pytest.mark.parametrize("worse", [PROXY, in_file("1:1", CAMERA)], ids=["other name", "equal name"])
def test_a_video_in_both_comes_once(tmp_path, worse):
    roots = [built(tmp_path / "a", in_file("1:1", CAMERA)), built(tmp_path / "b", worse, OTHER)]
    mix = faceloom.open(roots)
    wanted = [CAMERA[0][0].clip.clip_id, OTHER[0][0].clip.clip_id]
    assert ids(mix) == keys(mix.torch("blendshapes")) == keys(mix.webdataset([])) == wanted
    assert ids(mix, where="source_key <> 'camera.mp4'") == wanted[1:]
    assert "another dataset" in mix.samples("left_out", scope="stored")[0][1].as_py()
    decide(roots[0], "drop", "camera.mp4")
    assert ids(mix) == ids(mix, scope="not_dropped") == wanted[1:]


def test_a_remote_mix_is_compared_again_only_after_a_change(s3, tmp_path):
    files = {"first": "abc", "second": "axy"}
    roots = [
        cast(tmp_path / name, *(in_file(f"1:{file}", scene(file, Role(file))) for file in files[name]))
        for name in files
    ]
    mix = faceloom.open([s3.put_folder(root, root.name) for root in roots])
    assert len(mix) == 5
    s3.lines.clear()
    assert [dataset.count() for dataset in mix.datasets] == [3, 3]
    num_requests = len(s3.lines)
    s3.lines.clear()
    assert len(mix) == 5
    assert len(s3.lines) <= num_requests + len(roots), "one listing each"

    decide_person(roots[0], "drop", "a")
    s3.put_folder(roots[0], roots[0].name)
    assert len(mix) == 4


def test_a_further_sample_of_a_remote_mix_reads_the_ledger_of_its_own_block_only(s3, tmp_path):
    roots = [cast(tmp_path / name, *(scene(f"{name}{at}", Role(f"{name}{at}")) for at in range(4))) for name in "ab"]
    mix = faceloom.open([s3.put_folder(root, root.name) for root in roots])
    expected = ids(faceloom.open(roots))
    assert mix.sample(0)["__key__"] == expected[0]
    for which in (6, expected[6]):
        s3.lines.clear()
        assert mix.sample(which)["__key__"] == expected[6]
        # The first block gives the names of the columns.
        assert set(re.findall(r"(\w)/ledger/part-0*(\d)", " ".join(s3.lines))) == {("b", "0"), ("b", "2")}


def test_a_sample_follows_each_change_after_the_first_call(both):
    mix = faceloom.open(both)

    def read_people():
        samples = [mix.sample(row) for row in range(len(mix))]
        assert [sample["__key__"].partition("@")[0] for sample in samples] == ids(faceloom.open(both))
        with pytest.raises(IndexError):
            mix.sample(len(samples))
        return {sample["meta.json"]["person"]: sample["__key__"] for sample in samples}

    keys_by_person = read_people()
    assert keys_by_person.keys() == {"bo", "cy", "dee", "eve", "fay"}
    decide_person(both[0], "drop", "bo")
    assert read_people().keys() == {"cy", "dee", "eve", "fay"}
    take(both, Request(sources=("eve.mp4",)))
    with pytest.raises(UserError, match="has no samples with the id"):
        mix.sample(keys_by_person["eve"])
    assert read_people().keys() == {"cy", "dee", "fay"}


def list_places(mix, **options):
    rows = mix.samples(["__dataset__", "source_key", "person"], **options).to_pylist()
    return [f"{row['__dataset__']} {row['source_key']} {row['person']}" for row in rows]


@pytest.mark.parametrize("is_repacked", [False, True])
def test_equal_files_come_once_and_a_drop_or_a_test_list_holds_for_both(tmp_path, is_repacked):
    first = cast(tmp_path / "first", *(in_file(f"1:{name}", scene(name, Role(name, samples=2))) for name in "abc"))
    files = {"x": "1:a", "y": "1:b", "a": "1:namesake"}
    second = cast(
        tmp_path / "second", *(in_file(file, scene(name, Role(name, samples=2))) for name, file in files.items())
    )
    if is_repacked:
        repack(second, second := tmp_path / "packed", 9)
    mix = faceloom.open([first, second])
    assert list_places(mix) == sorted(["0 a a", "0 b b", "0 c c", "1 a a"] * 2)
    assert list_places(mix, where="source_key <> 'y'") == sorted(["0 a a", "0 c c", "1 a a"] * 2)
    assert list_places(mix, where="source_key = 'b'") == ["0 b b"] * 2
    decide_person(first, "drop", "a")
    assert list_places(mix) == sorted(["0 b b", "0 c c", "1 a a"] * 2)
    assert (len(mix), len(mix.torch("person")), mix.count("not_dropped"), mix.count("stored")) == (6, 6, 8, 12)


def test_other_passages_and_people_of_an_equal_file_stay(tmp_path):
    first = cast(tmp_path / "first", in_file("1:a", scene("a", Role("anna"), Role("bo", lane=1))))
    write_people(first, mark_chosen_people(read_people(first), pa.array(["anna"])))
    second = cast(
        tmp_path / "second", in_file("1:a", scene("a", Role("early", 1), Role("bo", lane=1), Role("late", 5)))
    )
    assert list_places(faceloom.open([first, second])) == ["0 a anna", "1 a bo", "1 a late"]
    decide_person(first, "drop", "anna")
    assert list_places(faceloom.open([first, second])) == ["1 a bo", "1 a late"]


def test_a_better_version_of_an_excluded_video_stays_out_of_the_mix(tmp_path):
    roots = [built(tmp_path / "a", CAMERA), built(tmp_path / "b", PROXY, OTHER)]
    assert ids(faceloom.open(roots), where="NOT with_copies(source_key = 'a_proxy.mp4')") == [OTHER[0][0].clip.clip_id]


@pytest.mark.usefixtures("_looking")
def test_readers_go_on_when_a_dataset_or_its_shape_is_emptied(both, exports):
    mix = faceloom.open(both, [1, 1])
    clips, (_, state) = mix.torch("person"), load(mix, 1)
    take([both[1]], Request(sources=("eve.mp4", "cy.mp4")))
    assert {each["person"] for each in clips} == {who for _, who in pair(load(mix, 20, state=state)[0])}
    assert {each["person"] for each in clips} == {"bo", "cy", "dee"}

    with faceloom.open(exports).loader(["landmarks"], 2, prefetch_mib=0) as loader:
        pack(exports[1], without="bcdefghijk")
        take_batches(batches := list(islice(loader, 30)), 30)
    assert {key for place, key in pair(batches, "__key__") if place} == {"a"}


def test_a_filter_may_empty_a_dataset_unless_it_has_a_weight(both, caplog):
    mix, where = faceloom.open(both), "person = 'eve'"
    batches, state = load(mix, 1, where=where)
    assert pair(batches) == pair(load(mix, 1, state=state)[0]) == [(1, "eve")] * 2
    assert "continues without it" in caplog.text
    with pytest.raises(UserError, match=r"show/dataset has no samples.*its weight"):
        faceloom.open(both, [1, 1]).torch("person", where=where)
    with pytest.raises(UserError, match=r"none satisfies.*none satisfies"):
        mix.torch("person", where="false")


def test_a_state_of_another_run_is_refused(both, exports):
    mix, alone = faceloom.open(both, [1, 3]), faceloom.open(both[:1])
    state, single = load(mix, 1)[1], load(alone, 1)[1]
    assert single == load(faceloom.open(both[0]), 1)[1]
    load(faceloom.open(both, [0.25, 0.75]), 1, state=state)
    for other in (faceloom.open(both), faceloom.open(both, [3, 1]), faceloom.open(both[::-1], [3, 1]), alone):
        with pytest.raises(UserError, match="different mix"):
            load(other, 1, state=state)
    for other, given in ((mix, single), (faceloom.open([*both, exports[0]]), state)):
        with pytest.raises(UserError, match="belongs to a run on"):
            load(other, 1, state=given)


def test_mistakes_name_their_cause(both, exports, tmp_path):
    for weights in ([1], [1, 0], [1, -1], [1, float("nan")], [1, None], "31", 2, {1: 1, 2: 1}, []):
        with pytest.raises(UserError, match="2 numbers above 0"):
            faceloom.open(both, weights)
    for root, codec in zip(both, "ab", strict=True):
        record = LayerRecord.load(add_latents(root), "latents", DatasetRecord.load(root))
        record.model_copy(update={"config": {"codec_fingerprint": codec}}).save(root)
    mix, packed = faceloom.open(both), faceloom.open([both[0], exports[0]])
    for message, call in (
        ("raise its weight", lambda: faceloom.open(both, [1, 1e-6])),
        ("is empty", lambda: faceloom.open([])),
        ("not a path or URL", lambda: faceloom.open(dict.fromkeys(both, 1))),
        ("not a path or URL", lambda: faceloom.open([(root, 1) for root in both])),
        ("the same dataset", lambda: faceloom.open([both[0], both[0].parent])),
        ("the same dataset", lambda: faceloom.open([exports[0], shutil.copytree(exports[0], tmp_path / "copy")])),
        ("codec_fingerprint", lambda: mix.torch("latents/video_moments.safetensors")),
        ("all has the fields", lambda: packed.torch("pose.npy")),
        ("show/dataset: .*nothing", lambda: mix.samples(where="nothing > 1")),
        ("not support weights", faceloom.open(both, [1, 2]).webdataset),
        (r"use torch\(\)", packed.webdataset),
        ("each of its", lambda: mix.sql("SELECT 1")),
        ("each of its", lambda: mix.search("a hat")),
        ("each of its", lambda: mix.path),
    ):
        with pytest.raises(UserError, match=message):
            call()


def test_the_test_pass_of_the_guide_sees_each_sample_once_on_two_ranks(exports, tmp_path):
    code = re.search(r"### A test pass.*?```python\n(.*?)```", (ROOT / "docs/guides/reading.md").read_text(), re.S)[1]
    (tmp_path / "score.py").write_text(f"""
import faceloom, json, multiprocessing, torch.distributed as group
from torch.utils.data import DataLoader
multiprocessing.set_start_method("fork", force=True)
group.init_process_group("gloo")
rank, world, seen, shares = group.get_rank(), group.get_world_size(), [], [None, None]
def score(batch): seen.extend(zip(batch["__dataset__"].tolist(), batch["__key__"]))
{code.replace('"test"', '["all", "few"]').replace(".torch()", '.torch("landmarks")')}
with faceloom.open(["all", "few"], [1, 3]).loader(["landmarks"], 4) as loader:
    next(loader)  # the ranks compare their plans, and their first batches
group.all_gather_object(shares, seen)
if rank == 0: print(json.dumps(shares))
group.destroy_process_group()
""")
    one, other = json.loads(launch("torchrun", exports[0].parent, "score.py").splitlines()[-1])
    assert sorted(one + other) == [[0, key] for key in SHAPES] + [[1, key] for key in "ahij"]
    assert min(len(one), len(other)) > 4


@pytest.mark.parametrize(
    ("weights", "order"),
    [(None, "0j1i1a0b1j0h0d0c0g0a0e0f0i1h0k0k 43410c37"), ([1, 3], "1h1j1a1a0g0c0f1a1a1a1i1i0k0k0i1j 1ae58e75")],
)
def test_the_order_never_changes(exports, weights, order):
    """A saved state has only a position."""
    batches, state = load(faceloom.open(exports, weights), 8, ["landmarks"])
    assert "".join(f"{place}{key}" for place, key in pair(batches, "__key__")) + " " + state["digest"][:8] == order
