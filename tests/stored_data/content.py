"""Compares what this code made with what a release made, perhaps on another processor."""

from pathlib import Path
from typing import Any

import cv2
import numpy as np
import pytest

from faceloom.host.gpu.device import computes_bfloat16
from faceloom.shards.dataset import index_path, tar_path
from faceloom.shards.index import read_field, read_index
from faceloom.shards.schema import decode_field
from faceloom.shards.video import decode_video
from faceloom.training.encoding.latents import bfloat16_values

REVISIONS = {
    "video.mp4": "VIDEO",
    "landmarks.u16.npy": "LANDMARKS",
    "blendshapes.npy": "LANDMARKS",
    "pose.npy": "LANDMARKS",
    "flow.npy": "FLOW",
    "flow_pairs.npy": "FLOW",
    "face.jpg": "FACE",
    "reference.jpg": "FACE",
    "face_tokens.npy": "version in the fingerprint of faceloom.curation.face_tokens.encoder.PatchTokens",
    "video_moments.safetensors": "version in the fingerprint of faceloom.training.encoding.pixels.PixelsCodec",
    "reference_moments.safetensors": "version in the fingerprint of faceloom.training.encoding.pixels.PixelsCodec",
    "landmark_latents.safetensors": "LATENTS",
}
"""What to raise when the content of a field changes."""


def done(result: tuple[int, str, str]) -> str:
    """What a command said that ended well."""
    code, told, error = result
    assert code == 0, error
    return told


def taken_down(result: tuple[int, str, str]) -> str:
    """What a takedown said that ran to its end. Its exit code must say whether it is complete."""
    code, told, error = result
    assert code == ("the takedown is incomplete" in told or '"complete": false' in told), error
    assert "the takedown is " in told or '"complete": ' in told, error
    return told


def files(folder, pattern="*"):
    found = (path for path in folder.rglob(pattern) if path.is_file() and "telemetry" not in path.parts)
    return {path.relative_to(folder): path.read_bytes() for path in found}


def assert_same_export(made: Path, released: Path) -> None:
    found, expected = files(made), files(released)
    since_ab7da1a0 = {Path("README.md"), Path("relocate.py"), Path("faceloom-places.json")}
    optional = {Path("outcomes/.configuration")} - expected.keys()
    assert found.keys() - optional == expected.keys() | since_ab7da1a0
    for name in expected:
        if name.suffix == ".mp4":
            assert alike(decode_video(found[name]), decode_video(expected[name]), 0.1), name
        elif name.suffix in (".txt", ".png", ".jpg"):
            assert found[name] == expected[name], name


def assert_same_content(made: Path, released: Path, layer: str) -> None:
    """Of the one sample of block 1, which the release made, too."""
    expected, found = sample(released, layer), sample(made, layer)
    assert found.keys() == expected.keys()
    # In a video so strongly compressed, one pixel that a processor rounds otherwise changes many, and what is made of them.
    share = 0.01 if np.array_equal(found.get("video.mp4"), expected.get("video.mp4")) else 0.1
    # With the oldest supported libraries, a release's own flow differs by just over 1 %.
    flow_share = max(share, 0.05 if computes_bfloat16() else 0.02)
    changed = {
        name: revision
        for name, revision in REVISIONS.items()
        if name in found and not alike(found[name], expected[name], flow_share if revision == "FLOW" else share)
    }
    assert not changed, f"the content has changed; of what changed by itself, raise the revision: {changed}"
    if layer == "base":
        meta, before = found["meta.json"], expected["meta.json"]
        for flow in filter(None, (meta.get("flow"), before.get("flow"))):
            del flow["p995"]  # which is among the statistics, too
            flow.pop("dtype", None)
        now, then = meta.pop("statistics"), before.pop("statistics")
        if "backlight_light" in then:  # The releases did not read the eyes, which can only add light.
            assert now["backlight_light"] >= then.pop("backlight_light")
        of_the_release = {name: now.get(name) for name in then}  # statistics may be added
        assert of_the_release == pytest.approx(then, rel=0.1, abs=0.05), "clips would be decided otherwise; raise VIDEO"
        assert meta.pop("lips_version") == 1  # No release has corrected the lips.
        assert meta == before, "samples are made or described otherwise; raise VIDEO"


def sample(dataset: Path, layer: str) -> dict[str, Any]:
    """The decoded fields in block 1."""
    fields = {}
    for entry in read_index(index_path(dataset, 1, layer)).entries:
        value = decode_field(entry.field, read_field(tar_path(dataset, 1, layer), entry))
        if entry.field.endswith(".mp4"):
            value = decode_video(value)
        elif entry.field.endswith(".jpg"):
            value = cv2.imdecode(np.frombuffer(value, np.uint8), cv2.IMREAD_COLOR)
        elif entry.field.endswith(".safetensors"):
            value = bfloat16_values(value)
        fields[entry.field] = value
    return fields


def alike(found: np.ndarray, expected: np.ndarray, share: float = 0.01) -> bool:
    """Whether they differ by no more than processors do: on average by this share of what the values vary by."""
    if found.shape != expected.shape:
        return False
    found, expected = (np.asarray(values, np.float64) for values in (found, expected))
    return bool(np.abs(found - expected).mean() <= share * np.abs(expected - expected.mean()).mean())
