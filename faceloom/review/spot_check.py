"""Serve a spot check, in which a reviewer judges random footage to estimate how well curation has chosen.

The *items* of a check are randomly drawn kept samples and rejected moments. The reviewer first sees an item's source
footage, without knowing whether it was kept, and *marks* it as fit or unfit, or skips it. Unless it is unfit, a sample
then gets a second mark for its cropped version. The check replaces the normal review page, which would give curation's
verdicts away.

The items and the marks are stored as decisions. An item's ``line`` has its place in the footage (``places``), and the
filter that rejected it (``rule``). Its ``question`` has the time span to show (``shown_s``), the id of the check
(``draw``), and the number of its block (``part``). Its ``marks`` are those so far, by the ids of their lines, and its
``mark`` is the final one, or None. A check's ``position`` is the index of the item that is to be marked next.
"""

import asyncio
from collections.abc import Callable
from importlib.resources import files
from pathlib import Path
from typing import Any, Literal

import numpy as np
from aiohttp import web
from pydantic import BaseModel

from faceloom.audit.marks.spot_check import sample_spot_check
from faceloom.curation.accounting.words import label_outcome
from faceloom.curation.stored_settings import recorded_config
from faceloom.errors import UserError
from faceloom.host.messages.plural import pluralize
from faceloom.html.page import assemble
from faceloom.review.media.jobs import MediaItem
from faceloom.review.media.media import MediaService
from faceloom.shards.contents.lookup import find_source_rows
from faceloom.shards.contents.table import SampleTable
from faceloom.shards.dataset import DatasetRecord
from faceloom.shards.decisions.decisions import (
    ReviewDecision,
    SpotCheckAnswer,
    SpotCheckMark,
    append_decisions,
    read_decisions,
    write_decisions,
)
from faceloom.shards.decisions.spot_checks import SpotCheckItem, describe_spot_check, list_spot_checks
from faceloom.shards.format.source_identity import SourceNames


class _KeyPress(BaseModel):
    """A key that the reviewer pressed on the page.

    Attributes:
        action: A mark for the current item, ``undo`` to take back the last mark, or ``drop`` to drop the samples that
            were marked unfit.
        turn: The number of decision lines when the page was last updated. The key is ignored if that has changed, so
            that no mark lands on another item than the one that was seen.
    """

    action: SpotCheckMark | Literal["undo", "drop"]
    turn: int


def begin_spot_check(dataset: Path, num_clips: int, say: Callable[[str], None]) -> None:
    """Draw and save a spot check of ``num_clips`` samples, unless the newest check can be resumed.

    It is resumed if it is unfinished, and was drawn with the same size from the same version of the dataset. The caller
    must hold the lease from ``lease_for_decisions``.
    """
    table = SampleTable(dataset, DatasetRecord.load_complete(dataset))
    decisions = read_decisions(dataset)

    # ``draw.asked`` is the size that was asked for, and ``draw.dataset`` is the dataset's checksum at the time of the
    # draw.
    for check in list_spot_checks(decisions)[-1:]:
        if not check.is_finished and (check.draw.asked, check.draw.dataset) == (num_clips, table.record.checksum):
            say(f"Resuming the spot check at {check.position + 1:,} of {len(check.items):,}.")
            return
    say("Starting a new spot check.")
    write_decisions(dataset, [*decisions, *sample_spot_check(table, num_clips, np.random.default_rng())])


