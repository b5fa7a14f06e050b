"""The step of a build that updates its stills."""

from faceloom.builder.result import StillsSummary
from faceloom.builder.setup import BuildSetup
from faceloom.stills.request import StillsRequest
from faceloom.stills.update import update_stills


def run_stills_step(setup: BuildSetup) -> StillsSummary:
    """Update the stills of a build's dataset as its request asks."""
    request = setup.request

    # Naming a captioner in this run makes it try again the stills on which it has failed.
    ask_again = request.captioner is not None
    stills_request = StillsRequest(request.stills, setup.sidecars.photo_captions, request.retry_failed, ask_again)
    return update_stills(request.dataset, stills_request, request.address, setup.console)
