"""The answers to the page's requests."""

import asyncio
import sys
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from importlib.resources import files
from typing import Any, TypeVar, cast, get_args

from aiohttp import web
from aiohttp.typedefs import Handler
from pydantic import BaseModel, Field, ValidationError

from faceloom._opening.searching import get_query_vector
from faceloom._review import cards
from faceloom._review.actions import Conflict, DecisionRequest, apply_decision_request
from faceloom._review.batches import BatchDecisionRequest, apply_batch_request, preview_caption_changes
from faceloom._review.cut_routes import CUT_ROUTE, handle_editor_request
from faceloom._review.listing import ListingQuery, count_filter_matches, find_card_position, find_matching_rows
from faceloom._review.media.jobs import OverlaySignal
from faceloom._review.media.media import MediaItem, MediaService
from faceloom._review.state import ReviewState
from faceloom.errors import UserError
from faceloom.page.html import assemble
from faceloom.shards._decisions.places import RowIndices

T = TypeVar("T")

_SCRIPTS = (
    "server.js",
    "grid.js",
    "many.js",
    "replacing.js",
    "player.js",
    "signals.js",
    "editor.js",
    "cut_span.js",
    "cut_crop.js",
    "cut.js",
    "clips.js",
    "stills.js",
    "people.js",
    "rejected.js",
    "filters.js",
    "main.js",
)
_MOST_LISTINGS = 1000
_MOST_LISTED_ROWS = 30_000_000
_MOST_CARDS = 200


class _Range(BaseModel):
    """Cards of a query. The page names each ``listing``, whose order then stays, whatever is decided meanwhile.

    The answer says where the card ``find`` is.
    """

    listing: str
    query: ListingQuery
    find: str = Field("", max_length=64)
    start: int = Field(ge=0)
    count: int = Field(ge=0, le=_MOST_CARDS)


