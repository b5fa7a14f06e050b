"""Measures that users add: how they are found, what they see, and what their mistakes cost."""

import hashlib
import pickle
import subprocess
import sys
from pathlib import Path
from typing import ClassVar

import numpy as np
import pytest

from faceloom import Limit, Measure
from faceloom.config import values
from faceloom.curation.config import DEFAULT_MEASURES, declarations, other_than_default, own_measures
from faceloom.curation.execution.workers import FaceWork
from faceloom.curation.ledger import write_fragment
from faceloom.curation.manifest.clips import Clip, write_manifest
from faceloom.curation.measure.loading.own import LoadedMeasure, MeasureError
from faceloom.curation.planning.advice import measures_on_cpus
from faceloom.curation.planning.pools import PoolSizes
from faceloom.curation.planning.worker_memory import estimate_worker_gib, size_face_pool
from faceloom.curation.preflight import pool_sizes, prepare
from faceloom.curation.reconfiguration import reconfigured
from faceloom.curation.rules.effects import changes
from faceloom.curation.rules.outcome import Failed, Kept
from faceloom.curation.stored_settings import recorded_config
from faceloom.errors import UserError
from faceloom.landmarks.record import dequantise, to_crop
from faceloom.shards.schema import decode_field
from faceloom.shards.video import decode_video
from tests import videos
from tests.curation.measure.user_measure import Level, added

EXAMPLE = Path(__file__).parents[3] / "examples/own_measure.py"


@pytest.fixture(scope="module")
def clip(man, tmp_path_factory):
    """Six seconds of the man, with a click after one."""
    path = tmp_path_factory.mktemp("clip") / "man.mp4"
    videos.write(path, [*man, *man[:60:-1]], rate=30, sound=videos.clicks(6, [1.0]))
    return Clip("test", "man", str(path))


@pytest.fixture
def manifest(clip, tmp_path):
    write_manifest([clip], tmp_path / "clips.parquet")
    return tmp_path / "clips.parquet"


SEEN = []


class NotTheFirst(Level):
    def load(self, device):
        return device

    def __call__(self, window):
        SEEN.append((self.loaded, window.frames(2), window.positions(2), window.landmarks(None), window.audio()))
        return {"value": np.float32(9 if len(SEEN) <= 2 else 1)}


def test_a_rejected_window_gives_way_to_the_next_and_a_measure_sees_what_the_sample_stores(clip):
    """The first window is rejected, and then its shortest prefix."""
    settings = ["window.most=1", "sample_video.preset=ultrafast"]
    ((decision, draft),) = FaceWork(added(NotTheFirst, settings=settings)).decide(clip)
    assert (decision.outcome, decision.statistics["not_the_first_value"], len(SEEN)) == (Kept(), 1, 3)
    device, frames, positions, landmarks, _ = SEEN[2]
    assert (device, positions.tolist()) == ("cpu", [3, 9, 15, 21, 27, 33, 39, 45])
    stored = decode_video(draft.fields["video.mp4"])[positions].astype(int)
    assert np.abs(stored - frames).mean() < 2.5 < np.abs(stored - SEEN[0][1]).mean()
    points = dequantise(decode_field("landmarks.u16.npy", draft.fields["landmarks.u16.npy"]))
    np.testing.assert_allclose(
        landmarks, to_crop(points, draft.meta["source_wh"], draft.meta["crop_xywh"], (720, 480)), atol=0.1
    )
    assert videos.first_click_s(SEEN[0][4][None], 16_000) == pytest.approx(1.0, abs=0.01)


class Broken(Level):
    def __call__(self, window):
        return {}["oops"]


def test_an_exception_is_a_failed_row_that_names_the_measure(clip):
    ((decision, draft),) = FaceWork(added(Broken)).decide(clip)
    message = f"{clip.path}: the measure broken raised KeyError: 'oops'"
    assert (decision.outcome, draft) == (Failed("broken", "MeasureError", message), None)


def returning(result):
    class Returns(Level):
        def __call__(self, window):
            return result

    return LoadedMeasure(Returns())(None)


@pytest.mark.parametrize(
    "result",
    [{"valeu": 1}, {}, {"value": 1, "more": 2}, 1.0, None, {"value": "1"}, {"value": np.ones(2)}, {"value": np.inf}],
)
def test_a_wrong_result_is_an_error(result):
    with pytest.raises(MeasureError, match="the measure returns returned"):
        returning(result)


def test_numbers_of_any_type_count_and_none_means_not_judged():
    assert [returning({"value": each}) for each in (1, True, np.uint8(1), np.ones(1))] == [{"value": 1.0}] * 4
    assert returning({"value": None}) == returning({"value": np.nan}) == {}


