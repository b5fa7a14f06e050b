"""Keeps the audit page of a build up to date, and lets it see the export beside the dataset."""

import hashlib
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from functools import partial
from pathlib import Path

from rich.console import Console

import faceloom
from faceloom.building._request import Request
from faceloom.building._takedown import Beside
from faceloom.curation.audit.page._shown import Export
from faceloom.curation.audit.page.page import render, write_page
from faceloom.curation.exports._files import video_of
from faceloom.curation.exports.outcomes import exported_clips, fragment_path
from faceloom.curation.exports.plan import read_record
from faceloom.errors import UserError
from faceloom.fingerprint import fingerprint
from faceloom.shards._contents.kinds import KINDS
from faceloom.shards._format.leases import writing
from faceloom.shards._format.storage import read_bytes
from faceloom.shards.dataset import DatasetRecord


def export_beside(dataset: Path) -> Export | None:
    """The export of the build that made ``dataset``, if there is one. Raises :class:`UserError` if there is no dataset."""
    folder = Beside.of(dataset).export
    return None if folder is None else Export(partial(_prompts, folder), partial(video_of, folder))


@contextmanager
def page_afterwards(request: Request, console: Console) -> Iterator[None]:
    """Update the page after the block, which exports. Also if that is refused, since the page helps to find out why."""
    if not DatasetRecord.load(request.dataset).manifest.clips:
        raise UserError(f"all clips of {request.footage} were taken down; add other footage")
    try:
        yield
    except UserError:
        with suppress(UserError), console.status("writing the audit page"):
            update_page(request.dataset, request.audit)
        raise
    with console.status("writing the audit page"):
        update_page(request.dataset, request.audit)


def update_page(dataset: Path, page: Path) -> None:
    """Write the ``page`` of ``dataset``, unless it was made from the same files. Raises :class:`UserError`."""
    with writing(dataset, "build", "build"):
        # Before the page reads them: a decision that is made meanwhile must leave it outdated.
        stamp = _stamp(dataset)
        if not page.is_file() or stamp.encode() not in read_bytes(page):
            write_page(dataset, page, export=export_beside(dataset), stamp=stamp)


def _prompts(export: Path, part: int) -> dict[str, str]:
    # A part may not be exported yet. The export's own command reports one that is damaged.
    with suppress(UserError):
        return dict(exported_clips(export, [part]))
    return {}


def _stamp(dataset: Path) -> str:
    """A hash of what the page is made from. The dataset's record stands for its ledger and its shards."""
    paths = [dataset / kind.name for kind in KINDS if kind.affects]
    if (export := Beside.of(dataset).export) is not None:
        paths.append(fragment_path(export, 0).parent)
    paths += [path for folder in paths if folder.is_dir() for path in folder.rglob("*")]
    return fingerprint(
        page=[faceloom.__version__, hashlib.sha256(render({})).hexdigest()],
        export=export and read_record(export).model_dump(mode="json"),
        files={str(path): hashlib.sha256(read_bytes(path)).hexdigest() for path in paths if path.is_file()},
    )
