"""Refuse a mix whose face tokens, latents or users' arrays come from different models.

Such arrays have the same shape whatever model has made them, so nothing else would reveal the mistake. A layer's
*record* holds the settings with which it was made.
"""

from collections.abc import Collection, Iterable, Mapping
from itertools import combinations

from faceloom.errors import UserError
from faceloom.shards.format.own_arrays import OWN_PREFIX, find_own_layer
from faceloom.shards.reading.files import load_records
from faceloom.shards.schema import TOKENS_LAYER

_FACE_TOKENS_FIELD = "face_tokens.npy"


def describe_encoders(root: str, fields: Collection[str], *, has_tokens_layer: bool) -> dict[str, object]:
    """Return what identifies the models behind some stored fields of a dataset, by names for error messages.

    Args:
        fields: The stored fields that are read. One of a separate layer, such as latents, is named ``layer/field``.
        has_tokens_layer: Whether face tokens are read from the layer that ``faceloom add`` has made.
    """
    layers = {field.partition("/")[0] for field in fields if "/" in field}
    layers.update(filter(None, map(find_own_layer, fields)))
    reads_tokens = _FACE_TOKENS_FIELD in fields or TOKENS_LAYER in layers
    if not layers and not reads_tokens:
        return {}
    has_tokens_layer = reads_tokens and (has_tokens_layer or TOKENS_LAYER in layers)
    base_record, records, _ = load_records(root, layers | {TOKENS_LAYER} if has_tokens_layer else layers)
    facts = dict[str, object]()

    # The fingerprint is a hash of the encoder's weights. The layer and the dataset store it in different places.
    if reads_tokens:
        config = records[TOKENS_LAYER].config if has_tokens_layer else base_record.config
        fingerprint = (
            config.get("encoder_fingerprint") if has_tokens_layer else base_record.fingerprints.get("face_tokens")
        )
        facts["the encoder of face tokens"] = config.get("face", {}).get("encoder")
        if fingerprint:
            facts["the fingerprint of the face tokens' encoder"] = fingerprint[:12]

    # Compare the codec that made the latents and which frames it encoded (`layout`). The settings for drawing
    # landmarks matter only if a landmark field is read.
    landmark_keys = ["landmarks"] * any("/landmark" in field for field in fields)
    for layer in sorted(layers.intersection(records)):
        if layer.startswith(OWN_PREFIX):  # This hashes the code, the settings and the weights of a user's layer.
            facts[f"the fingerprint of the layer {layer}"] = records[layer].fingerprint[:12]
        for key in ("codec_fingerprint", "layout", *landmark_keys):
            facts[f"{key} of the layer {layer}"] = records[layer].config.get(key)
    return facts


def refuse_differences(facts_by_dataset: Iterable[tuple[object, Mapping[str, object]]]) -> None:
    """Raise :class:`UserError` if two datasets disagree on a property of their fields that both report.

    Args:
        facts_by_dataset: The path of each dataset, with its properties by name.
    """
    for (first, first_facts), (second, second_facts) in combinations(facts_by_dataset, 2):
        for name, value in first_facts.items():
            if second_facts.get(name, value) != value:
                raise UserError(
                    f"{first} and {second} cannot share a batch: {name} is {value} in the first, and "
                    f"{second_facts[name]} in the second; build them with the same settings, or read other fields"
                )
