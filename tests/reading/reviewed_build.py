"""A real build with a reviewer's decisions, and the cards of its review page."""

import shutil
from pathlib import Path

import pytest

from faceloom.review import cards
from faceloom.review.listing import ListingQuery, find_matching_rows
from tests import fetched
from tests.archives import unpack
from tests.stored_data.make_builds import FOOTAGE

ROOT = Path(__file__).parents[2]


@pytest.fixture
def talks(tmp_path, monkeypatch):
    """A real build with a drop, a copy, a chosen person, a reviewer's caption and a trigger."""
    unpack(ROOT / "tests/stored_data/c807b59b.tar.xz", tmp_path)
    shutil.copy(fetched.model(FOOTAGE), tmp_path / "man.mp4")
    monkeypatch.chdir(tmp_path)
    return Path("reviewed").rename("talks").absolute()


def list_cards(state, **asked):
    return cards.make_cards(state, ListingQuery(**asked), find_matching_rows(state, ListingQuery(**asked)))
