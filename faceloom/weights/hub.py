"""Find models in the cache of the Hugging Face hub, and download them into it on first use.

A model that ``models.toml`` lists is fetched at the revision recorded there, and any other at its newest. Whatever the
cache already holds is used without contacting the hub.

A *part* is a folder of a repository, such as ``vae``, and the part ``""`` is the top level. A *snapshot* is the cache's
folder for one revision.
"""

import errno
import json
import logging
import re
import shutil
from collections.abc import Callable, Collection, Iterator, Sequence
from contextlib import contextmanager
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING

from faceloom.errors import UserError
from faceloom.runtime.logs import NOTE
from faceloom.storage.location import AnyPath, location
from faceloom.weights import downloads
from faceloom.weights.models import HubModel, file_sha256, hub_models

if TYPE_CHECKING:
    from huggingface_hub.hf_api import RepoFile

logger = logging.getLogger(__name__)

_DOWNLOADED_SUFFIXES = (".safetensors", ".json", ".txt", ".model", ".jinja")
"""Weights, configs, vocabularies and chat templates are downloaded, but neither code nor pickles."""
_SCHEDULER_PART = "scheduler"
"""The one part that has a config but no weights."""
_INDEX_SUFFIX = ".safetensors.index.json"
"""The suffix of the file that lists the shards of a model's weights."""
_DEFAULT_WEIGHT_FILES = (
    "model.safetensors",
    f"model{_INDEX_SUFFIX}",
    f"diffusion_pytorch_model{_INDEX_SUFFIX}",
    "diffusion_pytorch_model.safetensors",
)
"""The files that transformers and diffusers look for, in their order. They load only the first that exists."""


def recorded(model: str) -> HubModel | None:
    """Return the entry of ``models.toml`` with this current or former hub id, or None if there is none."""
    return next((row for row in hub_models().values() if model in row.ids), None)


def is_id(model: str) -> bool:
    """Return whether ``model`` should be read as a hub id, ``owner/name``, instead of a local path.

    For example, ``weights/typo`` is not an id if the folder ``weights`` exists, unless ``models.toml`` lists it.
    """
    if not re.fullmatch(r"\w[\w.-]*/[\w.-]+", model) or Path(model).exists():
        return False
    return recorded(model) is not None or not Path(model).parent.exists()


def cached(model: str, *parts: str) -> Path | None:
    """Return a cached snapshot of a model that has all ``parts`` with their weights, or None. The default is the top
    level.
    """
    parts = parts or ("",)
    return next(
        (folder for folder in snapshots(model, parts[0]) if all(_is_part_complete(folder, part) for part in parts)),
        None,
    )


def is_ready(row: HubModel) -> bool:
    """Return whether the cache has all parts of this model that Faceloom reads."""
    return all(cached(row.hub_id, part) for part in row.parts or ("",))


def snapshots(model: str, part: str = "") -> Iterator[Path]:
    """Yield the cached snapshots of a model that have at least the config of ``part``.

    For each of the model's ids, the revision in ``models.toml`` comes before ``main``.
    """
    from huggingface_hub import try_to_load_from_cache
    from huggingface_hub.errors import HFValidationError

    row = recorded(model)
    for hub_id in dict.fromkeys([model, *(row.ids if row else ())]):
        for revision in (row.revision, "main") if row else ("main",):
            try:
                config_file = try_to_load_from_cache(hub_id, _get_config_path(part), revision=revision)
            except HFValidationError:  # The name looks like a path.
                return

            # The lookup returns None for a file that is not cached, and a sentinel for one that is known not to exist.
            if isinstance(config_file, str):
                yield Path(config_file).parents[1 if part else 0]


