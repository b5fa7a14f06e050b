"""What a folder with Whisper holds besides its weights. Fine-tuned models are saved in several forms.

Only :func:`load_tokenizer` may import transformers, so that settings are checked quickly.
"""

import json
import re
from pathlib import Path
from typing import Any

_GENERATION = "generation_config.json"
_FORMS = (
    (("config.json",),),
    ((_GENERATION,), ()),
    (("preprocessor_config.json",), ("processor_config.json",)),
    (("tokenizer.json",), ("vocab.json", "merges.txt", "added_tokens.json"), ("vocab.json", "merges.txt")),
)
"""For each thing that is read, the sets of files that can hold it, the preferred one first."""
_ENGLISH_ONLY_TOKENS = 51_864  # such a model has the tokens of all languages too, but was never trained on them
_LANGUAGE_TOKEN = re.compile(r"<\|[a-z]{2,3}\|>")


def list_model_files(folder: Path) -> list[Path]:
    """The files that are read. If the folder lacks something, the list has its usual file, which does not exist."""
    found = (next((s for s in forms if all((folder / name).is_file() for name in s)), forms[0]) for forms in _FORMS)
    return [folder / name for names in found for name in names]


def read_generation_config(folder: Path) -> dict[str, Any]:
    """The settings for generating, with the model's type and vocabulary. Raises ``ValueError`` if they are damaged."""
    model = _object(folder / "config.json")
    return (_object(folder / _GENERATION) or model) | {key: model.get(key) for key in ("model_type", "vocab_size")}


def read_language_tokens(folder: Path) -> dict[str, int]:
    """The token of each language that the model knows, by its code; none if it knows only English."""
    known = read_generation_config(folder)
    if not known.get("is_multilingual", known["vocab_size"] != _ENGLISH_ONLY_TOKENS):
        return {}
    tokens = known.get("lang_to_id")
    if not tokens:  # earlier versions of transformers did not save this table
        vocabulary = _object(folder / "vocab.json") | _object(folder / "added_tokens.json")
        described = _object(folder / "tokenizer_config.json").get("added_tokens_decoder", {})
        vocabulary |= {token["content"]: int(number) for number, token in described.items()}
        added = _object(folder / "tokenizer.json").get("added_tokens", ())
        vocabulary |= {token["content"]: token["id"] for token in added}
        tokens = {name: token for name, token in vocabulary.items() if _LANGUAGE_TOKEN.fullmatch(name)}
    return {name.strip("<|>"): token for name, token in sorted(tokens.items())}


def load_tokenizer(folder: Path) -> Any:
    """The model's ``tokenizers.Tokenizer``."""
    from tokenizers import Tokenizer

    if (folder / "tokenizer.json").is_file():
        return Tokenizer.from_file(str(folder / "tokenizer.json"))
    from transformers import AutoTokenizer

    return AutoTokenizer.from_pretrained(folder, local_files_only=True, trust_remote_code=False).backend_tokenizer


def _object(path: Path) -> dict[str, Any]:
    """Empty if there is no such file."""
    found = json.loads(path.read_bytes()) if path.is_file() else {}
    if not isinstance(found, dict):
        raise ValueError(f"{path.name} is not a JSON object")
    return found