class SpotCheckRoutes:
    """The request handlers for the dataset's newest spot check. The page knows an item only by its position.

    Creating it starts the media worker processes, so it must be closed.

    Args:
        name: The name that the page shows in its title.
    """

    def __init__(self, dataset: Path, export: Path | None, name: str) -> None:
        self._dataset = dataset
        self._name = name
        self._config = recorded_config(DatasetRecord.load(dataset).config)
        self._media = MediaService(dataset, export)
        self._check_lock = asyncio.Lock()
        self._media.start()
        self._load_check()
        source_keys = {place.source for item in self._check.items for place in item.line.places}
        self._source_names = SourceNames.from_rows(find_source_rows(dataset, source_keys))

    def list_routes(self, base: str) -> list[web.RouteDef]:
        """Return the routes of the page and its API, below the URL path ``base``."""
        return [
            web.get(base, self._redirect_to_page),
            web.get(f"{base}/", self._serve_page),
            web.get(f"{base}/check", self._handle_check_request),
            web.post(f"{base}/check", self._handle_check_request),
            web.get(f"{base}/{{form:footage|crop}}/{{at:\\d{{1,9}}}}", self._serve_video),
        ]

    async def close(self) -> None:
        """Stop the media workers, and remove their temporary files."""
        await self._media.close()

    async def _redirect_to_page(self, request: web.Request) -> web.Response:
        """Redirect to the same address with a trailing slash."""
        raise web.HTTPFound(f"{request.rel_url.name}/")

    async def _serve_page(self, _: web.Request) -> web.Response:
        """Respond with the HTML of the spot check's page."""
        assets = files("faceloom.review") / "assets"
        scripts = ("server.js", "player.js", "spot_check.js")
        page = assemble("Faceloom spot check", assets, scripts, {"name": self._name}, served=True)
        return web.Response(body=page, content_type="text/html", charset="utf-8")

    async def _serve_video(self, request: web.Request) -> web.StreamResponse:
        """Respond with an item's source footage, or with its cropped sample, which is available once the item has a mark."""
        position = int(request.match_info["at"])
        is_crop = request.match_info["form"] == "crop"
        items = self._check.items
        if position >= len(items) or (is_crop and not (items[position].is_clip and items[position].marks)):
            raise UserError("there is no such video yet; reload the page")

        question = items[position].question
        clip_id = items[position].line.places[0].sample or ""
        if is_crop:
            video = await self._media.get_video(MediaItem(question.part, clip_id))
        elif question.shown_s:  # Draw no face box, since only footage with a face would have one.
            video = await self._media.get_editor_video(MediaItem(question.part, clip_id, *question.shown_s))
        else:
            raise UserError("the dataset does not record which part of the source video this is")
        return web.FileResponse(video, headers={"Content-Type": "video/mp4"})

    async def _handle_check_request(self, request: web.Request) -> web.Response:
        """Save the key press of a POST request. For GET and POST, respond with the check's progress and a message
        (``said``).
        """
        press = _KeyPress.model_validate_json(await request.read()) if request.method == "POST" else None

        async def make_response() -> dict[str, Any]:
            async with self._check_lock:
                message = await asyncio.to_thread(self._save_key_press, press) if press else ""
                return await asyncio.to_thread(self._describe) | {"said": message}

        # Closing the tab cancels this handler. Shield the work, so that the mark is saved anyway.
        return web.json_response(await asyncio.shield(make_response()))

    def _load_check(self) -> None:
        """Read the decisions from disk, and select the newest spot check in them."""
        self._decisions = read_decisions(self._dataset)
        self._check = list_spot_checks(self._decisions)[-1]

    def _describe(self) -> dict[str, Any]:
        """Return the check's progress for the page, with the ``form`` of video to play next or, at the end, the
        ``result``.
        """
        check = self._check
        position = self._check.position
        progress = {"turn": len(self._decisions), "at": position, "total": len(check.items)}
        # Show the result only at the end, because a running figure tempts the reviewer to stop when it looks good.
        if check.is_finished:
            return progress | {
                "result": list(describe_spot_check(check, self._get_rule_label)),
                "unfit": len(self._list_drops()),
            }
        return progress | {"form": "crop" if check.items[position].marks else "footage"}

    def _save_key_press(self, press: _KeyPress) -> str:
        """Save the mark, undo or drops for a key press, and return the message for the reviewer, which may be empty.

        Raises:
            UserError: If there is nothing that can be undone here, or a mark arrives after the check has finished.
        """
        check = self._check
        if press.turn != len(self._decisions):
            return "not saved: the spot check had already moved on, perhaps in another tab"

        if press.action == "drop":
            drops = self._list_drops()
            write_decisions(self._dataset, [*read_decisions(self._dataset), *drops])
            self._load_check()
            return f"dropped {pluralize(len(drops), 'sample')}; this does not change the result of the spot check"

        if press.action == "undo":
            # An undo here takes back only a mark. If the newest line is a drop, the reviewer probably means that
            # instead.
            if check.is_finished and self._decisions[-1].action == "drop":
                raise UserError("to undo the drops, run faceloom review without --spot-check, press U and confirm")
            if not (mark_ids := [mark_id for item in check.items for mark_id in item.marks]):
                raise UserError("there is nothing to undo")
            self._append_decision(ReviewDecision(action="undo", undoes=mark_ids[-1]))
            return "undone"
        if check.is_finished:
            raise UserError("the spot check is finished")
        question_line = check.items[check.position].line
        # The answer gets the question's places in the footage, so that a takedown removes both together.
        answer = SpotCheckAnswer(question=question_line.id, mark=press.action)
        self._append_decision(
            ReviewDecision(action="check", of=question_line.of, places=question_line.places, check=answer)
        )
        return self._describe_verdict(self._check.items[check.position])

    def _append_decision(self, line: ReviewDecision) -> None:
        """Append a line to ``decisions.jsonl``, and update the check in memory."""
        append_decisions(self._dataset, [line])
        self._decisions.append(line)
        self._check = list_spot_checks(self._decisions)[-1]

    def _list_drops(self) -> list[ReviewDecision]:
        """Return a drop decision for each sample that was marked unfit, unless this check has already saved one for it.

        Their ids share a prefix, so that a single undo on the review page takes them all back.
        """
        saved_ids = {line.id for line in self._decisions}
        drops = (
            ReviewDecision(
                action="drop", of="clip", places=item.line.places, id=f"drop-{item.question.draw}+{item.line.id}"
            )
            for item in self._check.items
            if item.is_clip and item.mark == "unfit"
        )
        return [drop for drop in drops if drop.id not in saved_ids]

    def _describe_verdict(self, item: SpotCheckItem) -> str:
        """Return a message with the reviewer's and curation's verdicts on an item, or an empty one if it still needs a
        mark.
        """
        if item.mark is None:
            return ""
        reviewer_verdict = (
            "you skipped the last one"
            if item.mark == "skip"
            else f"you rated the last one {'usable' if item.mark == 'fit' else 'unusable'}"
        )
        curation_verdict = "kept it" if item.is_clip else f"rejected it: {self._get_rule_label(str(item.line.rule))}"
        place = item.line.places[0]
        source_name = self._source_names.format_row({"dataset": place.dataset, "source_key": place.source})
        return f"{reviewer_verdict}; Faceloom {curation_verdict} ({source_name})"

    def _get_rule_label(self, rule: str) -> str:
        """Return the display name of the filter with this name."""
        return label_outcome("rejected", rule, self._config)
