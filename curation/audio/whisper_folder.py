"""Read the configuration and the tokenizer from a Whisper model's folder. Fine-tuned models are saved in several layouts.

Only :func:`load_tokenizer` may import transformers, so that settings can be validated quickly.
"""

import json
import re
from pathlib import Path
from typing import Any

_GENERATION_CONFIG = "generation_config.json"
_FILE_ALTERNATIVES = (
    (("config.json",),),
    ((_GENERATION_CONFIG,), ()),
    (("preprocessor_config.json",), ("processor_config.json",)),
    (("tokenizer.json",), ("vocab.json", "merges.txt", "added_tokens.json"), ("vocab.json", "merges.txt")),
)
"""For the model's configuration, the generation settings, the feature extractor and the tokenizer: the sets of files
that can hold it, the preferred set first. An empty set means that it is optional.
"""
_ENGLISH_ONLY_VOCAB_SIZE = 51_864
"""The vocabulary size that identifies an English-only model. Such a model has the language tokens too, but was never
trained on them.
"""
_LANGUAGE_TOKEN = re.compile(r"<\|[a-z]{2,3}\|>")


def list_model_files(folder: Path) -> list[Path]:
    """Return the configuration and tokenizer files that are read from ``folder``.

    If a required part is missing, the list has its preferred file, which then does not exist.
    """
    file_sets = (
        next(
            (file_set for file_set in alternatives if all((folder / name).is_file() for name in file_set)),
            alternatives[0],
        )
        for alternatives in _FILE_ALTERNATIVES
    )
    return [folder / name for names in file_sets for name in names]


def read_generation_config(folder: Path) -> dict[str, Any]:
    """Return the generation settings, with the model's ``model_type`` and ``vocab_size`` added.

    Without a ``generation_config.json``, the settings come from ``config.json``. Raises ``ValueError`` if either is
    damaged.
    """
    model_config = _read_json_object(folder / "config.json")
    return (_read_json_object(folder / _GENERATION_CONFIG) or model_config) | {
        key: model_config.get(key) for key in ("model_type", "vocab_size")
    }


def read_language_tokens(folder: Path) -> dict[str, int]:
    """Return the token id of each language that the model knows, by language code. The result is empty for an
    English-only model.
    """
    config = read_generation_config(folder)
    if not config.get("is_multilingual", config["vocab_size"] != _ENGLISH_ONLY_VOCAB_SIZE):
        return {}
    tokens = config.get("lang_to_id")
    if not tokens:  # transformers has not always saved this table
        vocabulary = _read_json_object(folder / "vocab.json") | _read_json_object(folder / "added_tokens.json")
        described_tokens = _read_json_object(folder / "tokenizer_config.json").get("added_tokens_decoder", {})
        vocabulary |= {token["content"]: int(token_id) for token_id, token in described_tokens.items()}
        added_tokens = _read_json_object(folder / "tokenizer.json").get("added_tokens", ())
        vocabulary |= {token["content"]: token["id"] for token in added_tokens}
        tokens = {name: token for name, token in vocabulary.items() if _LANGUAGE_TOKEN.fullmatch(name)}
    return {name.strip("<|>"): token for name, token in sorted(tokens.items())}


def load_tokenizer(folder: Path) -> Any:
    """Load the model's tokenizer as a ``tokenizers.Tokenizer``."""
    from tokenizers import Tokenizer

    if (folder / "tokenizer.json").is_file():
        return Tokenizer.from_file(str(folder / "tokenizer.json"))
    from transformers import AutoTokenizer

    return AutoTokenizer.from_pretrained(folder, local_files_only=True, trust_remote_code=False).backend_tokenizer


def _read_json_object(path: Path) -> dict[str, Any]:
    """Read a JSON object, or return an empty one if the file does not exist. Raises ``ValueError`` if it holds anything
    else.
    """
    content = json.loads(path.read_bytes()) if path.is_file() else {}
    if not isinstance(content, dict):
        raise ValueError(f"{path.name} is not a JSON object")
    return content