@pytest.mark.parametrize(
    ("body", "message"),
    [
        ({"statistics": {}, "limits": ()}, "has no statistics"),
        ({"statistics": {"value": "a level"}}, r'\("unit", "meaning"\)'),
        ({"statistics": {"Value": ("", "")}}, "the name 'Value' must consist"),
        ({"limits": [Limit("high", "valeu", at_most="most")]}, "'valeu', which is not one of its statistics"),
        ({"limits": [Limit("high", "value", at_most="mots")]}, "needs a numeric setting.*mots"),
        ({"limits": Level.limits * 2}, "a unique name"),
        ({"name": "text", "statistics": {"share": ("", "")}, "limits": ()}, "a second column named text_share"),
        ({"name": "no", "limits": [Limit("face", "value", at_most="most")]}, "a second rule named no_face"),
        ({"limits": [Limit(f"r{i}", "value", at_most="most") for i in range(65)]}, "at most 64"),
    ],
)
def test_a_class_that_contradicts_itself_or_the_ledger_is_refused(manifest, tmp_path, body, message):
    with pytest.raises(UserError, match=message):
        prepare(added(type("Odd", (Level,), {"__module__": __name__, **body})), manifest, tmp_path / "out")


@pytest.mark.parametrize(
    ("setting", "message"),
    [
        ("measures.level.mots=1", "measures.level.mots: no such key; the nearest is most"),
        ("measures.level.most=high", "measures.level.most: Input should be a valid number"),
        ("measures.levle.most=1", r"the measure levle, which is not loaded \(loaded: level\)"),
    ],
)
def test_a_wrong_setting_is_refused(setting, message):
    with pytest.raises(UserError, match=message):
        added(Level, settings=[setting])


@pytest.mark.parametrize(
    ("text", "spec", "message"),
    [
        ("", "absent.py:A", "no such file"),
        ("", "absent.module:A", "no such module"),
        ("", "mine.py", "has no measure; subclass"),
        (EXAMPLE.read_text(), "mine.py:Dark", "has no measure Dark; choose one of: mine.py:Brightness"),
        ("\nimport absent_library", "mine.py:A", "ModuleNotFoundError in line 2: No module named 'absent_library'"),
        ("def (", "mine.py:A", "SyntaxError"),
    ],
)
def test_a_measure_that_cannot_be_found_is_explained(tmp_path, monkeypatch, text, spec, message):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(sys, "path", [*sys.path])
    Path("mine.py").write_text(text)
    with pytest.raises(UserError, match=message):
        added(spec)


def test_only_a_change_of_code_or_weights_refuses_a_resume(manifest, tmp_path, monkeypatch):
    monkeypatch.setattr(sys, "path", [*sys.path])
    file, weights, out = tmp_path / "mine.py", tmp_path / "net.bin", tmp_path / "out"
    text = "from pathlib import Path\n" + EXAMPLE.read_text().replace("    min_luma:", "    net: Path\n    min_luma:")

    def planned(text, content=b"1", encoding="utf-8"):
        file.write_bytes(text.encode(encoding))
        weights.write_bytes(content)
        return prepare(added(str(file), settings=[f"measures.brightness.net={weights}"]), manifest, out)

    first = planned(text)
    first.record.save(out)
    assert planned(text.replace("0.299", "0.3")).record != first.record  # nothing is stored yet
    write_fragment(out, 0, [], first.record.config_fingerprint)
    assert str(file) not in (out / "dataset.json").read_text()
    assert planned(f"{text}# a comment\n".replace("\n", "\r\n"), encoding="utf-8-sig").record == first.record
    with pytest.raises(UserError, match=r"the measure brightness has changed .* \(its code\)"):
        planned(text.replace("0.299", "0.3"))
    with pytest.raises(UserError, match=r"has changed .* \(its weights\)"):
        planned(text, b"22")
    with pytest.raises(UserError, match="its weights differ from the driver's"):
        own_measures(first.config)[0].open("cpu")
    with pytest.raises(UserError, match="was started with the measure brightness"):
        prepare(added(), manifest, out)


SCRIPT = """
import numpy as np
from functools import partial
from faceloom import Measure
from faceloom.curation.measure.loading.code import hash_script_measure
SCALE, unrelated = 2, 0
TABLE, POOL, PART = np.array([1.0]), np.mean, partial(max, 5)
def helper(x): return x * SCALE + 7
def closed(y): return lambda: y
inner = closed(11)
class Mine(Measure):
    _k = 13
    def __call__(self, window): return [helper(1) in {"a", "b", "c"}, POOL(TABLE, axis=0), PART(inner())]
print(hash_script_measure(Mine()))
"""
CHANGES = {
    "2, 0": "3, 0",
    "+ 7": "+ 8",
    "[1.0]": "[0.0]",
    "mean": "median",
    "5)": "6)",
    "11": "12",
    "13": "14",
    "axis": "out",
}


