"""Identify the SigLIP model that made the face tokens of a dataset, a run or an export, and find it on this machine."""

import functools
import os
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import asdict, dataclass
from pathlib import Path
from typing import Any

from faceloom.curation.face_tokens.config import FaceConfig
from faceloom.curation.face_tokens.encoder import describe_encoder
from faceloom.errors import UserError
from faceloom.shards.layers import layer_record_path
from faceloom.shards.reading.files import load_records
from faceloom.shards.schema import TOKENS_LAYER
from faceloom.weights import hub

PAPER_SIGLIP_MODEL = FaceConfig().siglip_model
"""The Hugging Face id of the SigLIP model that SkyReels-A1 uses."""
_RECORD_KEY = "siglip"


@dataclass(frozen=True)
class TowerIdentity:
    """The identity of a SigLIP vision model.

    Attributes:
        fingerprint: A hash of its weights. This alone identifies the model.
        model: The folder or Hugging Face id from which it was loaded, which may hold other weights by now.
    """

    fingerprint: str
    model: str

    def __str__(self) -> str:
        return f"{self.model} (fingerprint {self.fingerprint[:12]})"


def read_dataset_tower(root: Path) -> TowerIdentity | None:
    """Return the SigLIP model that made a dataset's face tokens, or None if they are not known to come from SigLIP.

    A layer of tokens that was added later takes precedence over the dataset's original tokens.

    Raises:
        UserError: If a record is damaged.
    """
    has_tokens_layer = layer_record_path(root, TOKENS_LAYER).exists()
    dataset_record, layers, _ = load_records(str(root), [TOKENS_LAYER] if has_tokens_layer else [])

    # The added layer and the dataset both keep the face settings under `face`, but store the encoder's hash in
    # different places.
    config = layers[TOKENS_LAYER].config if has_tokens_layer else dataset_record.config
    fingerprint = (
        config.get("encoder_fingerprint") if has_tokens_layer else dataset_record.fingerprints.get("face_tokens")
    )
    face_config = config.get("face", {})
    if not fingerprint or face_config.get("encoder") != "siglip":
        return None
    model = str(face_config.get("siglip_model", PAPER_SIGLIP_MODEL))
    # Make a folder's path absolute, because the trained model will be used from another working directory.
    return TowerIdentity(fingerprint, str(Path(model).absolute()) if _is_local_folder(model) else model)


def serialise_towers(towers: Sequence[TowerIdentity]) -> dict[str, Any]:
    """Return the entry that lists the towers in the record of a run or an export. It is empty if there are none."""
    return {_RECORD_KEY: [asdict(tower) for tower in towers]} if towers else {}


def read_towers(record: Mapping[str, Any], path: Path) -> tuple[TowerIdentity, ...]:
    """Return the towers that :func:`serialise_towers` stored in a record. The entry is optional.

    Args:
        path: The record's file, for the error message.

    Raises:
        UserError: If the entry is malformed.
    """
    try:
        return tuple(
            TowerIdentity(str(entry["fingerprint"]), str(entry["model"])) for entry in record.get(_RECORD_KEY, ())
        )
    except KeyError, TypeError:
        raise UserError(
            f"{path} is damaged: {_RECORD_KEY} must list a fingerprint and a model; restore the file"
        ) from None


def describe_towers(towers: Iterable[TowerIdentity]) -> str:
    """Return a phrase that names each distinct tower once, even if it was loaded from several places."""
    return " and ".join(map(str, {tower.fingerprint: tower for tower in towers}.values()))


def is_tower_among(tower: TowerIdentity | None, towers: Iterable[TowerIdentity]) -> bool:
    """Return whether one of ``towers`` has the same weights as ``tower``. This is False if ``tower`` is None."""
    return tower is not None and any(other.fingerprint == tower.fingerprint for other in towers)


def find_tower_folders(towers: Iterable[TowerIdentity]) -> Iterator[Path]:
    """Yield the local folders for the towers' recorded locations, which may hold other weights by now.

    These locations may come from other people's datasets, so nothing is downloaded and no URL is followed.
    """
    for model in dict.fromkeys(tower.model for tower in towers):
        if _is_local_folder(model):
            yield Path(model)
        elif not _is_on_network(model) and (folder := hub.cached(model)):
            yield folder


def identify_tower(model: str) -> TowerIdentity:
    """Return the identity of the SigLIP model in a folder or in the Hugging Face cache, by hashing its weights.

    The paper's model need not be on this machine, because its hash is known.

    Raises:
        UserError: If another model is missing or incomplete.
    """
    file_stats = [file.stat() for file in sorted(Path(model).glob("*")) if file.is_file()]
    return _hash_tower(model, tuple((file.st_ino, file.st_size, file.st_mtime_ns) for file in file_stats))


def probe_tower(model: Path | str) -> TowerIdentity | None:
    """Return the identity of the SigLIP model at ``model``, or None if there is no readable SigLIP model."""
    # The folder's `config.json` may contain anything, hence the many kinds of error.
    with suppress(UserError, OSError, AttributeError, KeyError, TypeError):
        return identify_tower(str(model))
    return None


@functools.cache
def _hash_tower(model: str, _files: tuple[tuple[int, int, int], ...]) -> TowerIdentity:
    """Hash a SigLIP model's weights. The result is cached, because this reads 1.7 GB and a command asks several times.

    Args:
        _files: The inode, size and modification time of each file. It only invalidates the cache when the files change.
    """
    encoder = describe_encoder(FaceConfig(encoder="siglip", siglip_model=model))
    assert encoder is not None
    return TowerIdentity(encoder.fingerprint, model)


def _is_on_network(model: str) -> bool:
    """Return whether ``model`` is a URL, or begins with two slashes, which Windows takes for the name of another host."""
    return "://" in model or model.replace("\\", "/").startswith("//")


def _is_local_folder(model: str) -> bool:
    """Return whether ``model`` is an existing folder. URLs and paths on other hosts are rejected without being accessed."""
    return not _is_on_network(model) and os.path.isdir(model)  # noqa: PTH112 - Path.is_dir may raise
