"""Serves a spot check in place of the review's page, which would give the verdicts away."""

import asyncio
from collections.abc import Callable
from importlib.resources import files
from pathlib import Path
from typing import Any, Literal

import numpy as np
from aiohttp import web
from pydantic import BaseModel

from faceloom._review.media.media import MediaItem, MediaService
from faceloom.audit._marking.drawing import sample_spot_check
from faceloom.curation._time.words import label_outcome
from faceloom.curation.config import recorded_config
from faceloom.errors import UserError
from faceloom.host._plural import pluralize
from faceloom.page.html import assemble
from faceloom.shards._contents.table import SampleTable
from faceloom.shards._decisions.decisions import (
    ReviewDecision,
    SpotCheckAnswer,
    SpotCheckMark,
    append_decisions,
    read_decisions,
    write_decisions,
)
from faceloom.shards._decisions.spot_checks import SpotCheckItem, describe_spot_check, list_spot_checks
from faceloom.shards.dataset import DatasetRecord


class _Press(BaseModel):
    """What a key does, and the ``turn`` that the page showed. So no mark lands on another item than the one that was seen."""

    action: SpotCheckMark | Literal["undo", "drop"]
    turn: int


def begin_spot_check(dataset: Path, clips: int, say: Callable[[str], None]) -> None:
    """Draw a check of so many ``clips``, unless the newest one can go on. The caller holds the lease ``deciding``."""
    table = SampleTable(dataset, DatasetRecord.load_complete(dataset))
    decisions = read_decisions(dataset)
    for check in list_spot_checks(decisions)[-1:]:
        if not check.is_finished and (check.draw.asked, check.draw.dataset) == (clips, table.record.checksum):
            say(f"Resuming the spot check at {check.position + 1:,} of {len(check.items):,}.")
            return
    say("Drawing a new spot check.")
    write_decisions(dataset, [*decisions, *sample_spot_check(table, clips, np.random.default_rng())])


class SpotCheckRoutes:
    """Serves the newest check of ``dataset`` under the title ``name``. The page knows an item only by its position."""

    def __init__(self, dataset: Path, export: Path | None, name: str) -> None:
        self._dataset = dataset
        self._name = name
        self._config = recorded_config(DatasetRecord.load(dataset).config)
        self._media = MediaService(dataset, export)
        self._busy = asyncio.Lock()
        self._media.start()
        self._load_check()

    def list_routes(self, base: str) -> list[web.RouteDef]:
        """All routes, below the path ``base``."""
        return [
            web.get(base, self._to_page),
            web.get(f"{base}/", self._page),
            web.get(f"{base}/check", self._answer),
            web.post(f"{base}/check", self._answer),
            web.get(f"{base}/{{form:footage|crop}}/{{at:\\d{{1,9}}}}", self._video),
        ]

    async def close(self) -> None:
        """End what was started."""
        await self._media.close()

    async def _to_page(self, request: web.Request) -> web.Response:
        raise web.HTTPFound(f"{request.rel_url.name}/")

    async def _page(self, _: web.Request) -> web.Response:
        assets = files("faceloom._review") / "assets"
        scripts = ("server.js", "player.js", "spot_check.js")
        page = assemble("Faceloom spot check", assets, scripts, {"name": self._name}, served=True)
        return web.Response(body=page, content_type="text/html", charset="utf-8")

    async def _video(self, request: web.Request) -> web.StreamResponse:
        at = int(request.match_info["at"])
        is_crop = request.match_info["form"] == "crop"
        items = self._check.items
        if at >= len(items) or (is_crop and not (items[at].is_clip and items[at].marks)):
            raise UserError("there is no such video yet; reload the page")
        question = items[at].question
        clip = items[at].line.places[0].sample or ""
        if is_crop:
            video = await self._media.get_video(MediaItem(question.part, clip))
        elif question.shown_s:  # without a box, which only footage with a face would have
            video = await self._media.get_editor_video(MediaItem(question.part, clip, *question.shown_s))
        else:
            raise UserError("the ledger does not say where this lies in its source")
        return web.FileResponse(video, headers={"Content-Type": "video/mp4"})

    async def _answer(self, request: web.Request) -> web.Response:
        press = _Press.model_validate_json(await request.read()) if request.method == "POST" else None

        async def answer() -> dict[str, Any]:
            async with self._busy:
                said = await asyncio.to_thread(self._save, press) if press else ""
                return await asyncio.to_thread(self._describe) | {"said": said}

        # A tab that is closed at once must not take its mark along.
        return web.json_response(await asyncio.shield(answer()))

    def _load_check(self) -> None:
        self._decisions = read_decisions(self._dataset)
        self._check = list_spot_checks(self._decisions)[-1]

    def _describe(self) -> dict[str, Any]:
        check = self._check
        at = self._check.position
        state = {"turn": len(self._decisions), "at": at, "total": len(check.items)}
        if check.is_finished:  # no sooner, because a running figure tempts one to stop when it looks good
            return state | {
                "result": list(describe_spot_check(check, self._name_rule)),
                "unfit": len(self._list_drops()),
            }
        return state | {"form": "crop" if check.items[at].marks else "footage"}

    def _save(self, press: _Press) -> str:
        """Save what ``press`` means, and say what that was."""
        check = self._check
        if press.turn != len(self._decisions):
            return "not saved: the check had moved on, perhaps in another tab"
        if press.action == "drop":
            drops = self._list_drops()
            write_decisions(self._dataset, [*read_decisions(self._dataset), *drops])
            self._load_check()
            return f"dropped {pluralize(len(drops), 'clip')}; the figure stays as it is"
        if press.action == "undo":
            if check.is_finished and self._decisions[-1].action == "drop":
                raise UserError("to take the drops back, press U in a review without --spot-check")
            if not (marks := [name for item in check.items for name in item.marks]):
                raise UserError("there is nothing to undo")
            self._append(ReviewDecision(action="undo", undoes=marks[-1]))
            return "undone"
        if check.is_finished:
            raise UserError("the check is finished")
        asked = check.items[check.position].line
        # With the same places, a takedown removes question and answer together.
        answer = SpotCheckAnswer(question=asked.id, mark=press.action)
        self._append(ReviewDecision(action="check", of=asked.of, places=asked.places, check=answer))
        return self._tell_verdict(self._check.items[check.position])

    def _append(self, line: ReviewDecision) -> None:
        append_decisions(self._dataset, [line])
        self._decisions.append(line)
        self._check = list_spot_checks(self._decisions)[-1]

    def _list_drops(self) -> list[ReviewDecision]:
        """A drop for each unfit clip that has had none. Their ids make them one step for the review's undo."""
        known = {line.id for line in self._decisions}
        drops = (
            ReviewDecision(
                action="drop", of="clip", places=item.line.places, id=f"drop-{item.question.draw}+{item.line.id}"
            )
            for item in self._check.items
            if item.is_clip and item.mark == "unfit"
        )
        return [drop for drop in drops if drop.id not in known]

    def _tell_verdict(self, item: SpotCheckItem) -> str:
        if item.mark is None:
            return ""
        yours = "you skipped the last one" if item.mark == "skip" else f"you found the last one {item.mark}"
        ours = "kept it" if item.is_clip else f"rejected it: {self._name_rule(str(item.line.rule))}"
        return f"{yours}; Faceloom {ours} ({item.line.places[0].source})"

    def _name_rule(self, rule: str) -> str:
        return label_outcome("rejected", rule, self._config)
