"""A made-up export in tars, with samples of several shapes."""

import io
import shutil
from collections import Counter
from functools import cache
from hashlib import sha256
from itertools import chain, islice

import numpy as np

from faceloom.shards.format.clip_shards import ClipShard, ClipShardList
from faceloom.shards.format.writer import Member, write_tar
from faceloom.shards.video import encode_video

WIDE, TALL, LONG = (2, 16, 32), (2, 32, 16), (3, 16, 16)
TARS = {"first": {WIDE: "abcde"}, "mixed": {WIDE: "fg", TALL: "hij"}, "rare": {LONG: "k"}}
SHAPES = {key: shape for tar in TARS.values() for shape, some in tar.items() for key in some}


@cache
def members_of(key):
    np.save(array := io.BytesIO(), points := np.full((SHAPES[key][0], 478, 3), ord(key), np.float32))
    video = encode_video(np.full((*SHAPES[key], 3), ord(key), np.uint8), 16)
    return [Member("video.mp4", video), Member("landmarks.npy", array.getvalue(), "float32", points.shape)]


def pack(root, without=""):
    """An export of ``TARS``, which has nothing but its shards and their list."""
    shutil.rmtree(root, ignore_errors=True)
    (root / "shards").mkdir(parents=True)
    shards = []
    for name, tar in TARS.items():
        if kept := [key for key in chain(*tar.values()) if key not in without]:
            files = root / f"shards/{name}.tar", root / f"shards/{name}.parquet"
            index, data = write_tar(*files, "clips", ((key, members_of(key)) for key in kept))
            facts = {"bytes": index.tar_bytes, "sha256": index.tar_sha256, "index_sha256": sha256(data).hexdigest()}
            shapes = tuple(Counter(map(SHAPES.get, kept)).items())
            shards.append(ClipShard(file=f"shards/{name}.tar", samples=len(kept), shapes=shapes, **facts))
    ClipShardList(fps=16, fields=("video.mp4", "landmarks.npy"), shards=tuple(shards)).write(root / "shards.json")
    return root


def take_batches(loader, count):
    batches = list(islice(loader, count))
    for batch in batches:
        assert batch["landmarks"][:, 0, 0, 0].tolist() == list(map(ord, batch["__key__"]))
        assert len({SHAPES[key] for key in batch["__key__"]}) == 1
    return ["".join(batch["__key__"]) for batch in batches]
