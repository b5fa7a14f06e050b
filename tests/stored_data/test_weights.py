"""Datasets name versions of Faceloom's own weights, so these never change. ``weights.sha256`` is from ``sha256sum``."""

import json
from pathlib import Path

import pytest
from typer.testing import CliRunner

from faceloom.cli.models import group
from faceloom.curation.stored_settings import read_weight_versions
from faceloom.weights.models import file_sha256
from faceloom.weights.own import (
    FOLDER,
    PROVENANCE_SUFFIX,
    WEIGHTS_KINDS,
    list_versions,
    locate_weights,
    read_provenance,
)


def test_no_version_is_changed_or_removed():
    pinned = dict(line.split()[::-1] for line in Path(__file__).with_name("weights.sha256").read_text().splitlines())
    found = {file.name: file_sha256(file) for file in FOLDER.glob("[!.]*") if not file.name.endswith(PROVENANCE_SUFFIX)}
    assert found == pinned, "a refit must be a new version; add its line to weights.sha256, and change no other"


def test_a_record_without_versions_means_the_first():
    assert dict(read_weight_versions({})) == dict.fromkeys(WEIGHTS_KINDS, 1)


@pytest.mark.parametrize("name", WEIGHTS_KINDS)
def test_each_version_has_its_origin_and_a_refit_lists_its_inputs(name):
    for version in {1, *list_versions(name)}:
        about = read_provenance(name, version)
        assert about.sha256 == file_sha256(locate_weights(name, version))
        assert version == 1 or (not about.unlisted and {len(each["sha256"]) for each in about.inputs} == {64})


def test_the_list_of_models_says_what_is_not_known():
    blocks = CliRunner().invoke(group, ["list"]).stdout.split("\n\n")
    told = {name: block for name in WEIGHTS_KINDS for block in blocks if block.startswith(f"weights.{name}, version 1")}
    unlicensed = {name for name in WEIGHTS_KINDS if "no known licence" in told[name]}
    assert unlicensed == {"jumps", "laid_text", "patches", "covers", "company", "music", "sync_network"}
    assert "list of inputs: the frames" in told["covers"]
    rows = json.loads(CliRunner().invoke(group, ["list", "--json"]).stdout)
    assert len(next(row for row in rows if row["name"] == "weights.lip_sync")["inputs"]) == 30