class ReviewRoutes:
    """Serves ``state`` under the title ``name``. ``read_only`` says why no decision can be saved, or is None."""

    def __init__(self, state: ReviewState, name: str, read_only: str | None) -> None:
        self._state = state
        self._name = name
        self._read_only = read_only
        self._media = MediaService(state.dataset, state.export)
        self._shown_export = state.export
        self._media.start()
        # One thread has the state, so decisions are made one after the other, and videos play meanwhile.
        self._thread = ThreadPoolExecutor(1, "review")
        self._embedding = asyncio.Lock()
        self._listings: dict[tuple[object, ...], RowIndices] = {}
        self._update: asyncio.subprocess.Process | None = None
        self._updating = asyncio.Lock()

    def list_routes(self, base: str) -> list[web.RouteDef]:
        """All routes, below the path ``base``."""
        return [
            web.get(base, self._to_page),
            web.get(f"{base}/", self._page),
            web.get(f"{base}/summary", self._summary),
            web.get(f"{base}/choices", self._choices),
            web.get(f"{base}/reasons", self._reasons),
            web.get(f"{base}/clip/{{id}}/columns", self._columns),
            web.get(f"{base}/person/{{id}}/faces/{{start:\\d{{1,9}}}}", self._faces),
            web.get(f"{base}/{{kind:clip|stretch|face}}/{{id}}/{{form:video|still}}", self._picture),
            web.get(f"{base}/{{kind:clip}}/{{id}}/{{form:{'|'.join(get_args(OverlaySignal))}}}", self._picture),
            web.get(f"{base}/signals", self._signals),
            web.get(f"{base}/still/{{id}}/{{size:small|large}}", self._still),
            web.get(f"{base}/{CUT_ROUTE}", self._cut),
            web.post(f"{base}/batch", self._decide_many),
            web.post(f"{base}/batch/preview", self._preview),
            web.post(f"{base}/cards", self._cards),
            web.post(f"{base}/counts", self._counts),
            web.post(f"{base}/decisions", self._decide),
            web.post(f"{base}/export", self._export),
        ]

    async def close(self) -> None:
        """End what was started. An update of the export that is cut short is completed by the next."""
        if self._update is not None and self._update.returncode is None:
            self._update.terminate()
            await self._update.wait()
        await self._media.close()
        self._thread.shutdown(cancel_futures=True)

    async def _with_state(self, work: Callable[[ReviewState], T]) -> T:
        return await asyncio.get_running_loop().run_in_executor(self._thread, work, self._state)

    async def _to_page(self, request: web.Request) -> web.Response:
        raise web.HTTPFound(f"{request.rel_url.name}/")  # relative, because a proxy may have taken a prefix off

    async def _page(self, _: web.Request) -> web.Response:
        assets = files("faceloom._review") / "assets"
        page = assemble("Faceloom review", assets, _SCRIPTS, {"name": self._name}, served=True)
        return web.Response(body=page, content_type="text/html", charset="utf-8")

    async def _summary(self, _: web.Request) -> web.Response:
        return web.json_response(await self._with_state(self._refreshed))

    def _refreshed(self, state: ReviewState) -> dict[str, Any]:
        notice = self._read_only
        try:
            # Between the steps of an update, nobody holds a lease, but new clips are not exported yet.
            if (writer := state.find_writer()) is None and not self._updating.locked():
                state.refresh()
            elif not self._updating.locked():
                notice = f"{writer} is changing the dataset; your decisions are saved, and the page follows when it has ended"
        except (UserError, OSError) as error:
            notice = f"your decisions are saved, but the page shows the dataset as it was: {error}"
        return cards.make_summary(state) | {"notice": notice, "updating": self._updating.locked()}

    async def _choices(self, _: web.Request) -> web.Response:
        return web.json_response(await self._with_state(cards.list_filter_choices))

    async def _signals(self, _: web.Request) -> web.Response:
        return web.json_response(await self._with_state(cards.list_signals))

    async def _reasons(self, _: web.Request) -> web.Response:
        return web.json_response(await self._with_state(lambda state: state.rejected.list_reasons()))

    async def _columns(self, request: web.Request) -> web.Response:
        clip_id = request.match_info["id"]
        return web.json_response(
            await self._with_state(lambda state: state.columns.read_clip_values(state.clips.find_row(clip_id)))
        )

    async def _faces(self, request: web.Request) -> web.Response:
        person = request.match_info["id"]
        start = int(request.match_info["start"])
        return web.json_response(await self._with_state(lambda state: cards.make_faces_card(state, person, start)))

    async def _picture(self, request: web.Request) -> web.StreamResponse:
        kind, name, form = (request.match_info[key] for key in ("kind", "id", "form"))
        item = await self._with_state(lambda state: _item(state, kind, name))
        if self._state.export != self._shown_export:  # a build has made one meanwhile
            self._shown_export, before = self._state.export, self._media
            self._media = MediaService(self._state.dataset, self._shown_export)
            await asyncio.shield(before.close())
        if form != "still":
            signal = None if form == "video" else cast(OverlaySignal, form)
            return web.FileResponse(await self._media.get_video(item, signal), headers={"Content-Type": "video/mp4"})
        picture = await (self._media.get_portrait(item) if kind == "face" else self._media.get_thumbnail(item))
        return web.Response(body=picture, content_type="image/jpeg", headers={"Cache-Control": "private, max-age=600"})

    async def _still(self, request: web.Request) -> web.Response:
        item = await self._with_state(lambda state: state.stills.find_item(request.match_info["id"]))
        picture = await self._media.get_image(item, "large" if request.match_info["size"] == "large" else "small")
        return web.Response(body=picture, content_type="image/jpeg", headers={"Cache-Control": "private, max-age=600"})

    async def _cut(self, request: web.Request) -> web.StreamResponse:
        return await handle_editor_request(request, self._with_state, self._media)

    async def _cards(self, request: web.Request) -> web.Response:
        asked = _Range.model_validate_json(await request.read())
        if asked.query.search and (asked.listing, asked.query, self._state.edition) not in self._listings:
            # The model may take long to load, and no decision should wait for that. The result is remembered.
            async with self._embedding:
                await asyncio.to_thread(get_query_vector, self._state.dataset, asked.query.search, None)

        def answer(state: ReviewState) -> dict[str, Any]:
            query = asked.query
            listings = self._listings
            key = (asked.listing, query, state.people.edition if query.view == "people" else state.edition)
            rows = listings.pop(key, None)
            rows = listings[key] = find_matching_rows(state, query) if rows is None else rows
            while len(listings) > _MOST_LISTINGS or sum(map(len, listings.values())) > _MOST_LISTED_ROWS:
                del listings[next(iter(listings))]
            found = find_card_position(state, query, rows, asked.find) if asked.find else None
            shown = cards.make_cards(state, query, rows[asked.start :][: asked.count])
            if query.is_search and query.by_source:
                groups = state.columns.matches.find_groups(rows, range(asked.start, asked.start + len(shown)))
                for at, (card, (start, stop)) in enumerate(zip(shown, groups, strict=True), asked.start):
                    card["group"] = {"before": at - start, "size": stop - start}
            return {"total": len(rows), "found": found, "cards": shown}

        return web.json_response(await self._with_state(answer))

    async def _counts(self, request: web.Request) -> web.Response:
        query = ListingQuery.model_validate_json(await request.read())
        return web.json_response(await self._with_state(lambda state: count_filter_matches(state, query)))

    async def _decide(self, request: web.Request) -> web.Response:
        wish = DecisionRequest.model_validate_json(await request.read())
        return await self._save(lambda state: apply_decision_request(state, wish))

    async def _decide_many(self, request: web.Request) -> web.Response:
        batch = BatchDecisionRequest.model_validate_json(await request.read())
        return await self._save(lambda state: apply_batch_request(state, batch, self._find_listing(batch)))

    async def _preview(self, request: web.Request) -> web.Response:
        batch = BatchDecisionRequest.model_validate_json(await request.read())
        return web.json_response(
            await self._with_state(lambda state: preview_caption_changes(state, batch, self._find_listing(batch)))
        )

    def _find_listing(self, batch: BatchDecisionRequest) -> RowIndices | None:
        return self._listings.get((batch.listing, batch.query, batch.edition))

    async def _save(self, work: Callable[[ReviewState], str]) -> web.Response:
        if self._read_only:
            raise UserError(self._read_only)

        def answer(state: ReviewState) -> dict[str, Any]:
            try:
                said = work(state)
            except OSError as error:
                raise UserError(f"{state.dataset} cannot be written ({error.strerror or error})") from None
            return {"said": said, "summary": self._refreshed(state)}

        # A tab that is closed at once must not take its decision along.
        return web.json_response(await asyncio.shield(self._with_state(answer)))

    async def _export(self, _: web.Request) -> web.Response:
        if self._read_only:
            raise UserError(self._read_only)
        return web.json_response({"said": await asyncio.shield(self._update_export())})

    async def _update_export(self) -> str:
        """In a process of its own, because cutting opens footage and may start Ray."""
        async with self._updating:
            command = ["-P", "-m", "faceloom", "review", "--update-export", "--", str(self._state.dataset)]
            pipe = asyncio.subprocess.PIPE
            nothing = asyncio.subprocess.DEVNULL
            self._update = await asyncio.create_subprocess_exec(
                sys.executable, *command, stdin=nothing, stdout=pipe, stderr=pipe
            )
            said, errors = (text.decode(errors="replace").strip() for text in await self._update.communicate())
            await self._with_state(lambda state: state.stamps.forget())
            if self._update.returncode:
                raise UserError(errors.rpartition("error: ")[2][-2000:] or "the update was stopped; try it again")
            return said


@web.middleware
async def error_middleware(request: web.Request, handler: Handler) -> web.StreamResponse:
    """Turns the errors that users can cause into answers with a ``message``."""
    try:
        return await handler(request)
    except Conflict as error:
        return web.json_response({"message": str(error), "now": error.now}, status=409)
    except (UserError, OSError) as error:
        return web.json_response({"message": str(error)}, status=422)
    except ValidationError as error:
        return web.json_response({"message": error.errors()[0]["msg"]}, status=400)


def _item(state: ReviewState, kind: str, name: str) -> MediaItem:
    """Only what the dataset lists can be asked for, and no request names a file."""
    if kind == "clip":
        return MediaItem(state.clips.samples["part"][state.clips.find_row(name)].as_py(), name)
    row = state.people.get_lane(state.people.find_lane_row(name)) if kind == "face" else state.rejected.find(name)
    return MediaItem(row["part"], row["clip_id"], row["t0_s"], row["t1_s"], row["face"] and tuple(row["face"]))
