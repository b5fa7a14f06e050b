"""A build with shards of different sizes, and the keys and ids of its samples."""

import pytest

from tests.shards.casts import Role, cast, scene


@pytest.fixture
def show(tmp_path):
    """A build with 12 samples in shards of 9, 0, 1 and 2."""
    panel = scene("panel.mp4", Role("anna", samples=6), Role("bo", lane=1, samples=3))
    others = scene("none.mp4"), scene("cy.mp4", Role("cy")), scene("dee.mp4", Role("dee", samples=2))
    (tmp_path / "show").mkdir()
    return cast(tmp_path / "show/dataset", panel, *others)


def keys(samples):
    return [sample["__key__"] for sample in samples]


def ids(opened, **options):
    return opened.samples(["clip_id"], **options)["clip_id"].to_pylist()
