"""What a build does about its prompts: before it curates, and when the samples are made."""

import shlex
from collections.abc import Collection, Iterator, Sequence
from contextlib import closing
from functools import partial
from pathlib import Path

from rich.console import Console

from faceloom._text.cells import to_single_line
from faceloom.building._neighbours.captions import catalogue_captions
from faceloom.building._prompts.asking import SampleCaptioningWork
from faceloom.building._prompts.captioner import BuildCaptioner, normalise_captioner
from faceloom.building._prompts.in_writer import caption_sample, clear_uncommitted_captions
from faceloom.building._prompts.pictures import SOURCE_FRAME_READER
from faceloom.building._prompts.storing import find_outdated_parts, make_fallback_captions
from faceloom.building._prompts.summary import describe_prompt_origins
from faceloom.building._prompts.view import ClipFormat
from faceloom.building._request import BuildRequest
from faceloom.curation._running.writing import BlockCaptioning
from faceloom.errors import UserError
from faceloom.fingerprint import fingerprint
from faceloom.host._counting import iter_with_progress
from faceloom.managing.captions.store import write_captions
from faceloom.runtime._tasks import map_tasks
from faceloom.runtime.cluster import connect
from faceloom.runtime.lease import Lease
from faceloom.shards._format.catalogue import MIN_CATALOGUE_BLOCKS
from faceloom.shards._format.inventory import add_to_inventory, has_file
from faceloom.shards._format.leases import lease_for_writing
from faceloom.shards._side_tables.captions import StoredCaptions, by_clip
from faceloom.shards._side_tables.prompts import PROMPTS_NAME, PromptsRecord, read_prompts, write_prompts
from faceloom.shards._side_tables.receipts import kept_out
from faceloom.shards.dataset import DatasetRecord

_OPTIONS = ("caption", "trigger", "captioner")
_NONE = "none"
"""Takes an option back, as an empty text does, which some shells do not pass on."""


