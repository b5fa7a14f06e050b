"""What ``faceloom.build`` makes of its arguments."""

from pathlib import Path
from unittest.mock import Mock

import pytest

import faceloom
from faceloom.storage.location import location


@pytest.mark.parametrize("name", ["reuse", "person"])
@pytest.mark.parametrize(("kind", "text"), [(str, "earlier"), (Path, "earlier"), (location, "s3://footage/earlier")])
def test_one_path_is_the_same_as_a_list_of_it(tmp_path, monkeypatch, name, kind, text):
    monkeypatch.setattr("faceloom.builder.api.BuildRunner", job := Mock())
    for given in (kind(text), [kind(text)]):
        faceloom.build(tmp_path, tmp_path / "out", **{name: given})
        assert list(map(str, getattr(job.call_args.args[0], name))) == [text]
