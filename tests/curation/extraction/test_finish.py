"""How a flow worker loads its networks."""

import gc

import pytest

from faceloom.curation.extraction import finish
from tests.lean import load_lean


@pytest.mark.parametrize("load", [finish.FlowTools.for_worker, finish.LateFlowTools])
def test_garbage_collection_pauses_only_while_a_network_loads(load, monkeypatch):
    monkeypatch.setattr(finish, "face_encoder", lambda *_, **__: {"collecting": gc.isenabled()})
    tools = load(load_lean("demo", ["flow.model=none", "face.encoder=patches"]), None)
    assert tools.encoder == {"collecting": False}
    assert gc.isenabled()
