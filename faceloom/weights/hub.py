"""Models on the Hugging Face hub: finds them in the hub's own cache, and fetches them into it at first use.

A model of ``models.toml`` is fetched at the revision recorded there, any other at its newest. Whatever the cache holds
is used without asking the hub. A *part* is a folder of a repository, such as ``vae``; the part ``""`` is its top.
"""

import errno
import json
import logging
import re
import shutil
from collections.abc import Callable, Collection, Iterator, Sequence
from contextlib import contextmanager, suppress
from functools import partial
from itertools import product
from pathlib import Path
from typing import TYPE_CHECKING

from faceloom.errors import UserError
from faceloom.runtime.logs import NOTE
from faceloom.storage.location import AnyPath, location
from faceloom.weights import downloads
from faceloom.weights.models import HubModel, _get_user_models_folder, file_sha256, hub_models

if TYPE_CHECKING:
    from huggingface_hub.hf_api import RepoFile

logger = logging.getLogger(__name__)

# Weights, settings, vocabularies and chat templates. Neither code nor pickles.
_SUFFIXES = (".safetensors", ".json", ".txt", ".model", ".jinja")
_RELEASE = "Skywork/SkyReels-A1"
_SCHEDULER = "scheduler"
_INDEX = ".safetensors.index.json"
# What transformers and diffusers look for, in their order. They load only the first that is there.
_DEFAULTS = (
    "model.safetensors",
    f"model{_INDEX}",
    f"diffusion_pytorch_model{_INDEX}",
    "diffusion_pytorch_model.safetensors",
)


def recorded(model: str) -> HubModel | None:
    """The row of ``models.toml`` for the id ``model``, which may be a former one."""
    return next((row for row in hub_models().values() if model in row.ids), None)


def is_id(model: str) -> bool:
    """Whether ``model`` is ``owner/name`` on the hub. ``weights/typo`` is not, if there is a folder ``weights``."""
    if not re.fullmatch(r"\w[\w.-]*/[\w.-]+", model) or Path(model).exists():
        return False
    return recorded(model) is not None or not Path(model).parent.exists()


def cached(model: str, *parts: str) -> Path | None:
    """The folder of the id ``model`` in the cache, if that has all ``parts`` (default: the top) with their weights."""
    parts = parts or ("",)
    return next((folder for folder in snapshots(model, parts[0]) if all(_whole(folder, part) for part in parts)), None)


def is_ready(row: HubModel) -> bool:
    """Whether the cache has everything that Faceloom reads of this model."""
    return all(cached(row.hub_id, part) for part in row.parts or ("",))


def snapshots(model: str, part: str = "") -> Iterator[Path]:
    """The folders of the id ``model`` in the cache that have at least the settings of ``part``; recorded revision first."""
    from huggingface_hub import try_to_load_from_cache
    from huggingface_hub.errors import HFValidationError

    row = recorded(model)
    for hub_id in dict.fromkeys([model, *(row.ids if row else ())]):
        for revision in (row.revision, "main") if row else ("main",):
            try:
                found = try_to_load_from_cache(hub_id, _settings(part), revision=revision)
            except HFValidationError:  # it looks like a path
                return
            if isinstance(found, str):
                yield Path(found).parents[1 if part else 0]


