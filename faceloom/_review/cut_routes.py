"""The answers to the editor in which a reviewer cuts a clip."""

from collections.abc import Awaitable, Callable

from aiohttp import web
from pydantic import BaseModel, FiniteFloat

from faceloom._review.cutting import Subject
from faceloom._review.media.media import Media
from faceloom._review.state import State
from faceloom.errors import UserError

CUT_PATH = "cut/{of:clip|stretch}/{id}/{form:scene|video}"


class _Asked(BaseModel):
    """``at`` is the second of the source that is shown in the middle, by default the cut's middle."""

    edition: str
    at: FiniteFloat | None = None


async def answer_editor(
    request: web.Request, with_state: Callable[[Callable[[State], Subject]], Awaitable[Subject]], media: Media
) -> web.StreamResponse:
    """The video around the clip or stretch of :data:`CUT_PATH`, or what the editor must know about it."""
    asked = _Asked.model_validate(dict(request.query))
    path = request.match_info

    def find(state: State) -> Subject:
        if asked.edition != state.edition:
            raise UserError("the dataset has changed; reload the page")
        return Subject.find(state, path["of"], path["id"])

    subject = await with_state(find)
    item = subject.get_surrounding_footage(asked.at)
    if path["form"] == "video":
        return web.FileResponse(await media.get_editor_video(item), headers={"Content-Type": "video/mp4"})
    return web.json_response(subject.describe(await media.get_scene(item)))
