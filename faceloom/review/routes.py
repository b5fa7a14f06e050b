"""Handle the HTTP requests of the review page.

The page requests its cards in ranges of a listing. The server remembers each listing, so that cards do not move while
the reviewer makes decisions. A new edition makes the earlier listings invalid.
"""

import asyncio
import secrets
import sys
from collections.abc import Awaitable, Callable
from concurrent.futures import ThreadPoolExecutor
from importlib.resources import files
from typing import Any, cast, get_args

import numpy as np
from aiohttp import web
from aiohttp.typedefs import Handler
from pydantic import BaseModel, Field, FiniteFloat, ValidationError

from faceloom.errors import UserError
from faceloom.fingerprint import fingerprint
from faceloom.html.page import assemble
from faceloom.reading.search import get_query_vector
from faceloom.review import cards
from faceloom.review.actions import DecisionRequest, apply_decision_request
from faceloom.review.batches import BatchDecisionRequest, apply_batch_request, preview_caption_changes
from faceloom.review.conflict import Conflict
from faceloom.review.listing import (
    ListingQuery,
    count_filter_matches,
    find_card_position,
    find_card_rows,
    find_matching_rows,
    get_card_ids,
)
from faceloom.review.media.jobs import MediaItem, OverlaySignal
from faceloom.review.media.media import MediaService
from faceloom.review.state import ReviewState
from faceloom.review.trim_editor import TrimTarget
from faceloom.shards.decisions.places import RowIndices

