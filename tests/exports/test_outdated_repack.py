"""An existing export of a repack follows the drops in the repack's original, and is refused after a corrected licence."""

import pyarrow as pa
import pytest

from faceloom.errors import UserError
from faceloom.exports.options import ExportOptions
from faceloom.exports.plan import prepare
from faceloom.ingest.corrections.amendment import amend_dataset
from faceloom.ingest.corrections.differences import LABEL_COLUMNS
from faceloom.managing.repack import repack
from tests.exports.coded_footage import Sample, _no_skeletons, dataset_of, export, footage  # noqa: F401
from tests.exports.export_updates import decide, for_trainer, prompts, undo


@pytest.fixture
def made(tmp_path, footage):  # noqa: F811
    """A build, its repack, and the ids of their two samples."""
    samples = Sample("a"), Sample("b")
    build = dataset_of(tmp_path, footage, samples, with_people=False)
    repack(build, tmp_path / "train", 9)
    return build, tmp_path / "train", [sample.id for sample in samples]


def test_an_update_follows_a_drop_and_its_undoing(made, tmp_path):
    build, packed, (a, b) = made
    export(packed, "musubi")
    decisions = decide(build, "drop", a)
    export(packed, "musubi")
    assert set(prompts(tmp_path / "out")) == {b}
    assert a not in for_trainer(tmp_path / "out")

    undo(build, decisions)
    export(packed, "musubi")
    assert set(prompts(tmp_path / "out")) == {a, b}


def test_an_interrupted_export_resumes_without_the_dropped_sample(made, tmp_path):
    build, packed, (a, b) = made
    prepare(packed, tmp_path / "out", "musubi", ExportOptions(9))
    decide(build, "drop", a)
    export(packed, "musubi")
    assert set(prompts(tmp_path / "out")) == {b}


def test_a_corrected_licence_is_refused_after_the_drops_are_applied(made, tmp_path):
    build, _, (a, b) = made
    labels = dict.fromkeys(LABEL_COLUMNS)
    no_rows = pa.table({"clip_id": [], "part": []})
    amend_dataset(build, {0: {b: labels | {"licence": "CC0"}}}, no_rows, ())
    repack(build, packed := tmp_path / "labelled", 9)
    export(packed, "musubi")
    decide(build, "drop", a)
    amend_dataset(build, {0: {b: labels | {"licence": "CC BY"}}}, no_rows, ())
    with pytest.raises(UserError, match=rf"(?s)another licence.*--renew.*delete {tmp_path / 'out'}"):
        export(packed, "musubi")
    assert set(prompts(tmp_path / "out")) == {b}
