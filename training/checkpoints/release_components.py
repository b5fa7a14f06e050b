"""Add to an exported model the other components that SkyReels-A1's inference code loads.

These are SigLIP, which turns the face into the tokens that replace the text prompt, and a text encoder that the code
never uses.
"""

import json
import shutil
from collections.abc import Iterable, Sequence
from pathlib import Path

from tokenizers import Tokenizer
from tokenizers.models import WordLevel
from transformers import PreTrainedTokenizerFast, T5Config, T5EncoderModel

from faceloom.storage.location import AnyPath, location
from faceloom.training.batches.towers import (
    TowerIdentity,
    describe_towers,
    find_tower_folders,
    is_tower_among,
    probe_tower,
)
from faceloom.training.networks.pretrained import CONFIG, find_part
from faceloom.weights import hub

SIGLIP = "siglip-so400m-patch14-384"
"""The name of SigLIP's folder in an export."""
_HUB_ID = f"google/{SIGLIP}"
_SPECIAL_TOKENS = {"pad_token": "<pad>", "eos_token": "</s>", "unk_token": "<unk>"}


def write_text_parts(folder: AnyPath) -> dict[str, list[str]]:
    """Write a placeholder ``text_encoder/`` and ``tokenizer/``, and return their entries for ``model_index.json``.

    SkyReels-A1's pipeline cannot be loaded without them. They are as small as possible, because faces replace the text.
    """
    folder = location(folder)
    vocabulary = {token: token_id for token_id, token in enumerate(_SPECIAL_TOKENS.values())}
    sizes = {"d_model": 2, "d_kv": 1, "d_ff": 2, "num_layers": 1, "num_heads": 1}
    T5EncoderModel(T5Config(vocab_size=len(vocabulary), **sizes)).save_pretrained(folder / "text_encoder")
    tokenizer = Tokenizer(WordLevel(vocabulary, _SPECIAL_TOKENS["unk_token"]))
    PreTrainedTokenizerFast(tokenizer_object=tokenizer, **_SPECIAL_TOKENS).save_pretrained(folder / "tokenizer")

    # transformers 5 writes a class name that the release's transformers 4 does not know, and would warn about.
    config_path = folder / "tokenizer" / "tokenizer_config.json"
    tokenizer_config = json.loads(config_path.read_text("utf-8")) | {"tokenizer_class": "PreTrainedTokenizerFast"}
    config_path.write_text(json.dumps(tokenizer_config, indent=2) + "\n", "utf-8")
    return {
        "text_encoder": ["transformers", "T5EncoderModel"],
        "tokenizer": ["transformers", "PreTrainedTokenizerFast"],
    }


def copy_siglip(folder: AnyPath, init: str, others: Iterable[str] = ()) -> bool:
    """Copy the first complete SigLIP that is found into ``folder``, and return whether there was one.

    Args:
        init: The model that training started from. The search begins beside its transformer.
        others: Folders of SigLIP models, which are tried next. The Hugging Face cache comes last.
    """
    return _copy_first_complete(location(folder), _list_siglip_candidates(init, map(Path, others)))


def copy_tower(folder: Path, init: str, towers: Sequence[TowerIdentity]) -> bool:
    """Copy a SigLIP that has the weights of one of ``towers`` into ``folder``, and return whether one was found.

    The search covers the folder of the initial model ``init``, the towers' recorded locations and the Hugging Face cache.
    """
    candidates = _list_siglip_candidates(init, find_tower_folders(towers))
    return _copy_first_complete(
        folder, (candidate for candidate in candidates if is_tower_among(probe_tower(candidate), towers))
    )


def _list_siglip_candidates(init: str, other_folders: Iterable[Path]) -> list[Path]:
    """Return the folders that may hold SigLIP: those beside the model ``init``, the given ones, and the hub's cached
    ones.
    """
    transformer = find_part(init, "transformer")
    sibling_folders = [] if transformer is None else sorted(transformer.parent.glob("siglip*"))
    return [*sibling_folders, *other_folders, *hub.snapshots(_HUB_ID)]


def _copy_first_complete(folder: Path, candidates: Iterable[Path]) -> bool:
    """Copy the first candidate that has both of SigLIP's configuration files into ``folder``. Return False if none has."""
    for candidate in candidates:
        # The Hugging Face cache lacks the preprocessor's file if only the model itself was ever loaded.
        if all((candidate / name).is_file() for name in (CONFIG, "preprocessor_config.json")):
            shutil.copytree(candidate, folder / SIGLIP, ignore=shutil.ignore_patterns(".*"))
            return True
    return False


def siglip_remedy(folder: AnyPath) -> str:
    """Return a message that says how to download SigLIP into the export in ``folder``, which lacks it."""
    folder = location(folder)
    return (
        f"{SIGLIP}/ is not included, because it is not on this machine. The code of SkyReels-A1 needs it there: "
        f"hf download {_HUB_ID} --local-dir {folder / SIGLIP}"
    )


def describe_tower_remedy(folder: Path, towers: Sequence[TowerIdentity]) -> str:
    """Return a message that says how to add the missing SigLIP to the export in ``folder``.

    It gives a download command if the towers used in training are unknown or include the paper's. Otherwise it names
    them.
    """
    if not towers or is_tower_among(probe_tower(_HUB_ID), towers):
        return siglip_remedy(folder)
    return (
        f"{SIGLIP}/ is not included, because this machine has no complete copy of {describe_towers(towers)}. The code of "
        f"SkyReels-A1 needs that SigLIP, with its preprocessor_config.json, in {folder / SIGLIP}"
    )
