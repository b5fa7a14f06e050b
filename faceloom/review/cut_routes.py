"""Answer the requests of the cut editor, in which a reviewer chooses the time span and crop of a new clip.

The editor is opened on an existing clip or on a *stretch*, which here is a time span of footage that gave no sample.
"""

from collections.abc import Awaitable, Callable

from aiohttp import web
from pydantic import BaseModel, FiniteFloat

from faceloom.errors import UserError
from faceloom.review.cutting import CutTarget
from faceloom.review.media.media import MediaService
from faceloom.review.state import ReviewState

CUT_ROUTE = "cut/{of:clip|stretch}/{id}/{form:scene|video}"
"""The URL pattern of the editor's requests. ``id`` names the clip or stretch, and ``form`` chooses between JSON and
video.
"""


class _EditorQuery(BaseModel):
    """The query string of a request from the editor.

    Attributes:
        edition: The ``ReviewState.edition`` that the page showed. A request about a stretch is refused if that has
            changed, because its id is its row number, which holds only within one edition.
        at: The time in the source, in seconds, around which footage is shown. By default, the middle of the proposed cut.
    """

    edition: str
    at: FiniteFloat | None = None


async def handle_editor_request(
    request: web.Request,
    with_state: Callable[[Callable[[ReviewState], CutTarget]], Awaitable[CutTarget]],
    media: MediaService,
) -> web.StreamResponse:
    """Answer a request to :data:`CUT_ROUTE` with the video around a clip or stretch, or with the JSON that sets up the
    editor.

    Args:
        with_state: Runs a function on the review's state, in the thread that owns that state.
    """
    query = _EditorQuery.model_validate(dict(request.query))
    path_params = request.match_info

    def find_target(state: ReviewState) -> CutTarget:
        if path_params["of"] == "stretch" and query.edition != state.edition:
            raise UserError("the dataset has changed; reload the page")
        return CutTarget.find(state, path_params["of"], path_params["id"])

    target = await with_state(find_target)
    footage = target.get_surrounding_footage(query.at)
    if path_params["form"] == "video":
        return web.FileResponse(await media.get_editor_video(footage), headers={"Content-Type": "video/mp4"})
    return web.json_response(target.describe(await media.get_scene(footage)))
