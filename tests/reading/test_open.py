"""``faceloom.open``: releases, storage, ranks and workers, resuming, and notebooks."""

import json
import pickle
import shutil
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path

import numpy as np
import pyarrow as pa
import pytest
import webdataset
from torch.utils.data import DataLoader

import faceloom
from faceloom.audit.sql import ask
from faceloom.errors import UserError
from faceloom.shards.cache import ShardCache
from faceloom.shards.contents import table
from faceloom.shards.contents.presence import update_inventory
from faceloom.shards.format.clip_shards import ClipShardList
from faceloom.shards.format.inventory import add_to_inventory, read_inventory
from faceloom.shards.index import DamageError
from faceloom.shards.layers import filled_tars
from faceloom.shards.reader import ShardedDataset
from faceloom.shards.side_tables.captions import Caption, write_captions
from faceloom.shards.side_tables.people import mark_chosen_people, read_people, write_people
from tests.archives import unpack
from tests.duplicates.copied_videos import CAMERA, PROXY, built
from tests.reading import uneven_build
from tests.reading.uneven_build import ids, keys
from tests.s3 import error
from tests.shards.decided import decide, decide_person
from tests.shards.layered import add_latents, latent_values

show = uneven_build.show

RELEASED = Path(__file__).parents[1] / "stored_data"


def test_a_build_with_shards_says_that_its_dataset_was_opened(show, caplog):
    (export := show.parent / "export").mkdir()
    faceloom.open(show.parent)  # An export of separate files cannot be opened, so it cannot have been meant.
    ClipShardList(fps=25, fields=("video.mp4",), shards=()).write(export / "shards.json")
    assert [faceloom.open(path).path for path in (show, export)] == [show, export]
    assert not caplog.messages

    assert faceloom.open(show.parent).path == show
    (message,) = caplog.messages
    assert f"opened the build's dataset {show} " in message
    assert f"open {export} " in message


@pytest.mark.parametrize(("release", "name"), [("0.1.0", "dataset"), ("70fac04", "finished"), ("c807b59b", "reviewed")])
def test_a_release_opens_and_where_has_every_column_of_sql(tmp_path, release, name):
    unpack(RELEASED / f"{release}.tar.xz", tmp_path)
    opened = faceloom.open(str(tmp_path / name))
    in_tars = list(webdataset.WebDataset(list(map(str, filled_tars(opened.path))), shardshuffle=False))
    assert ids(opened, scope="stored") == keys(in_tars) != []
    for ours, theirs in zip(opened.webdataset(scope="stored"), in_tars, strict=True):
        assert json.loads(ours.pop("meta.json")).items() > json.loads(theirs.pop("meta.json")).items()
        assert ours.items() == {name: value for name, value in theirs.items() if name != "__local_path__"}.items()

    rows = opened.sql(
        "SELECT * FROM ledger WHERE outcome = 'kept' AND left_out IS NULL AND prompt IS NOT DISTINCT FROM prompt"
    )
    assert {"part", "copy_of", "track", "left_out", "prompt"} < set(rows.column_names)
    assert str(opened.samples(rows.column_names).sort_by("clip_id").to_pylist()) == str(
        rows.sort_by("clip_id").to_pylist()
    )
    first = rows.to_pylist()[0]
    if not (opened.path / "relations.parquet").exists():
        with pytest.raises(UserError, match="until duplicates have been detected"):
            ids(opened, where="person_group IS NULL")
        del first["copy_of"], first["person_group"]
    where = " AND ".join(f'"{column}" IS {"" if value is None else "NOT"} NULL' for column, value in first.items())
    assert first["clip_id"] in ids(opened, where=where)
    assert first["clip_id"] not in ids(opened, where=f"NOT ({where})")


def test_an_unfinished_build_has_a_table_but_no_stream(tmp_path):
    unpack(RELEASED / "c807b59b.tar.xz", tmp_path)
    opened = faceloom.open(tmp_path / "unfinished")
    assert len(opened.samples()) == opened.count() == 1
    with pytest.raises(UserError, match="is not complete"):
        opened.webdataset()


@pytest.mark.parametrize("name", ["people.parquet", "copies.parquet", "captions/part-00000.parquet"])
def test_a_released_build_without_an_inventory_misses_its_files(tmp_path, name):
    unpack(RELEASED / "c807b59b.tar.xz", tmp_path)
    (tmp_path / "reviewed/dataset" / name).unlink()
    with pytest.raises(UserError, match=f"{name} is missing; restore it from a backup, or .*run: faceloom "):
        faceloom.open(tmp_path / "reviewed")


def test_the_inventory_of_many_parts_stays_small(tmp_path):
    files = {f"captions/part-{block:05d}.parquet" for block in range(99_000, 101_000) if block != 99_500} | {"a.json"}
    add_to_inventory(tmp_path, files)
    assert read_inventory(tmp_path).files == files
    assert (tmp_path / "inventory.json").stat().st_size < 400


