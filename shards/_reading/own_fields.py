"""Find the stored field behind the name of a user's array, such as ``speech.features``."""

from collections.abc import Callable

from faceloom.errors import UserError
from faceloom.host._commands import quote_path
from faceloom.shards._format.own_arrays import OWN_PREFIX, find_own_layer
from faceloom.shards._format.own_layers import list_arrays
from faceloom.shards._reading.files import load_records
from faceloom.shards._reading.join import FieldName
from faceloom.shards.schema import FIELDS


def resolve_own_field(root: str, name: str, has_layer: Callable[[str], bool]) -> FieldName | None:
    """Return the layer and the stored field of a user's array, or None if ``name`` does not have the form of one.

    Args:
        root: The folder or URL of the dataset.
        name: A requested field. A user's array may be named with or without its extension.
        has_layer: Returns whether the dataset has a layer (a group of fields with its own tars).

    Raises:
        UserError: If the dataset has no such layer, or the layer has no such array.
    """
    if (layer := find_own_layer(name)) is None:
        return None
    layer_name = layer.removeprefix(OWN_PREFIX)
    if not has_layer(layer):
        # The name may just as well be a misspelt field of the schema.
        raise UserError(
            f"{root} has no field {name!r}; pass one of {', '.join(FIELDS)}, or add your own layer {layer_name} with: "
            f"faceloom add {quote_path(root)} FILE.py:CLASS"
        )
    _, records, _ = load_records(root, [layer])
    arrays = list_arrays(records[layer])
    for array in arrays:
        if name in (array.name, array.field):
            return FieldName(layer, array.field)
    raise UserError(
        f"{root} has no field {name!r}; its layer {layer_name} has: {', '.join(array.name for array in arrays)}"
    )
