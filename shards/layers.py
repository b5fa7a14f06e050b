"""A further layer of a finished dataset: its own tars and its own record, beside a base that never changes.

``layers/<layer>.json`` lists and identifies the tars, like ``dataset.json`` for the base, and says which base they belong
to. ``layers/<layer>/part-NNNNN.parquet`` says for each sample of a part whether it was encoded. It is written last and
commits the part. Samples that could not be encoded are in none of the layer's tars; the others keep the order of the base.
"""

from collections.abc import Mapping
from pathlib import Path
from typing import Any

from faceloom.errors import UserError
from faceloom.fingerprint import fingerprint
from faceloom.host._commands import quote_path
from faceloom.shards._format.finding import find_dataset
from faceloom.shards._format.record import SealedRecord
from faceloom.shards.dataset import DatasetRecord, LayerFile, part_name
from faceloom.shards.schema import _TOKENS_FROM_KEY, ADDED_LAYERS, BASE_LAYER
from faceloom.storage._whole_files import make_folder, read_bytes
from faceloom.storage.location import AnyPath, location

LAYERS_FOLDER = "layers"


def layer_record_path(root: AnyPath, layer: str) -> Path:
    """The record of ``layer``."""
    root = location(root)
    return root / LAYERS_FOLDER / f"{layer}.json"


def layer_ledger_path(root: AnyPath, layer: str, part: int) -> Path:
    """The ledger fragment of one part of ``layer``. It is written last, so its presence commits the part."""
    root = location(root)
    return root / LAYERS_FOLDER / layer / f"{part_name(part)}.parquet"


def layer_names(root: AnyPath) -> list[str]:
    """The names of all layers that have a record, complete or not, in alphabetical order."""
    root = location(root)
    return sorted(path.stem for path in (root / LAYERS_FOLDER).glob("*.json"))


def layer_command(root: Path | str, layer: str) -> str:
    """The command that makes ``layer``."""
    return (
        f"faceloom add {quote_path(root)} {layer}"
        if layer in ADDED_LAYERS
        else f"faceloom encode {quote_path(root)} --layer {layer}"
    )


def unfinished(root: Path | str, layer: str) -> UserError:
    """The error for those who need ``layer`` before it is complete."""
    command = layer_command(root, layer) if layer in ADDED_LAYERS else "faceloom encode"
    return UserError(f"layer {layer!r} of {root} is not complete; run the same `{command}` command again to finish it")


def how_to_replace(layer: str) -> str:
    """The remedy for a layer that is not the one wanted."""
    if layer not in ADDED_LAYERS:
        return "encode it again under another name"
    return f"run `faceloom verify DATASET --forget {LAYERS_FOLDER}/{layer}` and add the layer again"


def added_layer_of(field: str) -> str | None:
    """The layer that may supply or replace this field of the base; None if there is none."""
    return next((layer for layer, fields in ADDED_LAYERS.items() if field in fields), None)


def amended_meta(meta: Mapping[str, Any], flow: Mapping[str, Any] | None, tokens: bool) -> dict[str, Any]:
    """The base's ``meta.json`` as a single run would have written it, given the added ``flow.json`` and ``tokens``."""
    amended = dict(meta)
    if flow is not None:
        amended |= {"flow": flow["flow"], "statistics": meta["statistics"] | flow["statistics"]}
    if tokens:
        amended["face_encoder"] = "siglip"
        amended.pop(_TOKENS_FROM_KEY, None)
    return amended


class LayerRecord(SealedRecord):
    """``layers/<layer>.json``.

    ``fingerprint`` identifies the weights, configuration and revision of the code that made the layer. ``base`` is the
    checksum of the ``dataset.json`` that it was made from.
    """

    layer: str
    complete: bool
    config: Mapping[str, Any]
    fingerprint: str
    base: str
    shards: tuple[LayerFile, ...] = ()
    ledger: tuple[str, ...] = ()
    """The sha256 of each part's ledger fragment, by part; empty until the run is complete."""

    @property
    def run(self) -> str:
        """Identifies what made the layer, and from which base: the ``run`` in the metadata of its ledger fragments."""
        return fingerprint(layer=self.fingerprint, base=self.base)

    def save(self, root: AnyPath) -> None:
        """Write the record atomically."""
        root = location(root)
        make_folder((root / LAYERS_FOLDER).absolute())
        self.write(layer_record_path(root, self.layer))

    @classmethod
    def load(cls, root: AnyPath, layer: str, base: DatasetRecord, may_lag: bool = False) -> "LayerRecord":
        """Read the record of ``layer`` of the dataset that ``base`` identifies.

        Raises :class:`UserError` if there is none, if it was changed after it was written, or if it belongs to another
        base. With ``may_lag``, it may have been made before clips were added to the base.
        """
        root = location(root)
        path = layer_record_path(root, layer)
        command = layer_command(root, layer)
        try:
            data = read_bytes(path)
        except FileNotFoundError:
            there = ", ".join(layer_names(root)) or "none"
            raise UserError(f"{root} has no layer {layer!r} (it has: {there}); make it with: {command}") from None
        except OSError as error:
            raise UserError(f"{path}: {error.strerror}") from None
        remedy = f"delete it and run the same `{command}` command again to rebuild it"
        record = cls.from_bytes(data, path, remedy)
        if record.layer != layer:
            raise UserError(f"{path} is the record of layer {record.layer!r}; {remedy}")
        if record.base in base.continues:
            if may_lag:
                return record
            raise UserError(
                f"clips were added to {root} after layer {layer!r} was made; to add theirs to the layer, run the same "
                f"`{command}` command again"
            )
        if record.base != base.checksum:
            raise UserError(
                f"layer {layer!r} was made from another dataset (base {record.base[:12]}, {root} is "
                f"{base.checksum[:12]}); {how_to_replace(layer)}"
            )
        return record


def filled_tars(root: AnyPath, layer: str = BASE_LAYER) -> list[Path]:
    """The tars of a layer that hold samples, in order. Where no clip of a block was kept, the tar is empty.

    Programs that read whole tars need this: if they divide the tars among workers, one may get nothing but empty ones. Raises
    :class:`UserError` if dataset or layer are missing or not complete, or if they hold no samples at all.
    """
    root = find_dataset(root)
    base = DatasetRecord.load_complete(root)
    record = base if layer == BASE_LAYER else LayerRecord.load(root, layer, base)
    if not record.complete:
        raise unfinished(root, layer)
    tars = [root / file.file for file in record.shards if file.layer == layer and file.samples]
    if not tars:
        raise UserError(
            f"{root} holds no samples, because no clip was kept; `faceloom audit {quote_path(root)}` shows why"
        )
    return tars