def test_writers_of_the_inventory_lose_no_entry(tmp_path):
    names = {f"file{number}" for number in range(40)}
    with ThreadPoolExecutor(8) as pool:
        list(pool.map(lambda name: add_to_inventory(tmp_path, [name]), names))
    assert read_inventory(tmp_path).files == names


def test_decisions_that_were_cut_short_stop_readers_and_reviewers(show, run, caplog):
    decide(show, "drop", "cy.mp4")
    decide(show, "drop", "dee.mp4")
    file, opened = show / "decisions.jsonl", faceloom.open(show)
    whole = file.read_bytes()
    file.write_bytes(whole.splitlines(keepends=True)[0])  # a user's edit
    assert opened.count() == 11
    assert caplog.text.count("has only 1 of the 2 decisions that were saved; unless you deleted") == 1
    file.write_bytes(whole[:-20])
    for use in (opened.samples, lambda: decide(show, "keep", "panel.mp4")):
        with pytest.raises(
            UserError, match=r"truncated: it has only \d of the 2 decisions .* --forget decisions.jsonl"
        ):
            use()
    assert run("verify", show)[0] == 1
    assert run("verify", show, "--forget", "decisions.jsonl")[0] == 0
    assert opened.count() == 11


def test_copy_of_has_the_copies_that_a_build_has_found(tmp_path):
    opened = faceloom.open(built(tmp_path / "set", CAMERA, PROXY))
    camera, _ = ids(opened, scope="stored")
    assert opened.sql("SELECT copy_of FROM ledger ORDER BY part")[0].to_pylist() == [None, camera]
    assert ids(opened, where="copy_of IS NULL", scope="stored") == [camera]


def test_ranks_take_equally_many_steps_on_few_samples(show):
    stream = partial(faceloom.open(show).webdataset, [], where="person = 'bo'")
    for rank in range(2):
        assert len(keys(DataLoader(stream(rank=rank, world=2).with_epoch(5), None, num_workers=2))) == 5
    with pytest.raises(UserError, match="3 samples cannot be split over 4 ranks"):
        keys(stream(rank=3, world=4))


def test_batches_add_up_to_the_table(show, monkeypatch):
    decide_person(show, "drop", "cy")
    whole = faceloom.open(show).samples(["person", "part"], where="person != 'bo'")
    monkeypatch.setattr(table, "_BATCH_ROWS", 1)
    batches = list(faceloom.open(show).batches(["person", "part"], where="person != 'bo'"))
    assert [batch["person"].to_pylist() for batch in batches if len(batch)] == [["anna"] * 6, ["dee"] * 2]
    assert pa.Table.from_batches(batches) == whole


@pytest.mark.parametrize("shuffle", [None, 3])
def test_ranks_and_workers_get_each_sample_once_in_even_shares(show, monkeypatch, shuffle):
    decide(show, "drop", "panel.mp4", 4)
    stream, shares = faceloom.open(show).webdataset(["pose.npy"], shuffle=shuffle), []
    assert isinstance(stream, webdataset.WebDataset)
    monkeypatch.setenv("WORLD_SIZE", "3")
    for rank in range(3):
        monkeypatch.setenv("RANK", str(rank))
        shares.append(keys(DataLoader(stream.decode(), batch_size=None, num_workers=2)))
    assert list(map(len, shares)) == [3, 4, 4]
    assert sorted(key for share in shares for key in share) == sorted(ids(faceloom.open(show)))
    sent = pickle.dumps(stream)  # as to a spawned worker, which may not know its rank
    monkeypatch.delenv("RANK")
    assert sorted(keys(pickle.loads(sent))) == sorted(shares[2])  # noqa: S301


def test_a_shuffled_stream_is_seeded_changes_with_each_pass_and_keeps_its_samples(show):
    one, other = (faceloom.open(show).webdataset([], shuffle=0, where="person != 'bo'") for _ in range(2))
    first = keys(one)
    decide_person(show, "drop", "anna")
    assert keys(other) == first != (second := keys(one))
    assert (sorted(first), len(first)) == (sorted(second), 9)


