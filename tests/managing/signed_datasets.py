"""Made-up videos, people and datasets with signatures."""

from collections.abc import Mapping
from dataclasses import replace
from pathlib import Path

import numpy as np

from faceloom.shards.side_tables.signatures import Signature, write_signatures
from tests.curation.ledgers import decided, write_whole_dataset
from tests.duplicates.copied_videos import video
from tests.shards.footage import clip

ANN, BO, CY, DEE = (clip(np.random.default_rng(seed), 12) for seed in range(4))


def make_video(name, footage, checksum, *, px=300, corpus="set"):
    """Return the ledger row and the signature of a file with one sample."""
    (row,), signature = video(name, of=footage, px=px)
    source = replace(row.clip, dataset=corpus, path=f"/{checksum}/{name}")
    stretches = [replace(stretch, sample=stretch.sample and source.clip_id) for stretch in row.stretches]
    return [replace(row, clip=source, track=source.clip_id, stretches=stretches, file_checksum=checksum)], signature


def person(*direction: float) -> np.ndarray:
    return (np.array(direction) / np.linalg.norm(direction)).astype(np.float16)


def dataset(root: Path, signatures: Mapping[int, Signature], face_px: Mapping[int, float] = {}) -> Path:
    """A dataset that keeps clips with these numbers and signatures, in blocks of two; the face is 300 px high."""
    rows = [decided(number, face_height_px=face_px.get(number, 300)) for number in signatures]
    write_whole_dataset(root, [rows[start : start + 2] for start in range(0, len(rows), 2)])
    for block_number, start in enumerate(range(0, len(rows), 2)):
        block = list(zip(rows, signatures.values(), strict=True))[start : start + 2]
        write_signatures(root, block_number, [(row.clip.clip_id, signature) for row, signature in block])
    return root
