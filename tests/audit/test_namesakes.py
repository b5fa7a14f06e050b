"""``what-if``, ``explain`` and a spot check call a source ``dataset/key`` if another dataset has its key too."""

import json
import re
from unittest.mock import Mock

import pyarrow as pa

from faceloom.audit.prediction import report
from faceloom.audit.prediction.dataset import ReselectionResult
from faceloom.audit.prediction.records import PredictedSample, ReselectionTotals
from faceloom.review import spot_check
from faceloom.shards.decisions.stills import SCHEMA, write_stills
from tests.audit.page.namesakes import NAMES, dataset  # noqa: F401
from tests.curation.ledgers import CONFIG


def find_names(text):
    return set(re.findall(r"(?:\w+/)?\d\.mp4", text))


def test_moves_are_printed_with_the_dataset_and_keep_their_keys_in_json(dataset, run):  # noqa: F811
    command = "what-if", dataset, "--set", "motion.max_yaw_deg=5"
    assert find_names(run(*command)[1]) == {"jan/1.mp4", "feb/1.mp4", "feb/2.mp4"}
    assert find_names(run(*command, "--limit", 1)[1]) == {"jan/1.mp4"}
    assert {move["source"] for move in json.loads(run(*command, "--json")[1])["moved_clips"]} == {"1.mp4", "2.mp4"}


def test_predicted_samples_are_printed_with_the_dataset(dataset, tmp_path, monkeypatch):  # noqa: F811
    def reselect(_dataset, _queries, _max_footage_s, on_samples):
        on_samples([PredictedSample("new", "0" * 16, key, 0, 4, 0, dataset="feb") for key in ("1.mp4", "2.mp4")])
        return ReselectionResult([ReselectionTotals(seconds=8)], 1, 1, 1)

    monkeypatch.setattr(report, "reselect_dataset", reselect)
    lines = report.report_selection(dataset, CONFIG, 60, 5, out := tmp_path / "samples.csv").format_lines()
    assert find_names("\n".join(lines)) == {"feb/1.mp4", "2.mp4"}
    assert out.read_text().splitlines()[0] == "fate,clip_id,source_key,t0_s,t1_s,lane,unseen,why"


def test_a_still_is_explained_with_the_dataset(dataset, run):  # noqa: F811
    still = {"lane_id": "lane", "dataset": "feb", "outcome": "unused"}
    stills = [still | {"still_id": "a", "source_key": "1.mp4"}, still | {"still_id": "b", "source_key": "2.mp4"}]
    write_stills(dataset, pa.Table.from_pylist(stills, SCHEMA))
    assert run("explain", dataset, "a")[1].startswith("still a of feb/1.mp4: ")
    assert run("explain", dataset, "b")[1].startswith("still b of 2.mp4: ")


def test_a_spot_check_names_the_dataset_in_its_verdicts(dataset, monkeypatch):  # noqa: F811
    monkeypatch.setattr(spot_check, "MediaService", Mock())
    spot_check.begin_spot_check(dataset, 3, print)
    routes = spot_check.SpotCheckRoutes(dataset, None, "set")
    messages = []
    while "result" not in (progress := routes._describe()):
        messages.append(routes._save_key_press(spot_check._KeyPress(action="unfit", turn=progress["turn"])))
    assert find_names("\n".join(messages)) == NAMES