def test_a_stream_joins_layers_and_notices_damage(show):
    opened, field = faceloom.open(show), "latents/reference_moments.safetensors"
    failed, *rest = ids(opened)
    add_latents(show, failed=[failed])
    samples = list(opened.webdataset([field]))
    assert keys(samples) == rest
    assert np.array_equal(samples[0].decode()[field], latent_values(rest[0], "latents")[Path(field).name])
    tar = filled_tars(show)[0]
    tar.write_bytes(tar.read_bytes()[: tar.stat().st_size // 2])
    with pytest.raises(DamageError, match="damaged or truncated"):
        list(opened.webdataset())


@pytest.mark.parametrize("reviewed", [False, True])
def test_a_loader_resumes_exactly_whatever_is_decided_meanwhile(show, reviewed):
    def load(batches, state=None):
        with faceloom.open(show).loader(["meta.json"], 2, state=state) as loader:
            people = [(each["clip_id"], each["person"]) for _ in range(batches) for each in next(loader)["meta.json"]]
            return people, json.loads(json.dumps(loader.state()))

    if reviewed:
        decide_person(show, "drop", "cy")
    (whole, _), (begun, state) = load(9), load(2)
    decide_person(show, "drop", "bo")
    write_people(show, mark_chosen_people(read_people(show), pa.array(["bo", "dee"])))
    assert begun + load(7, state)[0] == whole
    assert {person for _, person in load(9)[0]} == {"dee"}


def test_a_remote_build_is_read_by_range_and_needs_no_listing(show, s3, tmp_path):
    decide_person(show, "drop", "anna")
    for block, clip in ask(
        str(show.parent), "SELECT part, clip_id FROM ledger WHERE source_key IN ('cy.mp4', 'dee.mp4')"
    ).rows:
        write_captions(show, block, {clip: Caption("stored", "table")})
    update_inventory(show)
    url, local = s3.put_folder(show.parent, "show"), faceloom.open(show)
    query = "SELECT person, caption, left_out FROM ledger ORDER BY clip_id"
    assert faceloom.open(url).sql(query) == local.sql(query)
    workers = DataLoader(
        faceloom.open(url).webdataset([]), None, num_workers=2, multiprocessing_context="fork", timeout=90
    )
    assert sorted(keys(workers)) == sorted(ids(local))
    absent = r"list-type|(copies|relations)\.parquet|prompts\.json|layers/|captions/part-0000[01]|show/dataset\.json"
    with s3.fault(absent, error("403 Forbidden", "AccessDenied")):
        remote = faceloom.open(url)
        assert str(remote.samples().to_pylist()) == str(local.samples().to_pylist())
        s3.lines.clear()
        streamed = [sample["meta.json"] for sample in remote.webdataset()]
        assert streamed == [sample["meta.json"] for sample in local.webdataset()]
        assert s3.count(r"GET .*\.tar") == len(streamed) == 6
        with remote.loader(["meta.json"], 6, cache=ShardCache(tmp_path / "cache", 1 << 30)) as loader:
            assert sorted(next(loader)["__key__"]) == sorted(ids(local))

    s3.client().delete_object(Bucket="footage", Key="show/dataset/captions/part-00003.parquet")
    for read in (remote.samples, lambda: remote.sql(query), lambda: ids(remote, where="caption = ''")):
        with pytest.raises(UserError, match=r"^s3:\S+/part-00003\.parquet is missing"):
            read()
    s3.client().delete_object(Bucket="footage", Key="show/dataset/decisions.jsonl")
    with pytest.raises(UserError, match=r"decisions\.jsonl is missing"):
        ShardedDataset(url, ["meta.json"], cache=ShardCache(tmp_path / "cache", 1 << 30))


def test_a_notebook_shows_counts_and_a_video_and_keeps_text_as_text(show):
    decide(show, "caption", "dee.mp4", 4, text="<img src=x>")
    dropped = decide(show, "drop", "cy.mp4").places[0].sample
    opened = faceloom.open(shutil.move(show, show.with_name("<b>")))
    assert all(text in opened._repr_html_() for text in ("11 samples", "1 dropped in review", "&lt;b&gt;"))
    page = opened.sample(-1)._repr_html_()
    assert ('src="data:video/mp4;base64,' in page, "&lt;img src=x&gt;" in page, "<img" in page) == (True, True, False)
    assert opened.sample(dropped)["meta.json"]["person"] == "cy"
    assert opened.sample()["landmarks.u16.npy"].shape == (49, 478, 3)


@pytest.mark.parametrize(
    ("call", "message"),
    [
        (lambda opened: opened.samples(["captoin"]), "no column 'captoin'; did you mean caption"),
        (lambda opened: opened.samples(scope="train"), "one of stored, not_dropped, training"),
        (lambda opened: opened.samples(where="nothing = 1"), "nothing"),
        (lambda opened: opened.sample("0" * 16), "has no sample"),
        (lambda opened: opened.webdataset(["face_tokens.npy"]), "has no field 'face_tokens.npy'"),
        (lambda opened: opened.webdataset(where="false"), "condition: false"),
        (lambda opened: opened.webdataset(rank=1), "pass both"),
        (lambda opened: faceloom.open(opened.path / "shards"), "no readable dataset"),
    ],
)
def test_a_mistake_is_named(show, call, message):
    with pytest.raises(UserError, match=message):
        call(faceloom.open(show))