class BuildPrompts:
    """The prompts of ``request``. Options that it leaves out are those of earlier runs; a new build has the caption and
    the trigger of the datasets that are ``reused``.

    A build that is not ``new`` and has no record was begun by a released version, and keeps its prompts until it gets one of
    the options. Everything here raises :class:`UserError`.
    """

    def __init__(self, request: BuildRequest, reused: Sequence[Path], *, new: bool) -> None:
        self._request = request
        self._root = request.dataset
        given = {name: _text(name, value) for name in _OPTIONS if (value := getattr(request, name)) is not None}
        # Options replace a lost record.
        before = read_prompts(self._root) if not given or has_file(self._root, PROMPTS_NAME) else None
        self._left_behind = None
        if before is None and new and (records := list(filter(None, map(read_prompts, reused)))):
            # Frames and a key go only to an address that the user has named for this build.
            self._left_behind = (
                None if "captioner" in given else next(filter(None, (each.captioner for each in records)), None)
            )
            for option in (each for each in ("caption", "trigger") if each not in given):
                given[option], *others = {getattr(each, option) for each in records}
                if others:
                    raise UserError(
                        f"{request.reused_build_names} differ in their --{option}; give one for this build, or `none`"
                    )
        self._active = new or before is not None or bool(given)
        self._record = (before or PromptsRecord()).model_copy(update=given)
        name = self._record.captioner
        self._captioner = None if name is None else BuildCaptioner(name, trigger=self._record.trigger is not None)
        self._asked = self._captioner.fingerprint if self._captioner else None

    def describe(self) -> str | None:
        """For the plan."""
        if not self._active:
            return None
        words = "the text of --caption" if self._record.caption else "measured"
        if self._captioner is not None:
            words = f"from {self._captioner.given}{' (to be downloaded)' * self._captioner.needs_download}"
        trigger = f"; trigger: {self._record.trigger}" if self._record.trigger else ""
        return f"{words}, unless you have a caption{trigger}"

    def check(self, *, downloads: bool = True) -> None:
        """Refuse a captioner that cannot be used, as far as that is known without ``downloads``."""
        if self._captioner is not None and (downloads or not self._captioner.needs_download):
            self._captioner.check()

    def prepare(self, view: ClipFormat | None, committed: Collection[int]) -> BlockCaptioning | None:
        """Store the options, so that a run that resumes has them. Returns how the writers describe new samples.

        None leaves that to :meth:`apply`: without a ``view``, or if the stored captions are of another one.
        """
        if not self._active:
            return None
        with lease_for_writing(self._root, "build", "captions"):
            self._save()
            captioned = clear_uncommitted_captions(self._root, committed)
            if view is not None and not captioned:
                # Without an inventory, a build that has described its samples would count as finished.
                add_to_inventory(self._root, [PROMPTS_NAME])
                self._save(described=_fingerprint(view), asked=self._asked)
        if view is None or self._record.described != _fingerprint(view):
            return None
        return BlockCaptioning(partial(caption_sample, view, self._record.caption), captioned)

    def apply(self, view: ClipFormat, console: Console) -> None:
        """Store a caption for each sample of the complete dataset, as the trainer gets it in this ``view``."""
        if not self._active:
            return
        described = _fingerprint(view)
        redescribe = described != self._record.described
        forget = self._asked != self._record.asked
        if forget:
            self.check()  # before the answers of another one are gone
        with lease_for_writing(self._root, "build", "captions") as lease:
            if redescribe:  # an interrupted run leaves captions of both kinds
                self._save(described=None)
            self._settle(view, lease, redescribe=redescribe, forget=forget)
            self._save(described=described, asked=self._asked)
        if self._captioner is not None:
            work = SampleCaptioningWork(self._root, view, again=self._request.captioner is not None)
            if work.is_needed():
                work.name = self._captioner.check()
                with closing(SOURCE_FRAME_READER):
                    self._captioner.ask(self._root, work, console, self._request.address)
                with lease_for_writing(self._root, "build", "captions"):
                    catalogue_captions(self._root)

    def format_lines(self) -> Iterator[str]:
        """Where the prompts are from."""
        if self._active or self._request.target is not None:
            yield from describe_prompt_origins(self._root)
        if self._left_behind:
            option = shlex.join(["--captioner", self._left_behind])
            yield f"note: the build that was reused has a captioner; to ask it here, too, run this again with {option}"

    def _settle(self, view: ClipFormat, lease: Lease, *, redescribe: bool, forget: bool) -> None:
        """Store the captions that the writers have not made, or that must be made again."""
        root = self._root
        given = self._record.caption
        catalogue_captions(root)
        parts: Sequence[int] = range(DatasetRecord.load_complete(root).manifest.blocks)
        if not (parts := parts if redescribe or forget else list(find_outdated_parts(root, parts, given))):
            return
        describe = partial(
            make_fallback_captions,
            taken_down=kept_out(root),
            view=view,
            given=given,
            redescribe=redescribe,
            forget=forget,
        )
        if len(parts) < MIN_CATALOGUE_BLOCKS:
            described = iter_with_progress((describe(root, part) for part in parts), len(parts), "block")
        else:
            connect(self._request.address)
            described = map_tasks(partial(describe, root.absolute()), parts, "block")
        for part, captions, before in zip(parts, described, StoredCaptions(root).read(parts), strict=True):
            if captions != by_clip(before):
                lease.check()
                write_captions(root, part, captions)
        catalogue_captions(root)

    def _save(self, **changes: str | None) -> None:
        self._record = self._record.model_copy(update=changes)
        if not has_file(self._root, PROMPTS_NAME) or self._record != read_prompts(self._root):
            write_prompts(self._root, self._record)


def _fingerprint(view: ClipFormat) -> str:
    # Another revision would rewrite the stored sentences of every build that has begun.
    return fingerprint(view=(view.lengths, view.fps, view.crop), revision=1)


def _text(option: str, value: object) -> str | None:
    """What is stored for an option; None if it is taken back."""
    if not isinstance(value, str) and not (option == "captioner" and isinstance(value, Path)):
        raise UserError(f'{option}={value!r}: give a text, or "" to take it back')
    text = str(value).strip() if option == "captioner" else to_single_line(str(value))
    if text.lower() in ("", _NONE):
        return None
    return normalise_captioner(text) if option == "captioner" else text
