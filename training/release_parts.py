"""What the release's own inference loads beside the trained model: SigLIP, and a text encoder that it never uses."""

import json
import shutil
from collections.abc import Iterable, Sequence
from pathlib import Path

from tokenizers import Tokenizer
from tokenizers.models import WordLevel
from transformers import PreTrainedTokenizerFast, T5Config, T5EncoderModel

from faceloom.storage.location import AnyPath, location
from faceloom.training.batches._towers import (
    TowerIdentity,
    describe_towers,
    find_tower_folders,
    is_tower_among,
    probe_tower,
)
from faceloom.training.networks.pretrained import CONFIG, find_part
from faceloom.weights import hub

SIGLIP = "siglip-so400m-patch14-384"
_HUB_ID = f"google/{SIGLIP}"
_SPECIAL = {"pad_token": "<pad>", "eos_token": "</s>", "unk_token": "<unk>"}


def write_text_parts(folder: AnyPath) -> dict[str, list[str]]:
    """Write ``text_encoder/`` and ``tokenizer/``; returns their entries for ``model_index.json``.

    The release's pipeline cannot be loaded without them, although faces replace the text. So they are as small as can be.
    """
    folder = location(folder)
    words = {word: number for number, word in enumerate(_SPECIAL.values())}
    sizes = {"d_model": 2, "d_kv": 1, "d_ff": 2, "num_layers": 1, "num_heads": 1}
    T5EncoderModel(T5Config(vocab_size=len(words), **sizes)).save_pretrained(folder / "text_encoder")
    tokenizer = Tokenizer(WordLevel(words, _SPECIAL["unk_token"]))
    PreTrainedTokenizerFast(tokenizer_object=tokenizer, **_SPECIAL).save_pretrained(folder / "tokenizer")
    # transformers 5 writes a name that the release's transformers 4 does not know, and would warn about.
    settings = folder / "tokenizer" / "tokenizer_config.json"
    named = json.loads(settings.read_text("utf-8")) | {"tokenizer_class": "PreTrainedTokenizerFast"}
    settings.write_text(json.dumps(named, indent=2) + "\n", "utf-8")
    return {
        "text_encoder": ["transformers", "T5EncoderModel"],
        "tokenizer": ["transformers", "PreTrainedTokenizerFast"],
    }


def copy_siglip(folder: AnyPath, init: str, others: Iterable[str] = ()) -> bool:
    """Copy SigLIP into ``folder``: from beside the model ``init``, from ``others``, or from the Hugging Face cache.

    ``others`` are folders of SigLIP. Returns False if none of these places has it whole.
    """
    return _copy_first(location(folder), _list_places(init, map(Path, others)))


def _copy_tower(folder: Path, init: str, towers: Sequence[TowerIdentity]) -> bool:
    """Like :func:`copy_siglip`, but only a SigLIP with the weights of one of ``towers``."""
    places = _list_places(init, find_tower_folders(towers))
    return _copy_first(folder, (place for place in places if is_tower_among(probe_tower(place), towers)))


def _list_places(init: str, others: Iterable[Path]) -> list[Path]:
    transformer = find_part(init, "transformer")
    beside = [] if transformer is None else sorted(transformer.parent.glob("siglip*"))
    return [*beside, *others, *hub.snapshots(_HUB_ID)]


def _copy_first(folder: Path, places: Iterable[Path]) -> bool:
    for place in places:
        # The cache lacks the second if only the network was ever loaded.
        if all((place / name).is_file() for name in (CONFIG, "preprocessor_config.json")):
            shutil.copytree(place, folder / SIGLIP, ignore=shutil.ignore_patterns(".*"))
            return True
    return False


def siglip_remedy(folder: AnyPath) -> str:
    """What to do with an export in ``folder`` that lacks SigLIP."""
    folder = location(folder)
    return (
        f"{SIGLIP}/ is not included, because it is not on this machine. The code of SkyReels-A1 needs it there: "
        f"hf download {_HUB_ID} --local-dir {folder / SIGLIP}"
    )


def _describe_tower_remedy(folder: Path, towers: Sequence[TowerIdentity]) -> str:
    """Like :func:`siglip_remedy`, for a model that was trained with ``towers``, if these are known."""
    if not towers or is_tower_among(probe_tower(_HUB_ID), towers):
        return siglip_remedy(folder)
    return (
        f"{SIGLIP}/ is not included, because this machine has no whole copy of {describe_towers(towers)}. The code of "
        f"SkyReels-A1 needs that SigLIP, with its preprocessor_config.json, in {folder / SIGLIP}"
    )
