"""Every kind of derivative is declared, and keeps the names under which it is stored."""

import hashlib
from typing import get_args

import pytest

from faceloom.shards.side_tables.derivative_kinds import DERIVATIVE_KINDS, REBUILD, Kind
from faceloom.shards.side_tables.derivatives import Derivative


def test_every_kind_has_its_row():
    assert DERIVATIVE_KINDS.keys() == {*get_args(Kind)}


@pytest.mark.parametrize("kind", DERIVATIVE_KINDS)
def test_the_user_is_told_what_to_do_about_what_a_takedown_cannot_clean(kind):
    row = DERIVATIVE_KINDS[kind]
    assert bool(row.manual_remedy) == (row.content not in ("dataset", "export", "run"))


@pytest.mark.parametrize(
    ("kind", "identity"), [(REBUILD, b"second cut ../out "), ("repack", b"repack ../out 0123"), ("run", b"run ../out ")]
)
def test_an_entry_keeps_the_file_name_by_which_receipts_know_it(tmp_path, kind, identity):
    entry = Derivative.from_output(tmp_path / "set", kind, tmp_path / "out", "0123")
    assert entry.name == f"{hashlib.sha256(identity).hexdigest()[:16]}.json"
