"""The answers to the editor in which a reviewer cuts a clip."""

from collections.abc import Awaitable, Callable

from aiohttp import web
from pydantic import BaseModel, FiniteFloat

from faceloom._review.cutting import CutTarget
from faceloom._review.media.media import MediaService
from faceloom._review.state import ReviewState
from faceloom.errors import UserError

CUT_ROUTE = "cut/{of:clip|stretch}/{id}/{form:scene|video}"


class _Asked(BaseModel):
    """``at`` is the second of the source that is shown in the middle, by default the cut's middle."""

    edition: str
    at: FiniteFloat | None = None


async def handle_editor_request(
    request: web.Request,
    with_state: Callable[[Callable[[ReviewState], CutTarget]], Awaitable[CutTarget]],
    media: MediaService,
) -> web.StreamResponse:
    """The video around the clip or stretch of :data:`CUT_ROUTE`, or what the editor must know about it."""
    asked = _Asked.model_validate(dict(request.query))
    path = request.match_info

    def find(state: ReviewState) -> CutTarget:
        if asked.edition != state.edition:
            raise UserError("the dataset has changed; reload the page")
        return CutTarget.find(state, path["of"], path["id"])

    subject = await with_state(find)
    item = subject.get_surrounding_footage(asked.at)
    if path["form"] == "video":
        return web.FileResponse(await media.get_editor_video(item), headers={"Content-Type": "video/mp4"})
    return web.json_response(subject.describe(await media.get_scene(item)))
