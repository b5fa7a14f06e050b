"""The server on a made-up ledger without videos: who may ask it, what it lists, and what it saves."""

import json
import os
import shutil
import socket
import subprocess
from concurrent.futures import ThreadPoolExecutor
from urllib.parse import urlsplit

import pyarrow.parquet as pq
import pytest

from faceloom.curation.ledger import read_ledger
from faceloom.shards.format.leases import lease_for_writing
from tests.e2e.command import FRESH
from tests.review.serving import opened, served


@pytest.fixture(scope="module")
def samples(original):
    """The kept rows of the ledger, with what lies beside it."""
    added = {row["clip_id"]: row for path in original.glob("measures/added/*.parquet") for row in rows(path)}
    people = {face_track["track"]: face_track["person"] for face_track in rows(original / "people.parquet")}
    kept = [row for row in read_ledger(original).to_pylist() if row["outcome"] == "kept"]
    assert len(kept) > 400
    return [row | added.get(row["clip_id"], {}) | {"person": people.get(row["track"])} for row in kept]


@pytest.fixture(scope="module")
def server(original):
    """For tests that decide nothing."""
    with served(shutil.copytree(original, original.with_name("served")), environment=FRESH) as server:
        yield server


def rows(path):
    return pq.read_table(path).to_pylist()


def ids(cards):
    return [card.get("id") or card["clip_id"] for card in cards]


def lines(dataset):
    return [json.loads(line) for line in (dataset / "decisions.jsonl").read_bytes().splitlines()]


def test_only_the_page_itself_is_answered(server):
    address = urlsplit(server.url)
    root, clip = f"http://{address.netloc}", server.cards(1)[0]["id"]
    wish = {"id": "0" * 16, "edition": "", "action": "drop", "of": "clip", "target": clip}
    for url, headers in [
        (f"{root}/", {}),
        (f"{root}/{'0' * 32}/", {}),
        (server.url[:-2] + "/", {}),
        (server.url, {"Host": f"example.org:{address.port}"}),
        (server.url, {"Host": f"127.0.0.1.example.org:{address.port}"}),
        (server.url, {"Origin": "http://example.org"}),
        (server.url, {"Origin": f"http://127.0.0.1:{address.port + 1}"}),
        (server.url, {"Origin": "null"}),
        (server.url, {"Sec-Fetch-Site": "same-site", "Sec-Fetch-Dest": "image"}),
    ]:
        for method, path in (("GET", ""), ("GET", f"clip/{clip}/still"), ("POST", "decisions")):
            assert server.request(method, url + path, headers=headers, json=wish).status_code == 403, (url, headers)
    assert server.get("summary")["counts"]["dropped"] == 0
    tunnel = {"Host": "localhost:9000", "Origin": "http://localhost:9000"}
    link = {"Sec-Fetch-Site": "cross-site", "Sec-Fetch-Dest": "document"}
    for headers in (tunnel, link):
        page = server.request("GET", "", headers=headers)
        assert page.ok
        assert page.headers["Content-Security-Policy"] == "frame-ancestors 'none'"
        assert page.headers["Referrer-Policy"] == "no-referrer"


def test_it_listens_on_loopback_alone(server):
    import psutil

    listening = [each for each in psutil.Process(server.process.pid).net_connections() if each.status == "LISTEN"]
    assert [each.laddr.ip for each in listening] == ["127.0.0.1"]


def test_no_request_names_a_file(server):
    for path in ("dataset.json", "clip/..%2Fdataset.json/video", "stretch/-1/video", "face/dataset.json/still"):
        response = server.request("GET", path)
        assert response.status_code in (404, 422)
        assert "checksum" not in response.text


def test_clips_are_filtered_and_sorted_by_any_column(server, samples):
    scored = sorted((row for row in samples if row.get("score") is not None), key=lambda row: row["score"])
    assert ids(server.cards(sort="score", reverse=True)) == ids(scored[::-1][:200])
    assert server.cards(1, sort="score")[0]["values"] == [["score", scored[0]["score"]]]
    person, source = scored[0]["person"] or scored[1]["person"], scored[0]["source_key"]
    for query, holds in [
        ({"person": person}, lambda row: row["person"] == person),
        ({"source": source.upper()}, lambda row: row["source_key"] == source),
        ({"text": scored[3]["clip_id"]}, lambda row: row is scored[3]),
        ({"column": "score", "comparison": "<=", "value": "2"}, lambda row: (row.get("score") or 9) <= 2),
        ({"column": "mood", "comparison": "=", "value": "mood 1"}, lambda row: row.get("mood") == "mood 1"),
        ({"column": "mood", "comparison": "has", "value": "D 11"}, lambda row: row.get("mood") == "mood 11"),
    ]:
        wanted = set(ids(filter(holds, samples)))
        assert 0 < len(wanted) < 200, query
        assert set(ids(server.cards(**query))) == wanted, query
    assert server.get(f"clip/{scored[0]['clip_id']}/columns")["score"] == scored[0]["score"]