def fetch(model: str, *parts: str, wanted_by: str) -> Path | None:
    """Return a cached snapshot of a model with all ``parts``, and download whatever is missing.

    One process on a machine downloads while the others wait. Files that have arrived completely are kept after a failure.

    Args:
        wanted_by: What needs the model, such as a config key. Errors about the hub begin with it.

    Returns:
        The snapshot's folder, or None if ``model`` is a local folder or is otherwise not a hub id.

    Raises:
        UserError: If the hub does not respond in time or lacks the model, the download breaks off, or the cache is full.
    """
    from huggingface_hub import constants

    if Path(model).is_dir():
        return None
    if (folder := cached(model, *parts)) or not is_id(model):
        return folder

    row = recorded(model)
    cache = Path(constants.HF_HUB_CACHE)
    hub_id, revision = (row.hub_id, row.revision) if row else (model, "main")
    try:
        files = _list_files(hub_id, revision, parts or ("",))
        lock = cache / ".locks" / f"faceloom--{hub_id.replace('/', '--')}.lock"
        with downloads.writing_to(cache, "HF_HUB_CACHE"), downloads.one_process_at_a_time(lock):
            # Look again, because another process may have downloaded the model while this one waited for the lock.
            if cached(model, *parts) is None:
                needed_files = _drop_unused_weights(hub_id, revision, files)
                _announce_download(hub_id, revision, needed_files, cache)
                _download_files(hub_id, revision, needed_files)
        if (folder := cached(model, *parts)) is None:
            raise downloads.Unavailable("has only some of its files")
    except downloads.Unavailable as error:
        raise UserError(
            f"{wanted_by}: {model!r} is neither a folder nor in the local cache, and the Hugging Face hub {error}"
        ) from None
    return folder


def weights_in(folder: AnyPath) -> list[Path]:
    """Return the weight files that would be loaded from a folder. Raises ``ValueError`` if their index is damaged."""
    folder = location(folder)
    names = _select_weight_files([file.name for file in folder.glob("*") if file.is_file()], folder.joinpath)
    return [folder / name for name in names if not name.endswith(_INDEX_SUFFIX)]


def _select_weight_files(names: Collection[str], get_local_path: Callable[[str], Path]) -> list[str]:
    """Select the weights that would be loaded, and their index if any, from the file names in a folder.

    Copies of the same weights in another precision or format are omitted. If there is neither a standard name nor an
    index, all safetensors files are selected.

    Args:
        get_local_path: Returns a readable path for a file name. It is called only for the index.
    """
    indexes = sorted(name for name in names if name.endswith(_INDEX_SUFFIX))
    preferred = next((name for name in (*_DEFAULT_WEIGHT_FILES, *indexes) if name in names), None)
    if preferred is None:
        return sorted(name for name in names if name.endswith(".safetensors"))
    if preferred not in indexes:
        return [preferred]
    try:
        return [preferred, *sorted({*json.loads(get_local_path(preferred).read_bytes())["weight_map"].values()})]
    except ValueError, KeyError, TypeError, AttributeError:
        raise ValueError(f"{preferred} is not a valid index of weights") from None


def _get_config_path(part: str) -> str:
    """Return the path of a part's config file within the repository."""
    return str(Path(part, "scheduler_config.json" if part == _SCHEDULER_PART else "config.json"))


def _is_part_complete(snapshot: Path, part: str) -> bool:
    """Return whether a snapshot has a part's config and all its weights. An interrupted ``hf download`` may leave only
    the config.
    """
    folder = snapshot / part
    if not (snapshot / _get_config_path(part)).is_file():
        return False
    try:
        files = weights_in(folder)
    except ValueError:
        return False

    # Without an index, shards named "1-of-3" cannot be known to be complete.
    has_full_set = any(folder.glob(f"*{_INDEX_SUFFIX}")) or any("-of-" not in file.name for file in files)
    return part == _SCHEDULER_PART or (has_full_set and all(file.is_file() for file in files))


def _list_files(hub_id: str, revision: str, parts: Sequence[str]) -> list["RepoFile"]:
    """Ask the hub for the files of ``parts``, and return their paths, sizes and checksums."""
    from huggingface_hub import HfApi, constants
    from huggingface_hub.hf_api import RepoFile

    if constants.HF_HUB_OFFLINE:
        raise downloads.Unavailable("is disabled by HF_HUB_OFFLINE")
    api = HfApi()
    first_response_s, pause_s = downloads.hub_waits()
    with _translate_hub_errors("cannot be reached", f"check the network, or {downloads.HUB_REMEDY}"):
        downloads.within(first_response_s, lambda: api.model_info(hub_id, revision=revision))
        tree = downloads.within(pause_s, lambda: list(api.list_repo_tree(hub_id, revision=revision, recursive=True)))
    files = [
        file
        for file in tree
        if isinstance(file, RepoFile)
        and file.path.rpartition("/")[0] in parts
        and file.path.endswith(_DOWNLOADED_SUFFIXES)
    ]
    if not any(file.path.endswith(".safetensors") for file in files):
        raise downloads.Unavailable(f"has no {Path(parts[0], '*.safetensors')} under this id")
    return files