def fetch(model: str, *parts: str, wanted_by: str) -> Path | None:
    """Like :func:`cached`, but downloads what is missing. None if ``model`` is a folder or otherwise no id.

    One process of a machine downloads, and the others wait. Raises :class:`UserError`, which begins with ``wanted_by``,
    if the hub does not answer in time or lacks the model, or if the download breaks; and one that names the cache if
    that is full. Files that arrived whole are kept.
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
        files = _listing(hub_id, revision, parts or ("",))
        lock = cache / ".locks" / f"faceloom--{hub_id.replace('/', '--')}.lock"
        with downloads.writing_to(cache, "HF_HUB_CACHE"), downloads.one_process_at_a_time(lock):
            if cached(model, *parts) is None:
                files = _needed(hub_id, revision, files)
                if row:
                    _take_from_release(files, cache / f"models--{hub_id.replace('/', '--')}" / "snapshots" / revision)
                _download(hub_id, revision, files, cache)
        if (folder := cached(model, *parts)) is None:
            raise downloads.Unavailable("has only a part of it")
    except downloads.Unavailable as error:
        raise UserError(
            f"{wanted_by}: {model!r} is neither a folder nor in the local cache, and the Hugging Face hub {error}"
        ) from None
    return folder


def weights_in(folder: AnyPath) -> list[Path]:
    """The files of weights that are loaded from ``folder``. Raises ``ValueError`` if their index is damaged."""
    folder = location(folder)
    names = _weights([file.name for file in folder.glob("*") if file.is_file()], folder.joinpath)
    return [folder / name for name in names if not name.endswith(_INDEX)]


def _weights(names: Collection[str], local: Callable[[str], Path]) -> list[str]:
    """Of the files of a folder, the weights with their index, but not the same weights in another precision or format."""
    indexes = sorted(name for name in names if name.endswith(_INDEX))
    first = next((name for name in (*_DEFAULTS, *indexes) if name in names), None)
    if first is None:
        return sorted(name for name in names if name.endswith(".safetensors"))
    if first not in indexes:
        return [first]
    try:
        return [first, *sorted({*json.loads(local(first).read_bytes())["weight_map"].values()})]
    except (ValueError, KeyError, TypeError, AttributeError):
        raise ValueError(f"{first} is no index of weights") from None


def _settings(part: str) -> str:
    return str(Path(part, "scheduler_config.json" if part == _SCHEDULER else "config.json"))


def _whole(snapshot: Path, part: str) -> bool:
    """An interrupted ``hf download`` leaves the settings without the weights."""
    folder = snapshot / part
    if not (snapshot / _settings(part)).is_file():
        return False
    try:
        files = weights_in(folder)
    except ValueError:
        return False
    is_all = any(folder.glob(f"*{_INDEX}")) or any("-of-" not in file.name for file in files)
    return part == _SCHEDULER or (is_all and all(file.is_file() for file in files))


def _listing(hub_id: str, revision: str, parts: Sequence[str]) -> list["RepoFile"]:
    """The files of ``parts`` in the order in which to download them."""
    from huggingface_hub import HfApi, constants
    from huggingface_hub.hf_api import RepoFile

    if constants.HF_HUB_OFFLINE:
        raise downloads.Unavailable("is switched off by HF_HUB_OFFLINE")
    api = HfApi()
    first_s, pause_s = downloads.hub_waits()
    with _asking("cannot be reached", f"check the network, or {downloads.HUB_REMEDY}"):
        downloads.within(first_s, lambda: api.model_info(hub_id, revision=revision))
        tree = downloads.within(pause_s, lambda: list(api.list_repo_tree(hub_id, revision=revision, recursive=True)))
    files = [
        file
        for file in tree
        if isinstance(file, RepoFile) and file.path.rpartition("/")[0] in parts and file.path.endswith(_SUFFIXES)
    ]
    if not any(file.path.endswith(".safetensors") for file in files):
        raise downloads.Unavailable(f"has no {Path(parts[0], '*.safetensors')} under this id")
    # The settings come last, so that nobody finds a part before its other files are there and checked.
    last = set(map(_settings, parts))
    return sorted(files, key=lambda file: file.path in last)


def _needed(hub_id: str, revision: str, files: Sequence["RepoFile"]) -> list["RepoFile"]:
    """``files`` without the weights that would not be loaded. Downloads the indexes that tell."""
    from huggingface_hub import hf_hub_download

    def local(part: Path, name: str) -> Path:
        with _asking(f"broke off the download of {part / name}"):
            return Path(hf_hub_download(hub_id, str(part / name), revision=revision))

    paths = [Path(file.path) for file in files]
    loaded = set[Path]()
    for part in {path.parent for path in paths}:
        try:
            names = _weights([path.name for path in paths if path.parent == part], partial(local, part))
        except ValueError as error:
            raise downloads.Unavailable(f"sent a damaged model: {error}") from None
        loaded.update(part / name for name in names)
    return [file for file in files if ".safetensors" not in file.path or Path(file.path) in loaded]


def _take_from_release(files: Sequence["RepoFile"], snapshot: Path) -> None:
    """Put into ``snapshot`` the ``files`` that this machine's copy of SkyReels-A1's release has, too.

    The release includes SigLIP and the VAE. Only the very same bytes are taken, so no fingerprint depends on this.
    """
    releases = [Path(Path(_RELEASE).name), *snapshots(_RELEASE, "transformer")]
    if (extras := _get_user_models_folder()) and extras.name == "extra_models":
        releases.append(extras.parent)
    for file, release in product(files, releases):
        target = snapshot / file.path
        if not file.lfs or target.exists():
            continue
        with suppress(OSError, UserError):  # it is then downloaded
            for copy in release.glob(f"*/{target.name}"):
                if copy.stat().st_size == file.size and file_sha256(copy) == file.lfs.sha256:
                    _link_or_copy(copy.resolve(), target)
                    logger.log(NOTE, "took %s instead of downloading it", copy)
                    break


def _link_or_copy(source: Path, target: Path) -> None:
    """Make no symbolic link, because the user may delete ``source``, or copy the cache to another machine."""
    target.parent.mkdir(parents=True, exist_ok=True)
    try:
        target.hardlink_to(source)
    except OSError:
        temporary = target.with_name(f".{target.name}.tmp")
        try:
            shutil.copyfile(source, temporary).replace(target)
        finally:
            temporary.unlink(missing_ok=True)


def _download(hub_id: str, revision: str, files: Sequence["RepoFile"], cache: Path) -> None:
    from huggingface_hub import hf_hub_download, try_to_load_from_cache

    size = sum(
        file.size for file in files if not isinstance(try_to_load_from_cache(hub_id, file.path, revision=revision), str)
    )
    if size > (free := shutil.disk_usage(cache).free):
        raise OSError(
            errno.ENOSPC, f"{hub_id} needs {downloads.in_words(size)}, and {downloads.in_words(free)} are free"
        )
    logger.log(NOTE, "fetching %s (%s) from the Hugging Face hub into %s", hub_id, downloads.in_words(size), cache)
    for file in files:
        with _asking(f"broke off the download of {file.path}"):
            path = Path(hf_hub_download(hub_id, file.path, revision=revision))
        # The hub's client compares only the size.
        if file.lfs and file_sha256(path) != file.lfs.sha256:
            path.resolve().unlink()
            path.unlink(missing_ok=True)
            raise downloads.Unavailable(f"sent a damaged {file.path}; try again")


@contextmanager
def _asking(failure: str, remedy: str = "check the network and try again") -> Iterator[None]:
    """Turns the errors of the hub's client into :class:`Unavailable`, and those of the disk into ``OSError``."""
    client = logging.getLogger("huggingface_hub.file_download")
    level = client.level
    client.setLevel(logging.ERROR)  # it warns of every retry
    try:
        yield
    except Exception as error:  # their classes depend on the client's version: requests, httpx, or its Rust extension
        downloads.refuse_socks(error)
        downloads.raise_disk_error(str(error))
        if isinstance(error, PermissionError):
            raise
        status = getattr(getattr(error, "response", None), "status_code", None)
        if status in (401, 403, 404):
            reason = (
                f"does not give it (HTTP {status}); check the id, and log in with `hf auth login` if it is restricted"
            )
        else:
            reason = f"{failure} ({f'HTTP {status}' if status else type(error).__name__}); {remedy}"
        raise downloads.Unavailable(reason) from None
    finally:
        client.setLevel(level)