@pytest.mark.parametrize(
    ("query", "said"),
    [({"sort": 'score" FROM ledger --'}, "has no column"), ({"column": "score", "value": "0,5"}, "such as 0.5")],
)
def test_a_wrong_filter_is_explained(server, query, said):
    response = server.request("POST", "cards", json={"listing": "a", "query": query, "start": 0, "count": 1})
    assert said in response.json()["message"]


def test_rejected_stretches_come_with_their_reason_and_the_narrowest_first(server, original):
    stretches = [each for row in read_ledger(original).to_pylist() for each in row["stretches"] or ()]
    values = sorted(each["value"] for each in stretches if each["rule"] == "yaw")  # each with a threshold of 1
    cards = server.cards(view="rejected", rule="yaw")
    assert {card["label"] for card in cards} == {"head turned to the side"}
    turns = [float(card["reason"].split()[3].rstrip("°")) for card in cards]
    assert turns == pytest.approx(values, abs=0.5)
    assert {"rule": "yaw", "label": "head turned to the side", "count": len(values)} in server.get("reasons")


def test_a_long_grid_draws_few_cards_and_keeps_its_place(server, browser, samples):
    with opened(browser, server, "#sort=time") as tab:
        first = ids(server.cards(sort="time"))
        assert list(tab.shown()) == first[: len(tab.shown())]
        tab.press("End")
        tab.reload()
        assert tab.text("#position") == f"{len(samples)} of {len(samples)}"
        assert list(tab.shown())[::-1] == ids(server.cards(sort="time", reverse=True))[: len(tab.shown())]
        assert len(tab.shown()) < 40
        tab.press("/", "Tab", "Tab")
        tab.page.keyboard.type(samples[0]["source_key"])
        tab.press("Enter")
        of_source = [row for row in samples if row["source_key"] == samples[0]["source_key"]]
        assert tab.text("#position") == f"1 of {len(of_source)}"
        tab.wait_for("!unplayable.hidden && unplayable.textContent.length > 10")  # there are no videos


def test_decisions_of_many_tabs_are_all_saved_once_and_outlast_a_kill(dataset, samples):
    clips = ids(samples[:40])
    with served(dataset) as server, ThreadPoolExecutor(8) as tabs:
        list(tabs.map(lambda clip: server.decide("drop", "clip", clip, id=clip), clips + clips))
    assert sorted(line["places"][0]["sample"] for line in lines(dataset)) == sorted(clips)
    assert all(line["time"].startswith("20") for line in lines(dataset))
    with served(dataset) as server:
        assert set(clips) <= set(ids(server.cards(status="dropped")))

        # A listing keeps its order while its clips are decided.
        asked = {"listing": "mine", "query": {"status": "new"}, "start": 0, "count": 5}
        before = server.request("POST", "cards", json=asked).json()["cards"]
        server.decide("keep", "clip", before[0]["id"])
        after = server.request("POST", "cards", json=asked).json()["cards"]
        assert ids(after) == ids(before)
        assert after[0]["status"] == "kept"

        assert "shorten it" in server.decide("caption", "clip", clips[0], 422, text="a" * 10_001)["message"]
        assert "no longer in the dataset" in server.decide("drop", "clip", "f" * 16, 422)["message"]
        with lease_for_writing(dataset, "build"):
            server.decide("drop", "clip", before[1]["id"])
            assert "faceloom build" in server.get("summary")["notice"]
        assert server.get("summary")["notice"] is None

        (dataset / "decisions.jsonl").write_text("")  # as somebody may, in an editor
        assert server.get("summary")["counts"]["dropped"] == 0
        server.stop()
    assert not list(dataset.glob("driver*"))


def test_a_running_build_a_taken_port_and_a_second_review_are_named(dataset, server, original, run):
    with lease_for_writing(dataset, "build"):
        code, _, error = run("review", dataset)
    assert code == 2
    assert f"still being written by faceloom build on {socket.gethostname()}, process {os.getpid()}" in error
    port = urlsplit(server.url).port
    code, _, error = run("review", dataset, "--port", port)
    assert code == 2
    assert f"port {port}: another program is using it; choose another with --port" in error
    assert "already served by faceloom review" in run("review", original.with_name("served"))[2]
    assert "no readable dataset" in run("review", "memory://somewhere/set")[2]
    assert "has no export" in run("review", dataset, "--update-export")[2]
    assert not list(dataset.glob("driver*"))


def test_a_read_only_folder_can_be_looked_at(dataset, samples):
    before = []
    if os.getuid() == 0:  # root may write anywhere, unless it gives that right up
        before = ["setpriv", "--bounding-set=-dac_override"]
        if not shutil.which("setpriv") or subprocess.run([*before, "true"]).returncode:
            pytest.skip("root can write anywhere here")
    dataset.chmod(0o555)
    try:
        with served(dataset, before=before) as server:
            assert "is read-only, so you can browse" in server.printed
            assert "is read-only" in server.get("summary")["notice"]
            assert "is read-only" in server.decide("drop", "clip", server.cards(1)[0]["id"], 422)["message"]
    finally:
        dataset.chmod(0o755)
