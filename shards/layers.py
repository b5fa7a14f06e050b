"""Locate and describe the layers that are added to a finished dataset, such as latents or optical flow.

Adding a layer never changes the base. Besides its tars, such a layer has these files:

- ``layers/<layer>.json`` lists and identifies the tars, as ``dataset.json`` does for the base, and names the base that
  they were made from.
- ``layers/<layer>/part-NNNNN.parquet`` is its ledger fragment for one block, which says for each sample whether it was
  encoded. It is written last, and commits the block.

``faceloom add`` makes the :data:`ADDED_LAYERS`, optical flow and face tokens, which have fixed names and supply or
replace fields of the base. ``faceloom encode`` makes the layers of latents, whose names the user can vary. A user's
own layer of arrays also comes from ``faceloom add``, and its name begins with ``own-``.

Samples that could not be encoded are in none of the layer's tars. The others keep the order of the base.
"""

from collections.abc import Mapping
from pathlib import Path
from typing import Any

from faceloom.errors import UserError
from faceloom.fingerprint import fingerprint
from faceloom.host.messages.commands import quote_path
from faceloom.shards.dataset import DatasetRecord, LayerFile, block_name
from faceloom.shards.format.dataset_path import find_dataset
from faceloom.shards.format.own_arrays import OWN_PREFIX
from faceloom.shards.format.record import SealedRecord
from faceloom.shards.schema import ADDED_LAYERS, BASE_LAYER, SCHEMA_VERSION, TOKENS_FROM_KEY
from faceloom.storage.location import AnyPath, location
from faceloom.storage.whole_files import make_folder, read_bytes

LAYERS_FOLDER = "layers"
OWN_LAYER_VERSION = 2
"""The schema version in the record of a user's layer. Releases that cannot copy such a layer then refuse a takedown or a
repack before they write anything.
"""


def layer_record_path(root: AnyPath, layer: str) -> Path:
    """Return the path of the JSON record of ``layer``."""
    root = location(root)
    return root / LAYERS_FOLDER / f"{layer}.json"


def layer_ledger_path(root: AnyPath, layer: str, block: int) -> Path:
    """Return the path of the ledger fragment of one block of ``layer``. It is written last, and commits the block."""
    root = location(root)
    return root / LAYERS_FOLDER / layer / f"{block_name(block)}.parquet"


def layer_names(root: AnyPath) -> list[str]:
    """Return the sorted names of the layers other than the base that have a record, whether they are complete or not."""
    root = location(root)
    return sorted(path.stem for path in (root / LAYERS_FOLDER).glob("*.json"))


def is_made_by_add(layer: str) -> bool:
    """Return whether ``faceloom add`` makes ``layer``. Otherwise ``faceloom encode`` does."""
    return layer in ADDED_LAYERS or layer.startswith(OWN_PREFIX)


def layer_command(root: Path | str, layer: str) -> str:
    """Return the shell command that makes ``layer``, for use in messages."""
    if layer.startswith(OWN_PREFIX):  # A dataset does not say where the user's code is.
        return f"faceloom add {quote_path(root)} FILE.py:CLASS"
    return (
        f"faceloom add {quote_path(root)} {layer}"
        if layer in ADDED_LAYERS
        else f"faceloom encode {quote_path(root)} --layer {layer}"
    )


def unfinished(root: Path | str, layer: str) -> UserError:
    """Create the error for a caller that needs ``layer`` before it is complete."""
    command = layer_command(root, layer) if is_made_by_add(layer) else "faceloom encode"
    return UserError(f"layer {layer!r} of {root} is not complete; run the same `{command}` command again to finish it")


def how_to_replace(layer: str) -> str:
    """Return the advice that an error message gives when the stored ``layer`` is not the one that the user needs."""
    if layer.startswith(OWN_PREFIX):
        return "add it again with --replace"
    if layer not in ADDED_LAYERS:
        return "encode it again under another name"
    return f"run `faceloom verify DATASET --forget {LAYERS_FOLDER}/{layer}` and add the layer again"


def added_layer_of(field: str) -> str | None:
    """Return the layer of ``faceloom add`` that may supply or replace a field of the base, or None if there is none."""
    return next((layer for layer, fields in ADDED_LAYERS.items() if field in fields), None)


