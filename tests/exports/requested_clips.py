"""What a build would export for a request."""

from faceloom.exports.building.export import BuildExport


def request_clips(request, config=None):
    """Check the options as a build does before it curates, and return the clips that they ask for."""
    request.refuse_export_options()
    return BuildExport(request, config or request.recipe.make_config()).clips