def _drop_unused_weights(hub_id: str, revision: str, files: Sequence["RepoFile"]) -> list["RepoFile"]:
    """Return the files without the weights that would not be loaded. This downloads the indexes, which list the needed
    shards.
    """
    from huggingface_hub import hf_hub_download

    def download_file(part: Path, name: str) -> Path:
        with _translate_hub_errors(f"interrupted the download of {part / name}"):
            return Path(hf_hub_download(hub_id, str(part / name), revision=revision))

    paths = [Path(file.path) for file in files]
    loaded_paths = set[Path]()
    for part in {path.parent for path in paths}:
        try:
            names = _select_weight_files(
                [path.name for path in paths if path.parent == part], partial(download_file, part)
            )
        except ValueError as error:
            raise downloads.Unavailable(f"sent a damaged model: {error}") from None
        loaded_paths.update(part / name for name in names)
    return [file for file in files if ".safetensors" not in file.path or Path(file.path) in loaded_paths]


def _announce_download(hub_id: str, revision: str, files: Sequence["RepoFile"], cache: Path) -> None:
    """Log the size of the files that are not cached yet. Raise ``OSError`` if they do not fit into the cache."""
    from huggingface_hub import try_to_load_from_cache

    missing_bytes = sum(
        file.size for file in files if not isinstance(try_to_load_from_cache(hub_id, file.path, revision=revision), str)
    )
    if missing_bytes > (free_bytes := shutil.disk_usage(cache).free):
        raise OSError(
            errno.ENOSPC,
            f"{hub_id} needs {downloads.in_words(missing_bytes)}, and {downloads.in_words(free_bytes)} are free",
        )
    logger.log(
        NOTE, "fetching %s (%s) from the Hugging Face hub into %s", hub_id, downloads.in_words(missing_bytes), cache
    )


def _download_files(hub_id: str, revision: str, files: Sequence["RepoFile"]) -> None:
    """Download files into the hub's cache. Stop at one that does not have the hub's checksum, and delete it."""
    # `snapshot_download` and `verify_repo_checksums` would list the files again, without a timeout.
    from huggingface_hub import hf_hub_download

    def is_config(file: "RepoFile") -> bool:
        return file.path == _get_config_path(file.path.rpartition("/")[0])

    # The configs come last, so that no process finds a part before its other files have arrived and been checked.
    for file in sorted(files, key=is_config):
        with _translate_hub_errors(f"interrupted the download of {file.path}"):
            path = Path(hf_hub_download(hub_id, file.path, revision=revision))

        # The hub's client compares only the size. A config is not checked, because the user may have edited it.
        if not is_config(file) and not _has_checksum(path, file):
            # A snapshot's file is usually a link to a blob in the cache, so delete both.
            path.resolve().unlink()
            path.unlink(missing_ok=True)
            raise downloads.Unavailable(f"sent a damaged {file.path}; try again")


def _has_checksum(path: Path, file: "RepoFile") -> bool:
    """Return whether a local file has the checksum that the hub lists: SHA-256 in Git LFS, and otherwise Git's own."""
    from huggingface_hub.utils.sha import git_hash

    return file_sha256(path) == file.lfs.sha256 if file.lfs else git_hash(path.read_bytes()) == file.blob_id


@contextmanager
def _translate_hub_errors(failure: str, remedy: str = "check the network and try again") -> Iterator[None]:
    """Turn errors of the hub's client into :class:`Unavailable`, and disk errors into ``OSError``.

    Args:
        failure: What the hub did, in words such as "cannot be reached".
        remedy: The advice that ends the message.
    """
    client_logger = logging.getLogger("huggingface_hub.file_download")
    level = client_logger.level
    client_logger.setLevel(logging.ERROR)  # The client would warn about every retry.
    try:
        yield
    except Exception as error:  # The classes depend on the client's version: httpx, httpx2, or its Rust extension.
        downloads.refuse_socks(error)
        downloads.raise_disk_error(str(error))
        if isinstance(error, PermissionError):
            raise
        status = getattr(getattr(error, "response", None), "status_code", None)
        if status in (401, 403, 404):
            reason = f"does not provide it (HTTP {status}); check the id, and log in with `hf auth login` if it is restricted"
        else:
            reason = f"{failure} ({f'HTTP {status}' if status else type(error).__name__}); {remedy}"
        raise downloads.Unavailable(reason) from None
    finally:
        client_logger.setLevel(level)