def amended_meta(meta: Mapping[str, Any], flow: Mapping[str, Any] | None, tokens: bool) -> dict[str, Any]:
    """Return a sample's ``meta.json`` as it would be if the added layers had been computed together with the base.

    Args:
        meta: The ``meta.json`` that is stored in the base.
        flow: The ``flow.json`` of the added flow layer, or None if that layer is not used.
        tokens: Whether the face tokens come from the added layer.
    """
    amended_fields = dict(meta)
    if flow is not None:
        amended_fields |= {"flow": flow["flow"], "statistics": meta["statistics"] | flow["statistics"]}

    # The added tokens are always SigLIP's. Each is computed for its own sample, so the key that names another sample as
    # their source no longer applies.
    if tokens:
        amended_fields["face_encoder"] = "siglip"
        amended_fields.pop(TOKENS_FROM_KEY, None)
    return amended_fields


class LayerRecord(SealedRecord):
    """The content of ``layers/<layer>.json``, which lists and identifies the tars of a layer.

    Attributes:
        complete: Whether the run that makes the layer has finished.
        fingerprint: Identifies the weights, the configuration and the revision of the code that made the layer.
        base: The checksum of the ``dataset.json`` that the layer was made from.
    """

    readable_versions = (SCHEMA_VERSION, OWN_LAYER_VERSION)

    layer: str
    complete: bool
    config: Mapping[str, Any]
    fingerprint: str
    base: str
    shards: tuple[LayerFile, ...] = ()
    ledger: tuple[str, ...] = ()
    """The sha256 of each block's ledger fragment, in block order. It is empty until the run is complete."""

    @property
    def run(self) -> str:
        """A hash of the layer's fingerprint and its base. Ledger fragments store it as ``run`` in their metadata."""
        return fingerprint(layer=self.fingerprint, base=self.base)

    def save(self, root: AnyPath) -> None:
        """Write the record atomically to ``layers/<layer>.json`` in the dataset ``root``."""
        root = location(root)
        make_folder((root / LAYERS_FOLDER).absolute())
        self.write(layer_record_path(root, self.layer))

    @classmethod
    def load(cls, root: AnyPath, layer: str, base: DatasetRecord, may_lag: bool = False) -> "LayerRecord":
        """Read the record of ``layer``, and check that it belongs to the dataset.

        Args:
            base: The dataset's current record.
            may_lag: Also accept a layer that was made from an earlier state of the dataset, for example before videos
                were added.

        Raises:
            UserError: If the record is missing or unreadable, was changed after it was written, or belongs to another
                layer or dataset. Without ``may_lag``, also if it belongs to an earlier state of the dataset.
        """
        root = location(root)
        path = layer_record_path(root, layer)
        command = layer_command(root, layer)
        try:
            data = read_bytes(path)
        except FileNotFoundError:
            existing_layers = ", ".join(layer_names(root)) or "none"
            raise UserError(
                f"{root} has no layer {layer!r} (it has: {existing_layers}); create it with: {command}"
            ) from None
        except OSError as error:
            raise UserError(f"{path}: {error.strerror}") from None
        remedy = f"delete it and run the same `{command}` command again to rebuild it"
        record = cls.from_bytes(data, path, remedy)
        if record.layer != layer:
            raise UserError(f"{path} is the record of layer {record.layer!r}; {remedy}")

        # A dataset's checksum changes when it grows. `continues` lists its earlier checksums, so this layer belongs to
        # the dataset, but may lack the newer blocks.
        if record.base in base.continues:
            if may_lag:
                return record
            raise UserError(
                f"videos were added to {root} after layer {layer!r} was computed; to extend the layer, run the same "
                f"`{command}` command again"
            )
        if record.base != base.checksum:
            raise UserError(
                f"layer {layer!r} was made from another dataset (base {record.base[:12]}, {root} is "
                f"{base.checksum[:12]}); {how_to_replace(layer)}"
            )
        return record


def filled_tars(root: AnyPath, layer: str = BASE_LAYER) -> list[Path]:
    """Return the paths of the non-empty tars of a layer, in order.

    A tar is empty if its block produced no sample. Programs that divide whole tars among their workers need this list,
    because one worker might otherwise get nothing but empty tars.

    Raises:
        UserError: If the dataset or the layer is missing or incomplete, or holds no samples at all.
    """
    root = find_dataset(root)
    base = DatasetRecord.load_complete(root)
    record = base if layer == BASE_LAYER else LayerRecord.load(root, layer, base)
    if not record.complete:
        raise unfinished(root, layer)
    tars = [root / file.file for file in record.shards if file.layer == layer and file.samples]
    if not tars:
        raise UserError(
            f"{root} has no samples, because no footage was kept; `faceloom audit {quote_path(root)}` shows why"
        )
    return tars