_SCRIPTS = (
    "server.js",
    "saving.js",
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
"""The files in ``assets/`` that make up the page's JavaScript."""
_MAX_CACHED_LISTINGS = 1000
_MAX_CACHED_ROWS = 30_000_000
"""The maximum total number of rows in all remembered listings."""
_MAX_CARDS_PER_REQUEST = 200

TRIM_ROUTE = "cut/{of:clip|stretch}/{id}/{form:scene|video}"
"""The URL pattern of the editor's requests. ``id`` names the sample or stretch, and ``form`` chooses between JSON and
video.
"""


class _EditorQuery(BaseModel):
    """The query string of a request from the editor.

    Attributes:
        edition: The ``ReviewState.edition`` that the page showed. A request about a stretch is refused if that has
            changed, because its id is its row number, which holds only within one edition.
        at: The time in the source, in seconds, around which footage is shown. By default, the middle of the proposed trim.
    """

    edition: str
    at: FiniteFloat | None = None


async def handle_editor_request(
    request: web.Request,
    with_state: Callable[[Callable[[ReviewState], TrimTarget]], Awaitable[TrimTarget]],
    media: MediaService,
) -> web.StreamResponse:
    """Answer a request to :data:`TRIM_ROUTE` with the video around a sample or stretch, or with the editor's JSON.

    In the trim editor, a reviewer chooses the time span and crop of a new sample.

    Args:
        with_state: Runs a function on the review's state, in the thread that owns that state.
    """
    query = _EditorQuery.model_validate(dict(request.query))
    path_params = request.match_info

    def find_target(state: ReviewState) -> TrimTarget:
        if path_params["of"] == "stretch" and query.edition != state.edition:
            raise UserError("the dataset has changed; reload the page")
        return TrimTarget.find(state, path_params["of"], path_params["id"])

    target = await with_state(find_target)
    footage = target.get_surrounding_footage(query.at)
    if path_params["form"] == "video":
        return web.FileResponse(await media.get_editor_video(footage), headers={"Content-Type": "video/mp4"})
    return web.json_response(target.describe(await media.get_scene(footage)))


class _CardsRequest(BaseModel):
    """A request for a range of the cards that match a query.

    Attributes:
        listing: A name that the page chooses. Requests with the same name and query see the same order, whatever is
            decided meanwhile.
        find: The id of a card whose position the response should report, or empty.
        start: The position of the first card to return.
        count: The maximum number of cards to return.
    """

    listing: str
    query: ListingQuery
    find: str = Field("", max_length=64)
    start: int = Field(ge=0)
    count: int = Field(ge=0, le=_MAX_CARDS_PER_REQUEST)


class _PositionsRequest(BaseModel):
    """A request for the positions in a listing of the samples or stills with the ids ``targets``."""

    listing: str
    query: ListingQuery
    targets: list[str]


class ReviewRoutes:
    """The request handlers of the review page. Creating it starts the media worker processes, so it must be closed.

    Args:
        name: The name that the page shows in its title.
        read_only: The reason why no decision can be saved, or None if they can.
    """

    def __init__(self, state: ReviewState, name: str, read_only: str | None) -> None:
        self._state = state
        # The page keeps its unsaved decisions in the browser, under the ids of the dataset and of this run of the server.
        self._page_contents = {
            "name": name,
            "dataset": fingerprint(path=ascii(str(state.dataset)))[:16],
            "run": secrets.token_hex(8),
        }
        self._read_only_reason = read_only
        self._media = MediaService(state.dataset, state.export)
        self._media_export = state.export
        self._media.start()
        # A single thread works on the state, so decisions are made one after the other, while the event loop goes on
        # serving videos.
        self._state_executor = ThreadPoolExecutor(1, "review")
        self._embedding_lock = asyncio.Lock()
        self._listings: dict[tuple[object, ...], RowIndices] = {}
        self._update_process: asyncio.subprocess.Process | None = None
        self._update_lock = asyncio.Lock()

    def list_routes(self, base: str) -> list[web.RouteDef]:
        """Return the routes of the page and its API, below the URL path ``base``."""
        return [
            web.get(base, self._redirect_to_page),
            web.get(f"{base}/", self._serve_page),
            web.get(f"{base}/summary", self._serve_summary),
            web.get(f"{base}/choices", self._serve_filter_choices),
            web.get(f"{base}/reasons", self._serve_rejection_reasons),
            web.get(f"{base}/clip/{{id}}/columns", self._columns),
            web.get(f"{base}/person/{{id}}/faces/{{start:\\d{{1,9}}}}", self._faces),
            web.get(f"{base}/{{kind:clip|stretch|face}}/{{id}}/{{form:video|still}}", self._picture),
            web.get(f"{base}/{{kind:clip}}/{{id}}/{{form:{'|'.join(get_args(OverlaySignal))}}}", self._picture),
            web.get(f"{base}/signals", self._serve_signals),
            web.get(f"{base}/still/{{id}}/{{size:small|large}}", self._serve_still),
            web.get(f"{base}/{TRIM_ROUTE}", self._trim),
            web.post(f"{base}/batch", self._handle_batch),
            web.post(f"{base}/batch/preview", self._serve_caption_preview),
            web.post(f"{base}/cards", self._serve_cards),
            web.post(f"{base}/positions", self._serve_positions),
            web.post(f"{base}/counts", self._serve_filter_counts),
            web.post(f"{base}/decisions", self._handle_decision),
            web.post(f"{base}/export", self._handle_export_update),
        ]

    async def close(self) -> None:
        """Stop any running update of the export, the media workers and the state's thread. The next update completes an
        interrupted one.
        """
        if self._update_process is not None and self._update_process.returncode is None:
            self._update_process.terminate()
            await self._update_process.wait()
        await self._media.close()
        self._state_executor.shutdown(cancel_futures=True)

    async def _run_with_state[T](self, work: Callable[[ReviewState], T]) -> T:
        """Call ``work`` with the review's state in the thread that owns that state, and return the result."""
        return await asyncio.get_running_loop().run_in_executor(self._state_executor, work, self._state)

    async def _redirect_to_page(self, request: web.Request) -> web.Response:
        """Redirect to the same address with a trailing slash. The redirect is relative, because a proxy may have
        removed a prefix.
        """
        raise web.HTTPFound(f"{request.rel_url.name}/")

    async def _serve_page(self, _: web.Request) -> web.Response:
        """Respond with the HTML of the review page."""
        assets = files("faceloom.review") / "assets"
        page = assemble("Faceloom review", assets, _SCRIPTS, self._page_contents, served=True)
        return web.Response(body=page, content_type="text/html", charset="utf-8")

    async def _serve_summary(self, _: web.Request) -> web.Response:
        """Refresh the state if possible, and respond with the data for the page's header."""
        return web.json_response(await self._run_with_state(self._refresh_and_summarise))

    def _refresh_and_summarise(self, state: ReviewState) -> dict[str, Any]:
        """Refresh the state unless a command is changing the dataset or its export, and return the data for the page's
        header.

        The result also has a ``notice`` for the reviewer or None, and says whether this server is ``updating`` the
        export. If the refresh raises :class:`UserError` or ``OSError``, that is reported in the notice.
        """
        notice = self._read_only_reason
        try:
            # Check the server's own update separately. Between its steps nobody holds a lease, although the new clips
            # are not exported yet.
            if (writer := state.find_writer()) is None and not self._update_lock.locked():
                state.refresh()
            elif not self._update_lock.locked():
                notice = (
                    f"{writer} is changing the dataset; your decisions are saved, and the page will update when "
                    "it has finished"
                )
        except (UserError, OSError) as error:
            notice = f"your decisions are saved, but the page could not load the latest state of the dataset: {error}"
        return cards.make_summary(state) | {"notice": notice, "updating": self._update_lock.locked()}

    async def _serve_filter_choices(self, _: web.Request) -> web.Response:
        """Respond with the columns, people and sources that the filters suggest."""
        return web.json_response(await self._run_with_state(cards.list_filter_choices))

    async def _serve_signals(self, _: web.Request) -> web.Response:
        """Respond with the names of the overlays that can be drawn on the samples."""
        return web.json_response(await self._run_with_state(cards.list_signals))

    async def _serve_rejection_reasons(self, _: web.Request) -> web.Response:
        """Respond with the reasons for which stretches gave no sample, and the number of stretches for each."""
        return web.json_response(await self._run_with_state(lambda state: state.rejected.list_reasons()))

    async def _columns(self, request: web.Request) -> web.Response:
        """Respond with one sample's values by column name."""
        clip_id = request.match_info["id"]
        return web.json_response(
            await self._run_with_state(lambda state: state.columns.read_sample_values(state.samples.find_row(clip_id)))
        )

    async def _faces(self, request: web.Request) -> web.Response:
        """Respond with one page of a person's face tracks, and with the people who resemble that person."""
        person_id = request.match_info["id"]
        start = int(request.match_info["start"])
        return web.json_response(
            await self._run_with_state(lambda state: cards.make_faces_card(state, person_id, start))
        )

    async def _picture(self, request: web.Request) -> web.StreamResponse:
        """Respond with the video or the thumbnail of a sample, a stretch or a face track.

        The URL's ``form`` is ``video``, the name of an overlay to draw on the video, or ``still`` for a thumbnail. The
        thumbnail of a face track is a portrait of its face.
        """
        kind, item_id, form = (request.match_info[key] for key in ("kind", "id", "form"))
        item = await self._run_with_state(lambda state: _find_media_item(state, kind, item_id))
        if self._state.export != self._media_export:  # A build has created an export meanwhile.
            old_media = self._media
            self._media_export = self._state.export
            self._media = MediaService(self._state.dataset, self._media_export)
            await asyncio.shield(old_media.close())

        if form != "still":
            signal = None if form == "video" else cast(OverlaySignal, form)
            return web.FileResponse(await self._media.get_video(item, signal), headers={"Content-Type": "video/mp4"})
        jpeg = await (self._media.get_portrait(item) if kind == "face" else self._media.get_thumbnail(item))
        return web.Response(body=jpeg, content_type="image/jpeg", headers={"Cache-Control": "private, max-age=600"})

    async def _serve_still(self, request: web.Request) -> web.Response:
        """Respond with a small or large JPEG of a still, or of a rejected photo or frame."""
        item = await self._run_with_state(lambda state: state.stills.find_item(request.match_info["id"]))
        jpeg = await self._media.get_image(item, "large" if request.match_info["size"] == "large" else "small")
        return web.Response(body=jpeg, content_type="image/jpeg", headers={"Cache-Control": "private, max-age=600"})

    async def _trim(self, request: web.Request) -> web.StreamResponse:
        """Respond with the video or the JSON for the editor in which a reviewer trims a sample."""
        return await handle_editor_request(request, self._run_with_state, self._media)

    async def _serve_cards(self, request: web.Request) -> web.Response:
        """Respond with a range of a listing's ``cards``, its ``total`` length, and the position at which a card was
        ``found``.
        """
        cards_request = _CardsRequest.model_validate_json(await request.read())
        if (
            cards_request.query.search
            and (cards_request.listing, cards_request.query, self._state.edition) not in self._listings
        ):
            # Embed the search phrase outside the state's thread, because the model may take long to load and no
            # decision should wait for that. The embedding is cached.
            async with self._embedding_lock:
                await asyncio.to_thread(get_query_vector, self._state.dataset, cards_request.query.search, None)

        def make_response(state: ReviewState) -> dict[str, Any]:
            query = cards_request.query
            rows = self._get_listing(state, cards_request.listing, query)
            found_position = find_card_position(state, query, rows, cards_request.find) if cards_request.find else None
            page_cards = cards.make_cards(state, query, rows[cards_request.start :][: cards_request.count])
            if query.is_search and query.by_source:
                # Tell each card how many samples of its source precede it, and how many there are.
                groups = state.columns.matches.find_groups(
                    rows, range(cards_request.start, cards_request.start + len(page_cards))
                )
                for position, (card, (start, stop)) in enumerate(
                    zip(page_cards, groups, strict=True), cards_request.start
                ):
                    card["group"] = {"before": position - start, "size": stop - start}
            return {"total": len(rows), "found": found_position, "cards": page_cards}

        return web.json_response(await self._run_with_state(make_response))

    def _get_listing(self, state: ReviewState, name: str, query: ListingQuery) -> RowIndices:
        """Return the rows of a listing, which are computed on first use. The least recently used listings are forgotten."""
        listings = self._listings

        # People have an edition of their own, because a merge or a split renumbers them without renumbering the samples.
        key = (name, query, state.people.edition if query.view == "people" else state.edition)
        rows = listings.pop(key, None)
        rows = listings[key] = find_matching_rows(state, query) if rows is None else rows
        while len(listings) > _MAX_CACHED_LISTINGS or sum(map(len, listings.values())) > _MAX_CACHED_ROWS:
            del listings[next(iter(listings))]
        return rows

    async def _serve_positions(self, request: web.Request) -> web.Response:
        """Respond with the position and the present id of each of the requested cards that a listing has."""
        asked = _PositionsRequest.model_validate_json(await request.read())

        def make_response(state: ReviewState) -> list[tuple[int, str]]:
            rows = self._get_listing(state, asked.listing, asked.query)
            positions = np.flatnonzero(np.isin(rows, find_card_rows(state, asked.query, asked.targets)))
            ids = get_card_ids(state, asked.query).take(rows[positions])
            return list(zip(positions.tolist(), ids.to_pylist(), strict=True))

        return web.json_response(await self._run_with_state(make_response))

    async def _serve_filter_counts(self, request: web.Request) -> web.Response:
        """Respond with the number of samples that pass each filter of a query."""
        query = ListingQuery.model_validate_json(await request.read())
        return web.json_response(await self._run_with_state(lambda state: count_filter_matches(state, query)))

    async def _handle_decision(self, request: web.Request) -> web.Response:
        """Save the decisions for one action of the reviewer, and respond with a message and the new summary."""
        decision_request = DecisionRequest.model_validate_json(await request.read())
        return await self._save_and_respond(lambda state: apply_decision_request(state, decision_request))

    async def _handle_batch(self, request: web.Request) -> web.Response:
        """Save the decisions for an action on many cards, and respond with a message and the new summary."""
        batch = BatchDecisionRequest.model_validate_json(await request.read())
        return await self._save_and_respond(lambda state: apply_batch_request(state, batch, self._find_listing(batch)))

    async def _serve_caption_preview(self, request: web.Request) -> web.Response:
        """Respond with how a find-and-replace would change the captions, without saving anything."""
        batch = BatchDecisionRequest.model_validate_json(await request.read())
        return web.json_response(
            await self._run_with_state(lambda state: preview_caption_changes(state, batch, self._find_listing(batch)))
        )

    def _find_listing(self, batch: BatchDecisionRequest) -> RowIndices | None:
        """Return the rows of the listing that a batch request refers to, or None if it is not remembered."""
        return self._listings.get((batch.listing, batch.query, batch.edition))

    async def _save_and_respond(self, save: Callable[[ReviewState], str]) -> web.Response:
        """Save decisions in the state's thread, and respond with a message (``said``) and the new ``summary``.

        Args:
            save: Saves the decisions, and returns the message for the reviewer.

        Raises:
            UserError: If the decisions are refused, or the dataset cannot be written.
        """
        if self._read_only_reason:
            raise UserError(self._read_only_reason)

        def make_response(state: ReviewState) -> dict[str, Any]:
            try:
                message = save(state)
            except OSError as error:
                raise UserError(f"{state.dataset} cannot be written ({error.strerror or error})") from None
            return {"said": message, "summary": self._refresh_and_summarise(state)}

        # Closing the tab cancels this handler. Shield the work, so that the decision is saved anyway.
        return web.json_response(await asyncio.shield(self._run_with_state(make_response)))

    async def _handle_export_update(self, _: web.Request) -> web.Response:
        """Update the export, and respond with the command's output. The update continues if the request is cancelled."""
        if self._read_only_reason:
            raise UserError(self._read_only_reason)
        return web.json_response({"said": await asyncio.shield(self._update_export())})

    async def _update_export(self) -> str:
        """Run ``faceloom review --update-export``, and return its output. Raise :class:`UserError` if it fails.

        It runs in a separate process, because extracting clips opens footage and may start Ray.
        """
        async with self._update_lock:
            # ``-P`` keeps Python from importing modules from the working directory.
            command = ["-P", "-m", "faceloom", "review", "--update-export", "--", str(self._state.dataset)]
            pipe = asyncio.subprocess.PIPE
            devnull = asyncio.subprocess.DEVNULL
            self._update_process = await asyncio.create_subprocess_exec(
                sys.executable, *command, stdin=devnull, stdout=pipe, stderr=pipe
            )
            output, error_output = (
                text.decode(errors="replace").strip() for text in await self._update_process.communicate()
            )

            # The state caches the listings of remote folders. Discard them, so that the next refresh sees what the
            # update wrote.
            await self._run_with_state(lambda state: state.stamps.forget())

            # Report only what follows the command's last ``error:``, and at most the last 2,000 characters of that.
            if self._update_process.returncode:
                raise UserError(
                    error_output.rpartition("error: ")[2][-2000:] or "the update was interrupted; try again"
                )
            return output


@web.middleware
async def error_middleware(request: web.Request, handler: Handler) -> web.StreamResponse:
    """Turn the errors that users can cause into JSON responses with a ``message``.

    The status is 409 for a :class:`Conflict`, 422 for any other :class:`UserError` or an ``OSError``,
    and 400 for a malformed request.
    """
    try:
        return await handler(request)
    except Conflict as error:
        return web.json_response({"message": str(error), **error.details}, status=409)
    except (UserError, OSError) as error:
        return web.json_response({"message": str(error)}, status=422)
    except ValidationError as error:
        return web.json_response({"message": error.errors()[0]["msg"]}, status=400)


def _find_media_item(state: ReviewState, kind: str, item_id: str) -> MediaItem:
    """Look up what a media request refers to. Raise :class:`UserError` if the dataset does not list it.

    Requests pass ids and never file names, so they can only reach what the dataset lists.

    Args:
        kind: ``"clip"``, ``"stretch"``, or ``"face"`` for a face track.
    """
    # A sample needs no time span, since it has its own video.
    if kind == "clip":
        return MediaItem(state.samples.spans["part"][state.samples.find_row(item_id)].as_py(), item_id)
    row = (
        state.people.get_face_track(state.people.find_face_track_row(item_id))
        if kind == "face"
        else state.rejected.find(item_id)
    )
    return MediaItem(row["part"], row["clip_id"], row["t0_s"], row["t1_s"], row["face"] and tuple(row["face"]))
