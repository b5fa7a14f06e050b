"""A dataset in which two videos have the same key."""

import pytest

from tests.shards.casts import Role, cast, scene

NAMES = {"jan/1.mp4", "feb/1.mp4", "2.mp4"}


@pytest.fixture
def dataset(tmp_path):
    scenes = [
        scene("1.mp4", Role("anna", lost_s=3), dataset="jan"),
        scene("1.mp4", Role("bo", lost_s=2), dataset="feb"),
        scene("2.mp4", Role("cy", lost_s=2), dataset="feb"),
    ]
    return cast(tmp_path / "set", *scenes)
