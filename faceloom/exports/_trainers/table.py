"""The trainers. The help of every command reads this, so it imports none of them."""

TRAINERS = {
    "diffsynth": ("animate1", "s2v", "animate2"),
    "videox-fun": ("animate", "s2v"),
    "nemo": ("wan-animate2",),
    "musubi": ("h3",),
    "ltx2": (),
    "ai-toolkit": ("ltx2", "h3"),
    "diffusion-pipe": ("h3",),
    "folder": (),
    "webdataset": (),
}
"""Each has a module of its name in this folder, and these models besides its usual one."""


def list_target_names() -> list[str]:
    """All that ``--for`` takes."""
    return [name for each, models in TRAINERS.items() for name in (each, *(f"{each}:{model}" for model in models))]
