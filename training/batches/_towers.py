"""Which SigLIP made the face tokens of a dataset, a run or an export, and where this machine has it."""

import functools
import os
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import asdict, dataclass
from pathlib import Path
from typing import Any

from faceloom.curation.face_tokens._face_tokens import FaceConfig, describe_encoder
from faceloom.errors import UserError
from faceloom.shards._reading.files import load_records
from faceloom.shards.layers import layer_record_path
from faceloom.shards.schema import TOKENS_LAYER
from faceloom.weights import hub

PAPER_SIGLIP_MODEL = FaceConfig().siglip_model
_KEY = "siglip"


@dataclass(frozen=True)
class TowerIdentity:
    """A vision tower of SigLIP. Only the ``fingerprint`` of its weights identifies it; ``model`` is where it once was."""

    fingerprint: str
    model: str

    def __str__(self) -> str:
        return f"{self.model} (fingerprint {self.fingerprint[:12]})"


def read_dataset_tower(root: Path) -> TowerIdentity | None:
    """Read which tower made the tokens that readers get, if one did. Raises :class:`UserError` for a damaged record."""
    is_added = layer_record_path(root, TOKENS_LAYER).exists()
    base, layers, _ = load_records(str(root), [TOKENS_LAYER] if is_added else [])
    config = layers[TOKENS_LAYER].config if is_added else base.config
    fingerprint = config.get("encoder_fingerprint") if is_added else base.fingerprints.get("face_tokens")
    face = config.get("face", {})
    if not fingerprint or face.get("encoder") != "siglip":
        return None
    model = str(face.get("siglip_model", PAPER_SIGLIP_MODEL))
    # The model will be animated from another working directory.
    return TowerIdentity(fingerprint, str(Path(model).absolute()) if _is_local_folder(model) else model)


def serialise_towers(towers: Sequence[TowerIdentity]) -> dict[str, Any]:
    """Make their part of the record of a run or an export."""
    return {_KEY: [asdict(tower) for tower in towers]} if towers else {}


def read_towers(record: Mapping[str, Any], path: Path) -> tuple[TowerIdentity, ...]:
    """Read what :func:`serialise_towers` made; earlier versions made nothing. Raises :class:`UserError` if it is damaged."""
    try:
        return tuple(TowerIdentity(str(each["fingerprint"]), str(each["model"])) for each in record.get(_KEY, ()))
    except (KeyError, TypeError):
        raise UserError(f"{path} is damaged: {_KEY} must list a fingerprint and a model; restore the file") from None


def describe_towers(towers: Iterable[TowerIdentity]) -> str:
    """Name each of the towers once, also if it was in several places."""
    return " and ".join(map(str, {tower.fingerprint: tower for tower in towers}.values()))


def is_tower_among(tower: TowerIdentity | None, towers: Iterable[TowerIdentity]) -> bool:
    """Whether one of ``towers`` has the weights of ``tower``."""
    return tower is not None and any(each.fingerprint == tower.fingerprint for each in towers)


def find_tower_folders(towers: Iterable[TowerIdentity]) -> Iterator[Path]:
    """Yield the folders of this machine that the ``towers`` name, which may hold other weights by now.

    These names come from other people's datasets, so nothing is downloaded, and no URL is followed.
    """
    for model in dict.fromkeys(tower.model for tower in towers):
        if _is_local_folder(model):
            yield Path(model)
        elif not _is_on_network(model) and (folder := hub.cached(model)):
            yield folder


def identify_tower(model: str) -> TowerIdentity:
    """Hash the weights of ``model``, which need not be here if it is the paper's. Raises :class:`UserError`."""
    files = [file.stat() for file in sorted(Path(model).glob("*")) if file.is_file()]
    return _hash_tower(model, tuple((file.st_ino, file.st_size, file.st_mtime_ns) for file in files))


def probe_tower(model: Path | str) -> TowerIdentity | None:
    """Like :func:`identify_tower`, but None for whatever is no SigLIP."""
    with suppress(UserError, OSError, AttributeError, KeyError, TypeError):  # its config.json may be anything
        return identify_tower(str(model))
    return None


@functools.cache
def _hash_tower(model: str, _files: tuple[tuple[int, int, int], ...]) -> TowerIdentity:
    """Cached while the files stay the same, because it reads 1.7 GB, and a command asks several times."""
    encoder = describe_encoder(FaceConfig(encoder="siglip", siglip_model=model))
    assert encoder is not None
    return TowerIdentity(encoder.fingerprint, model)


def _is_on_network(model: str) -> bool:
    """Windows takes two leading slashes for another host."""
    return "://" in model or model.replace("\\", "/").startswith("//")


def _is_local_folder(model: str) -> bool:
    return not _is_on_network(model) and os.path.isdir(model)  # noqa: PTH112 - Path.is_dir may raise
