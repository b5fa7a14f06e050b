"""How the stills of an export follow its dataset, and at which sizes they are trained."""

import hashlib
import math
from unittest.mock import Mock

import numpy as np
import pytest
from PIL import Image

from faceloom.exports import stills as _stills
from faceloom.exports.registry import TARGETS
from faceloom.exports.targets.still_buckets import choose_buckets, separate_sizes
from faceloom.exports.updates import still_files
from faceloom.exports.updates.still_files import StillChanges, sync_stills
from faceloom.shards.decisions.stills import STILLS_FOLDER
from tests import videos


def test_the_list_of_stills_is_requested_once(tmp_path, monkeypatch):
    monkeypatch.setattr(_stills, "read_bytes_if_exists", read := Mock(wraps=_stills.read_bytes_if_exists))
    assert sync_stills(tmp_path, tmp_path / "export", TARGETS["musubi"]) == StillChanges()
    assert read.call_count == 1


def as_ltx2(size, buckets):
    """After ``_get_resolution_bucket_for_item`` in its ``process_videos.py``."""
    return min(buckets, key=lambda each: (abs(math.log(size[0] / size[1] * each[1] / each[0])), -math.prod(each)))


def as_diffusion_pipe(size, buckets):
    """After ``_find_closest_size_bucket`` in its ``dataset.py``."""
    shapes = sorted({round(width / height, 3) for width, height in buckets})
    return buckets[np.abs(np.log(shapes) - math.log(size[0] / size[1])).argmin()]


@pytest.mark.parametrize("multiple", [16, 32])
@pytest.mark.parametrize(("count", "least"), [(40, 0.8), (3000, 0.55)])
def test_no_still_shrinks_another(multiple, count, least):
    random = np.random.default_rng(0)
    shapes = [*random.choice([1, 3 / 4, 16 / 9], count // 2), *random.uniform(0.56, 1.8, count // 2)]
    sides = np.geomspace(320, 2000, count)[random.permutation(count)]
    stills = {(int(side * max(by, 1)), int(side / min(by, 1))) for side, by in zip(sides, shapes, strict=True)}
    written = separate_sizes(stills, multiple)
    buckets = choose_buckets({*written.values()}, multiple)
    assert all(as_ltx2(size, buckets) == as_diffusion_pipe(size, buckets) == size for size in {*written.values()})
    for still in stills:
        smaller, larger = sorted(np.divide(written[still], still))
        assert 0.8 * larger < smaller <= larger <= 1
        assert math.prod(written[still]) >= least * math.prod(choose_buckets([still], multiple)[0])


@pytest.mark.parametrize(("trainer", "choose"), [("ltx2", as_ltx2), ("diffusion-pipe", as_diffusion_pipe)])
def test_photos_keep_their_pixels_when_a_small_still_comes_and_goes(tmp_path, monkeypatch, trainer, choose):
    rows, out, target = [], tmp_path / "export", TARGETS[trainer]
    monkeypatch.setattr(still_files, "resolve_still_decisions", lambda _: rows)
    monkeypatch.setattr("faceloom.usable.samples.resolve_still_decisions", lambda _: rows)
    (stored := tmp_path / STILLS_FOLDER).mkdir()
    out.mkdir()

    def add(name, width, height):
        data = videos.write_image(stored / f"{name}.jpg", videos.numbered(len(rows), height, width)).read_bytes()
        row = {"still_id": name, "file": f"{name}.jpg", "sha256": hashlib.sha256(data).hexdigest()}
        rows.append(row | {"width": width, "height": height, "caption": "a man", "left_out": None})
        return sync_stills(tmp_path, out, target)

    add("photo", 1200, 1600)
    add("mine", 1600, 1200)
    (out / "images/mine.jpg").write_bytes(b"retouched")
    assert add("small", 512, 683) == StillChanges(added=1, resized=1)
    assert sync_stills(tmp_path, out, target) == StillChanges()
    buckets = choose_buckets({each.size for each in _stills.list_stills(out)}, target.multiple)
    photo, small = (np.array(Image.open(out / f"images/{name}.jpg")) for name in ("photo", "small"))
    assert (videos.number_of(photo), videos.number_of(small)) == (0, 2)
    assert choose(photo.shape[1::-1], buckets)[1] >= 1152
    assert choose(small.shape[1::-1], buckets) == (512, 672)
    rows.pop()
    assert sync_stills(tmp_path, out, target) == StillChanges(removed=1, resized=1)
    assert (out / "images/photo.jpg").read_bytes() == (stored / "photo.jpg").read_bytes()
    assert (out / "images/mine.jpg").read_bytes() == b"retouched"
