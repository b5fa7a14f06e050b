"""The audit page of a build: its pictures are those of the export, and it is written only when it is outdated."""

import base64
import hashlib
import io
import json
import shutil
from pathlib import Path

import av
import cv2
import numpy as np
import pyarrow.parquet as pq
import pytest
from rich.console import Console

from faceloom.builder.outputs import BuildOutputs
from faceloom.builder.request import BuildRequest
from faceloom.builder.steps.audit_page import update_audit_page, update_page_on_exit
from faceloom.curation.manifest.clips import Clip
from faceloom.errors import UserError
from faceloom.shards.dataset import DatasetRecord, ledger_path
from faceloom.shards.side_tables.captions import Caption, write_captions
from faceloom.storage.location import location
from faceloom.takedown.erasure.build_files import remove_taken_down
from tests.audit.page.made_up_pages import TOLD, brightness, written
from tests.builder.decided_builds import drop
from tests.exports.numbered_footage import dataset_of, decoded, export
from tests.s3 import BUCKET

PROMPT = '=<b>"猫"</b> & </script>'


@pytest.fixture(scope="module")
def original(tmp_path_factory):
    """Three samples, of which the first two are exported."""
    out = tmp_path_factory.mktemp("page")
    clips = [Clip("set", name, str(out / "source.mp4")) for name in "abc"]
    dataset = dataset_of(out, clips=clips)
    write_captions(dataset, 0, {clips[0].clip_id: Caption(PROMPT, "table")})
    export(dataset, out / "export", "musubi", 9, where="source_key < 'c'")
    return out, clips


@pytest.fixture
def built(original, tmp_path, monkeypatch):
    monkeypatch.setattr("faceloom.audit.sources._map_in_readers", lambda work, items, *_: map(work, items))
    return BuildRequest(tmp_path, shutil.copytree(original[0], tmp_path / "my build")), original[1]


def contents(request):
    page = request.audit.read_text("utf-8")
    return json.JSONDecoder().raw_decode(page, page.index('{"name":'))[0]


def distance(picture, frame):
    return np.abs(cv2.resize(frame, picture.shape[1::-1], interpolation=cv2.INTER_AREA).astype(int) - picture).mean()


def test_stills_and_loops_are_those_of_the_export_and_prompts_stay_text(built, run, visit):
    request, (first, second, _) = built
    assert run("audit", request.dataset, "--review", 1, "--out", request.audit)[0] == 0
    page, ids = contents(request), [first.clip_id, second.clip_id]
    assert [each["sample"] for each in page["gallery"]] == [each["clip"] for each in page["examples"]] == ids
    _, frames = decoded(request.export / f"videos/{first.clip_id}.mp4")
    still = cv2.imdecode(np.frombuffer(base64.b64decode(page["gallery"][0]["picture"]), np.uint8), cv2.IMREAD_COLOR)
    with av.open(io.BytesIO(base64.b64decode(page["examples"][0]["video"]))) as video:
        loop = [frame.to_ndarray(format="rgb24") for frame in video.decode(video=0)]
    assert distance(still[..., ::-1], frames[0]) < min(3, distance(still[..., ::-1], frames[-1]))
    assert distance(loop[-1], frames[-1]) < min(4, distance(loop[-1], frames[0]))

    visit.open(request.audit)
    found = visit.page.locator
    prompts = [(request.export / f"videos/{each}.txt").read_text("utf-8") for each in ids]
    assert found(".example .caption").all_text_contents() == prompts
    assert prompts[0] == PROMPT == found(".gallery li").first.get_attribute("title").split("\n")[1]
    assert found(".opening .all code").inner_text() == f"faceloom review '{request.dataset}'"

    assert "deleted" in next(remove_taken_down(BuildOutputs.from_dataset(request.dataset), changed=True))
    assert not request.audit.exists()


def test_it_is_written_again_when_decisions_or_export_change_and_not_otherwise(built):
    request, (first, second, third) = built

    def update():
        before = request.audit.exists() and request.audit.stat().st_ino
        update_audit_page(request.dataset, request.audit)
        return request.audit.stat().st_ino != before and [each["sample"] for each in contents(request)["gallery"]]

    assert [update(), update()] == [[first.clip_id, second.clip_id], False]
    drop(request.dataset, first)
    (request.export / f"videos/{second.clip_id}.mp4").unlink()
    assert [update(), update()] == [[second.clip_id], False]
    assert "missing from the export" in contents(request)["gallery"][0]["note"]
    shutil.rmtree(request.export)
    assert [update(), update()] == [[second.clip_id, third.clip_id], False]


def test_the_catalogue_follows_the_export(built):
    request, (first, _, _) = built
    record, sha256 = DatasetRecord.load(request.dataset), hashlib.sha256(ledger_path(request.dataset, 0).read_bytes())
    record.model_copy(update={"ledger": (sha256.hexdigest(),), "continues": (record.checksum,)}).save(request.dataset)
    (request.dataset / "catalogue").mkdir()
    update_audit_page(request.dataset, request.audit)
    assert contents(request)["exported"] == 2
    fragment = request.export / "outcomes/part-00000.parquet"
    pq.write_table(pq.read_table(fragment).slice(0, 1), fragment)
    update_audit_page(request.dataset, request.audit)
    (volume,) = request.dataset.glob("catalogue/exported-*")
    assert (contents(request)["exported"], pq.read_table(volume)["clip_id"].to_pylist()) == (1, [first.clip_id])


def test_it_sees_the_export_that_was_just_made_and_is_also_written_after_a_refusal(built):
    request, _ = built
    aside = request.export.rename(request.out / "later")
    with pytest.raises(UserError, match="no such person"), update_page_on_exit(request, Console(quiet=True)):
        raise UserError("no such person")
    assert contents(request)["exported"] == 0
    with update_page_on_exit(request, Console(quiet=True)):
        aside.rename(request.export)
    assert contents(request)["exported"] == 2


def test_a_dropped_sample_is_counted_and_not_shown_as_kept(tmp_path, visit, run):
    clip = Clip("set", "a.mp4", "/nowhere/a.mp4")
    page = written(tmp_path, clip, TOLD)
    drop(tmp_path / "set", clip, t0_s=0.0, t1_s=4.0, face=(0.1, 0.2, 0.3, 0.6))
    assert run("audit", tmp_path / "set", "--review", 1, "--out", page)[0] == 0
    visit.open(page)
    found = visit.page.locator
    assert brightness(found(".gallery img")) == pytest.approx([100, 150], abs=2)
    assert "in 3 samples, of which 1 was dropped in review" in found(".figure.out").inner_text()
    kept = found(".example", has_not=found(".why"))
    assert kept.count() == 2
    assert clip.clip_id not in kept.locator(".id code").all_inner_texts()
    found(".track").press("Home")
    assert found(".viewer .reason").inner_text() == "dropped in review"


def test_a_build_in_a_bucket_gets_its_page_once(built, s3):
    request, clips = built
    drop(request.dataset, clips[0])
    remote = BuildRequest(request.footage, location(f"s3://{BUCKET}/out"))
    for path in filter(Path.is_file, request.dataset.rglob("*")):
        (remote.dataset / path.relative_to(request.dataset).as_posix()).write_bytes(path.read_bytes())
    update_audit_page(remote.dataset, remote.audit)
    assert (contents(remote)["dropped"], contents(remote)["review"]) == (1, None)
    remote.audit.write_bytes(marked := remote.audit.read_bytes() + b"\n")
    update_audit_page(remote.dataset, remote.audit)
    assert remote.audit.read_bytes() == marked
