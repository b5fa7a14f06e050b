"""``faceloom landmarks``: make videos of drawn facial landmarks.

``render`` draws a dataset's sample next to its frames. ``retarget`` moves a portrait's landmarks like the person in a
*driving video*. With ``--like``, it writes a *control video*: a conditioning input in the format of an export for
another trainer.
"""

from pathlib import Path
from typing import Annotated, Literal

import typer

from faceloom.cli.options import DatasetFolder
from faceloom.errors import UserError
from faceloom.storage.location import local_path, location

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
Smoothed = Annotated[
    bool, typer.Option("--smooth", help="Remove jitter from the landmarks. Lids and lips still close.")
]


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


@group.command("retarget", epilog="Example: faceloom landmarks retarget me.jpg talk.mp4 --like talks --out control.mp4")
def landmarks_retarget(
    portrait: Annotated[Path | None, typer.Option(help="Image of the face to animate.")] = None,
    driving: Annotated[Path | None, typer.Option(help="Video of one person, who provides the motion.")] = None,
    out: Annotated[
        Path | None,
        typer.Option(metavar="FILE", parser=local_path, help="MP4 file to write. Default: PORTRAIT_DRIVING.mp4."),
    ] = None,
    style: DrawingStyle = "a1_3d",
    smoothed: Smoothed = False,
    backend: Annotated[
        Literal["mediapipe", "smirk"],
        typer.Option(help="smirk needs files that you must supply; see `faceloom models list`."),
    ] = "mediapipe",
    files: Annotated[
        list[Path] | None, typer.Argument(metavar="PORTRAIT DRIVING", help="Short for --portrait and --driving.")
    ] = None,
    like: Annotated[
        Path | None,
        typer.Option(
            metavar="EXPORT",
            parser=location,
            help="Folder or URL of an export or its build. Write a control video in its size, framing, rate and style, "
            "and the portrait in the same crop. Without this, the video is a preview at 12 fps.",
        ),
    ] = None,
    frames: Annotated[
        int | None,
        typer.Option(min=1, help="With --like: the number of frames. Default: up to those of the export's clips."),
    ] = None,
) -> None:
    """Make a video of a portrait's landmarks that move like the person in a driving video."""
    # Positional files fill in whichever of --portrait and --driving is missing, in that order.
    positional_files = iter(files or ())
    portrait = portrait or next(positional_files, None)
    driving = driving or next(positional_files, None)
    if portrait is None or driving is None or next(positional_files, None):
        raise UserError("give one portrait and one driving video, such as: me.jpg talk.mp4")
    from faceloom.curation.manifest.adapters.tree import VIDEO_SUFFIXES
    from faceloom.shards._format.photos import is_photo

    if portrait.suffix.lower() in VIDEO_SUFFIXES and is_photo(driving.name):
        raise UserError(f"the portrait comes first, and then the video; swap them: {driving} {portrait}")
    out = out or Path(f"{portrait.stem}_{driving.stem}.mp4")
    if like is not None:
        # These two values are the options' defaults, so anything else was passed by the user.
        if (style, backend) != ("a1_3d", "mediapipe"):
            raise UserError("--like draws as the export does; leave out --style and --backend")
        from faceloom.exports._driving import retarget_for_export

        retarget_for_export(like, portrait, driving, out, frames, smoothed, typer.echo)
        return
    if frames is not None:
        raise UserError("--frames is for control videos; add --like EXPORT, or leave it out")
    from faceloom.curation.landmark_videos import retarget

    retarget(portrait, driving, out, style, smoothed, backend, typer.echo)
    typer.echo(out)
