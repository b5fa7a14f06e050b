"""A made-up ledger without videos."""

import shutil

import pytest

from tests.curation.large_ledgers import add_columns, add_people, as_built, in_fragments, write_fragments


@pytest.fixture(scope="package")
def original(tmp_path_factory):
    root = tmp_path_factory.mktemp("review") / "set"
    write_fragments(root, in_fragments(as_built(900), 128), {"character": {"each": True}})
    add_columns(root)
    add_people(root, 6)
    return root


@pytest.fixture
def dataset(original, tmp_path):
    return shutil.copytree(original, tmp_path / "set")
