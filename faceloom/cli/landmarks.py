"""``faceloom landmarks``: videos of drawn landmarks."""

from pathlib import Path
from typing import Annotated, Literal

import typer

from faceloom.cli.options import DatasetFolder
from faceloom.storage.location import local_path

group = typer.Typer(
    name="landmarks",
    help="Make videos of drawn landmarks.",
    epilog="Example: faceloom landmarks render talks woman.mp4 --out landmarks.mp4",
    no_args_is_help=True,
)


VideoOut = Annotated[Path, typer.Option("--out", metavar="FILE", parser=local_path, help="MP4 file to write.")]
DrawingStyle = Annotated[
    str,
    typer.Option("--style", help="Drawing style: a1_3d or a1_2d, as in SkyReels-A1, or fye, as in Follow-Your-Emoji."),
]
Smoothed = Annotated[bool, typer.Option("--smooth", help="Remove jitter from the landmarks. This also softens blinks.")]


@group.command("render", epilog="Example: faceloom landmarks render talks woman.mp4 --out landmarks.mp4")
def landmarks_render(
    dataset: DatasetFolder,
    clip: Annotated[str, typer.Argument(help="Clip id or source key of a kept clip.")],
    out: VideoOut,
    mode: Annotated[
        Literal["self", "relative", "cross"],
        typer.Option(
            help="Draw the clip's own face (self), its motion on one of its frames (relative), or on another clip's face "
            "(cross)."
        ),
    ] = "self",
    reference: Annotated[
        str | None,
        typer.Option(
            metavar="FRAME|CLIP",
            help="With relative, the number of a frame. With cross, the id or source key of another clip.",
        ),
    ] = None,
    style: DrawingStyle = "a1_3d",
    smoothed: Smoothed = False,
) -> None:
    """Make a video of a sample's frames next to its landmarks."""
    from faceloom.curation.landmark_videos import render_clip

    render_clip(dataset, clip, out, mode, reference, style, smoothed)
    typer.echo(out)


@group.command(
    "retarget", epilog="Example: faceloom landmarks retarget --portrait me.jpg --driving talk.mp4 --out me_talking.mp4"
)
def landmarks_retarget(
    portrait: Annotated[Path, typer.Option(help="Image of the face to animate.")],
    driving: Annotated[Path, typer.Option(help="Video of one person, who provides the motion; sampled at 12 fps.")],
    out: VideoOut,
    style: DrawingStyle = "a1_3d",
    smoothed: Smoothed = False,
    backend: Annotated[
        Literal["mediapipe", "smirk"],
        typer.Option(help="smirk needs files that you must supply; see `faceloom models list`."),
    ] = "mediapipe",
) -> None:
    """Make a video of a portrait's landmarks that move like the person in a driving video."""
    from faceloom.curation.landmark_videos import retarget

    retarget(portrait, driving, out, style, smoothed, backend, typer.echo)
    typer.echo(out)
