"""The page, the card and the summary of a build read its catalogue, and a repetition reads no block."""

import re
from collections import Counter
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import Mock

import pyarrow as pa
import pytest

from faceloom.audit.prediction.query import ReselectionQuery
from faceloom.builder.request import BuildRequest
from faceloom.builder.steps.audit_page import update_audit_page
from faceloom.builder.steps.catalogue import update_catalogue
from faceloom.builder.summary import advice, gains
from faceloom.builder.summary.cache import memoise
from faceloom.builder.summary.summary import collect_sample_notes, count_yield
from faceloom.curation.accounting.stretches import Stretch
from faceloom.curation.card.card import update_card
from faceloom.curation.reconfiguration import reconfigured
from faceloom.shards.catalogue.tables import remove_volumes
from faceloom.shards.side_tables.measures import MeasureColumn, MeasureRecord, write_blocks
from faceloom.shards.verify import verify
from faceloom.storage.location import location
from tests.curation.ledgers import CONFIG, decided, write_whole_dataset
from tests.s3 import BUCKET


def kept(number):
    row = decided(number, ungraded=number % 2, duration_s=100.0)
    return replace(row, stretches=[Stretch(t0_s=0.0, t1_s=100.0, lane=0, outcome="kept", sample=row.clip.clip_id)])


def finish(request, transcripts=True):
    update_card(request.dataset)
    update_audit_page(request.dataset, request.audit)
    result = count_yield(request, SimpleNamespace(clips=None)).result
    setup = SimpleNamespace(
        request=request,
        config=CONFIG,
        earlier_builds=(),
        transcripts=transcripts,
        prompts=SimpleNamespace(format_lines=list),
    )
    tried = advice._estimate_gains_cached(request.dataset, [ReselectionQuery(CONFIG)], 1, 300.0, 120.0)
    return (
        (result.kept, result.seconds_out),
        collect_sample_notes(setup),
        tried,
        (request.dataset / "README.md").read_text(),
    )


def test_a_remote_build_says_the_same_and_its_repetition_asks_for_no_block(s3, tmp_path):
    local, remote = BuildRequest(tmp_path, tmp_path), BuildRequest(tmp_path, location(f"s3://{BUCKET}/remembered"))
    rows = [kept(number) for number in range(3)]
    record, ids = write_whole_dataset(local.dataset, [[row] for row in rows]), [row.clip.clip_id for row in rows]
    values = {"speaker_listening_s": [0.0, 3.0, None], "speaker_overlap_s": [None, 0.0, 2.0]}
    measure = MeasureRecord(
        name="speaker", columns=tuple(MeasureColumn(name=n, kind="number") for n in values), base=""
    )
    write_blocks(local.dataset, record, measure, pa.table({"clip_id": ids, **values}), [pa.array([i]) for i in ids])
    for path in filter(Path.is_file, local.dataset.rglob("*")):
        (remote.dataset / path.relative_to(local.dataset).as_posix()).write_bytes(path.read_bytes())
    update_catalogue(remote.dataset)
    expected = finish(local)
    assert expected[0] == (3, 300.0)
    assert "2 samples with another voice" in expected[1].other_voices[0]
    assert not finish(local, transcripts=None)[1].other_voices
    for budget in ({"shards": 5, "captions": 1, "measures": 1, "ledger": 1}, {}):
        s3.lines.clear()
        assert finish(remote) == expected
        asked = (re.search(r"/dataset/(\w+)/.*part-00001", line) for line in s3.lines)
        assert Counter(found[1] for found in asked if found) <= Counter(budget)


@pytest.mark.parametrize("change", ["nothing", "blocks", "given", "damage", "takedown"])
def test_a_result_is_computed_again_after_a_change(tmp_path, change):
    write_whole_dataset(root := tmp_path / "set", [[kept(0)]])
    (root / "catalogue").mkdir()
    assert memoise(root, "own", lambda: "old", dependencies=False) == "old"
    file = root / "catalogue/own.parquet"
    if change == "blocks":
        write_whole_dataset(root, [[kept(1)]])
    elif change == "damage":
        file.write_bytes(file.read_bytes().replace(b"old", b"odd"))
    elif change == "takedown":
        remove_volumes(root, [0])
    assert memoise(root, "own", lambda: "new", change == "given") == ("old" if change == "nothing" else "new")


def test_a_result_is_not_stored_if_the_blocks_change_meanwhile(tmp_path):
    write_whole_dataset(root := tmp_path / "set", [[kept(0)]])
    (root / "catalogue").mkdir()
    memoise(root, "own", lambda: write_whole_dataset(root, [[kept(1)]]).complete)
    assert not list((root / "catalogue").iterdir())


def test_a_small_build_estimates_its_gains_once_and_gets_no_catalogue(tmp_path, monkeypatch):
    write_whole_dataset(root := tmp_path / "set", [[kept(0)]])
    monkeypatch.setattr(
        gains,
        "estimate_gains",
        estimate := Mock(return_value={"gains": [[8, 1, 0]], "by_reason": [{"yaw": [8, 1, 0]}], "damaged": False}),
    )

    def ask(*overrides):
        query = ReselectionQuery(reconfigured(CONFIG, None, overrides))
        assert advice._estimate_gains_cached(root, [query], 1, 100.0, 120.0) == [(8, 1, 0, {"yaw": [8, 1, 0]})]
        return estimate.call_count

    assert [ask(), ask(), ask("motion.max_yaw_deg=44"), ask("motion.max_yaw_deg=44")] == [1, 1, 2, 2]
    write_whole_dataset(root, [[kept(1)]])
    assert ask("motion.max_yaw_deg=44") == 3
    assert not (root / "catalogue").exists()
    assert verify(root) == []
