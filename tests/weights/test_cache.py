"""What is kept on disk saves work, and never hides a change."""

import hashlib
import os
from unittest.mock import Mock

import numpy as np
import pytest

from faceloom.curation.networks.litert_graph import LiteRtGraph
from faceloom.landmarks.mediapipe.model_cache import load_generated_model
from faceloom.weights import cache as _cache
from faceloom.weights import models
from faceloom.weights.cache import cache_on_disk


@pytest.fixture(autouse=True)
def folder(tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path))
    return tmp_path / "faceloom/prepared"


@pytest.mark.parametrize(
    "damage", [lambda data: b"", lambda data: data[:-1], bytes.swapcase, lambda data: bytes(len(data))]
)
def test_a_damaged_entry_is_made_again_once(folder, damage):
    make = Mock(return_value=b"network")
    cache_on_disk("key", make)
    (entry,) = folder.iterdir()
    entry.write_bytes(damage(entry.read_bytes()))
    assert [cache_on_disk("key", make) for _ in range(2)] == [b"network"] * 2
    assert make.call_count == 2


def test_a_cache_that_cannot_be_written_costs_only_time(folder):
    folder.parent.write_text("a file")
    assert cache_on_disk("key", lambda: b"network") == b"network"


def test_the_oldest_entries_make_room(folder, monkeypatch):
    monkeypatch.setattr(_cache, "_MAX_CACHE_BYTES", 250)
    for number in range(4):
        cache_on_disk(number, Mock(return_value=bytes([number]) * 100))
        for entry in folder.iterdir():
            os.utime(entry, (0, entry.read_bytes()[-1]))
    assert sorted(entry.read_bytes()[-1] for entry in folder.iterdir()) == [2, 3]


def test_a_later_process_hashes_weights_only_if_they_changed_even_with_the_same_times(tmp_path, monkeypatch):
    weights, size = tmp_path / "weights", 3 << 20
    monkeypatch.setattr(models, "_sha256", hashing := Mock(wraps=models._sha256))
    for last, hashes in (b"a", 1), (b"a", 1), (b"b", 2):
        weights.write_bytes(content := bytes(size - 1) + last)
        assert models._cached_sha256.__wrapped__(weights, size, (0, 0)) == hashlib.sha256(content).hexdigest()
        assert hashing.call_count == hashes


def test_a_packed_model_follows_its_weights_and_options(tmp_path):
    weights, packed = tmp_path / "weights", []

    def add(length):
        def pack():
            packed.append(length)
            graph = LiteRtGraph((1, length))
            return graph.pack(graph.apply("ADD", [graph.input, [float(weights.read_text())]], (1, length)))

        return load_generated_model(pack, [weights], length)(np.ones(length, np.float32))[0][0].tolist()

    weights.write_text("1")
    assert [add(1), add(1), add(2)] == [[2], [2], [2, 2]]
    weights.write_text("10")
    assert add(1) == [11]
    assert packed == [1, 2, 1]
