"""The names of the supported trainers and their models.

The help of ``build`` lists them, so they are known without :mod:`faceloom.exports`.
"""

TRAINERS = {
    "diffsynth": ("animate1", "s2v", "animate2"),
    "videox-fun": ("animate", "s2v", "infinitetalk", "flashhead"),
    "nemo": ("wan-animate2",),
    "musubi": ("h3",),
    "ltx2": (),
    "ai-toolkit": ("ltx2", "h3"),
    "diffusion-pipe": ("h3",),
    "latentsync": (),
    "musetalk": (),
    "folder": (),
    "webdataset": (),
}
"""Maps each trainer to the models that it supports besides its default one. Each trainer has a module of its name in
``faceloom/exports/trainers/``, with underscores for hyphens.
"""


def list_target_names() -> list[str]:
    """Return all values that ``--for`` accepts, in the forms ``trainer`` and ``trainer:model``."""
    return [
        name for trainer, models in TRAINERS.items() for name in (trainer, *(f"{trainer}:{model}" for model in models))
    ]