def test_of_a_script_only_what_the_measure_uses_counts():
    variants = [SCRIPT, SCRIPT.replace("2, 0", "2, 1"), *(SCRIPT.replace(*change) for change in CHANGES.items())]

    def hashes(*scripts):
        done = subprocess.run([sys.executable, "-c", "".join(scripts)], capture_output=True, text=True, check=True)
        return done.stdout.split()

    first, unrelated, *changed = hashes(*variants)
    assert [first] == [unrelated] == hashes(SCRIPT)
    assert len({first, *changed}) == 1 + len(CHANGES)


def test_paths_count_wherever_they_stand_and_sets_have_one_order(tmp_path):
    class Several(Level):
        weights: dict[str, list[Path]]
        tags: frozenset[str] = frozenset("fedcba")

    (tmp_path / "a").write_bytes(b"1")
    config = added(Several(weights={"net": [tmp_path / "a", tmp_path]}))
    assert declarations(config)[0].weights == (hashlib.sha256(b"1").hexdigest(),) * 2
    assert config.measures["several"]["tags"] == list("abcdef")


@pytest.mark.filterwarnings("ignore:Field name")
def test_slips_that_would_leave_no_filter_are_refused():
    class Misspelt(Level):
        limit: ClassVar = Level.limits

    class Annotated(Level):
        name: str = "other"

    class Empty(Measure):
        statistics = Level.statistics

    for kind, message in ((Misspelt, r"limits = \[Limit"), (Annotated, "remove its annotation"), (Empty, "__call__")):
        with pytest.raises(UserError, match=message):
            added(kind)
    for wrong in ({"at_least": 60}, {}, {"at_most": "most", "says": "is {:.1f}"}):
        with pytest.raises(ValueError, match="the limit high"):
            Limit("high", "value", **wrong)


def test_the_record_is_enough_to_decide_again(manifest, tmp_path):
    record = prepare(added(Level(most=None)), manifest, tmp_path / "out").record
    was = pickle.loads(pickle.dumps(recorded_config(record.config)))  # noqa: S301
    assert own_measures(was)[0].code is None
    assert other_than_default(was)["measures"] == dict.fromkeys(DEFAULT_MEASURES, False) | {
        "level": {"most": None, "gain": 1}
    }
    now = reconfigured(was, None, ["measures.level.most=2", "measures.level.gain=3"])
    effects = [(each.setting, each.effect.kind, set(each.effect.stale)) for each in changes(was, now)]
    assert effects == [
        ("measures.level.most", "threshold", set()),
        ("measures.level.gain", "measurement", {"level_value"}),
    ]
    assert declarations(reconfigured(was, "demo", [])) == declarations(was)
    for wrong, message in (("mots=1", "the nearest is measures.level.most"), ("most=high", "must be a number")):
        with pytest.raises(UserError, match=message):
            reconfigured(was, None, [f"measures.level.{wrong}"])


def test_what_an_instance_sets_wins_over_the_configuration():
    config = added(Level(most=1), settings=["measures.level.most=2", "measures.level.gain=3"])
    assert values(config)["measures"] == {"level": {"most": 1, "gain": 3}}


class Heavy(Level):
    memory_gib = 4
    uses_gpu = True


def test_pools_allow_for_the_memory_and_the_gpus_of_a_measure():
    config = added(Heavy, settings=["run.face.memory_mib=100"])
    assert estimate_worker_gib(config, False)[0] == estimate_worker_gib(added(), False)[0] + 4
    assert (size_face_pool(config).recycle_mib, size_face_pool(config).memory_mib) == (3072 + 4096, 100)
    assert "run.measure.gpus" in measures_on_cpus(config, {"GPU": 1})
    shared = added(Heavy, settings=["run.face.gpus=0.25", "run.flow.gpus=1"])
    assert measures_on_cpus(shared, {"GPU": 1}) is None
    assert pool_sizes(shared.run, {"CPU": 128, "GPU": 8}, shared) == PoolSizes(face=16, flow=4)


def test_settings_lists_those_of_a_measure(run):
    code, out, _ = run(
        "settings", "curate", "--measure", f"{EXAMPLE}:Brightness", "--set", "measures.brightness.min_luma=9"
    )
    assert code == 0
    assert "measures.brightness.min_luma=9.0  # Darkest face that is kept, from 0 to 255." in out.splitlines()


def test_the_classes_that_a_script_uses_stay_in_the_modules_that_its_hash_names():
    """``hash_script_measure`` hashes these names, so moving a class would outdate the stored values of users' scripts."""
    import faceloom

    assert [each.__module__ for each in (faceloom.Limit, faceloom.Measure, faceloom.Window)] == [
        "faceloom.curation.measure.base",
        "faceloom.curation.measure.base",
        "faceloom.curation.measure.view",
    ]
