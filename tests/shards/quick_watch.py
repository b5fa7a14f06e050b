"""Make readers notice a takedown without delay."""

import pytest

LOOK_S = "faceloom.shards.reading.watch.LOOK_S"


@pytest.fixture
def _looking(monkeypatch):
    monkeypatch.setattr(LOOK_S, 0)
