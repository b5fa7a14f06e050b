"""Find the stored field behind the name of a user's array, such as ``speech.features``, and report unknown fields."""

from collections.abc import Callable
from contextlib import suppress
from difflib import get_close_matches

from faceloom.errors import UserError
from faceloom.host.messages.commands import quote_path
from faceloom.shards.format.own_arrays import OWN_PREFIX, find_own_layer
from faceloom.shards.format.own_layers import list_arrays, list_dataset_arrays
from faceloom.shards.index import DamageError, parse_index
from faceloom.shards.layers import added_layer_of, layer_names
from faceloom.shards.reading.files import index_of, load_records
from faceloom.shards.reading.join import FieldName
from faceloom.shards.schema import ADDED_LAYERS, BASE_LAYER, FIELDS, layer_fields
from faceloom.storage.location import location
from faceloom.storage.whole_files import read_bytes


def resolve_own_field(root: str, name: str, has_layer: Callable[[str], bool]) -> FieldName | None:
    """Return the layer and the stored field of a user's array, or None if ``name`` does not have the form of one.

    Args:
        root: The folder or URL of the dataset.
        name: A requested field. A user's array may be named with or without its extension.
        has_layer: Returns whether the dataset has a layer.

    Raises:
        UserError: If the dataset has no such layer or array, or ``name`` is a field that no dataset can have.
    """
    if (layer := find_own_layer(name)) is None:
        base_fields = [field.name for field in layer_fields(BASE_LAYER, FIELDS)]
        if "/" in name or name in base_fields or added_layer_of(name):
            return None
        raise make_unknown_field_error(root, name)
    if has_layer(layer):
        _, records, _ = load_records(root, [layer])
        for array in list_arrays(records[layer]):
            if name in (array.name, array.field):
                return FieldName(layer, array.field)
    raise make_unknown_field_error(root, name)


def make_unknown_field_error(root: str, name: str) -> UserError:
    """Create the error for a field that a dataset does not have. It lists the dataset's fields and suggests the nearest."""
    fields = list_stored_fields(root)
    message = f"{root} has no field {name!r}"
    if nearest := get_close_matches(name.lower(), fields, n=1):
        message += f" (did you mean {nearest[0]}?)"
    if fields:
        message += f"; it has: {', '.join(fields)}"
    layer = find_own_layer(name)
    if layer and not nearest and layer not in map(find_own_layer, fields):
        message += (
            f"; to compute it, add your own layer {layer.removeprefix(OWN_PREFIX)} with: "
            f"faceloom add {quote_path(root)} FILE.py:CLASS"
        )
    return UserError(message)


def list_stored_fields(root: str) -> list[str]:
    """Return the fields of a dataset's base layer and of the layers from ``faceloom add``, for an error message.

    The list is incomplete if a file is damaged, or if the storage cannot list folders.
    """
    fields: list[str] = []
    with suppress(UserError, DamageError, OSError):
        folder = location(root)
        base, _, _ = load_records(root)
        if file := next((file for file in base.shards if file.samples), None):
            path = folder / index_of(file)
            fields += [entry.field for entry in parse_index(path, read_bytes(path)).entries]

        fields += [field for layer in layer_names(folder) for field in ADDED_LAYERS.get(layer, ())]
        fields += [array.name for array in list_dataset_arrays(folder)]
    return list(dict.fromkeys(fields))
