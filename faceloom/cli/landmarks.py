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
    help="Render facial landmarks as a video.",
    epilog="Example: faceloom landmarks render talks woman.mp4 --out landmarks.mp4",
    no_args_is_help=True,
)


VideoOut = Annotated[Path, typer.Option("--out", metavar="FILE", parser=local_path, help="MP4 file to write.")]
DrawingStyle = Annotated[
    str,
    typer.Option("--style", help="Drawing style: a1_3d or a1_2d, as in SkyReels-A1, or fye, as in Follow-Your-Emoji."),
]
Smoothed = Annotated[
    bool,
    typer.Option(
        "--smooth", help="Smooth the landmarks over time to remove jitter. Eyelids and lips still close fully."
    ),
]


@group.command("render", epilog="Example: faceloom landmarks render talks woman.mp4 --out landmarks.mp4")
def landmarks_render(
    dataset: DatasetFolder,
    clip: Annotated[
        str,
        typer.Argument(
            metavar="SAMPLE", help="The sample to draw: its id (clip_id), or the name of its source video (source_key)."
        ),
    ],
    out: VideoOut,
    mode: Annotated[
        Literal["self", "relative", "cross"],
        typer.Option(
            help="What to draw: the sample's own landmarks (self), its motion applied to the face in one of its "
            "frames (relative), or its motion applied to another sample's face (cross)."
        ),
    ] = "self",
    reference: Annotated[
        str | None,
        typer.Option(
            metavar="FRAME|SAMPLE",
            help="The face to apply the motion to. With --mode relative, a frame number. With --mode cross, the id "
            "or source video of another sample.",
        ),
    ] = None,
    style: DrawingStyle = "a1_3d",
    smoothed: Smoothed = False,
) -> None:
    """Render a sample and its landmarks side by side."""
    from faceloom.curation.landmark_videos import render_sample

    render_sample(dataset, clip, out, mode, reference, style, smoothed)
    typer.echo(out)


@group.command("retarget", epilog="Example: faceloom landmarks retarget me.jpg talk.mp4 --like talks --out control.mp4")
def landmarks_retarget(
    portrait: Annotated[Path | None, typer.Option(help="Image of the face to animate.")] = None,
    driving: Annotated[
        Path | None, typer.Option(help="Driving video: a video of one person whose motion is transferred.")
    ] = None,
    out: Annotated[
        Path | None,
        typer.Option(metavar="FILE", parser=local_path, help="MP4 file to write. Default: PORTRAIT_DRIVING.mp4."),
    ] = None,
    style: DrawingStyle = "a1_3d",
    smoothed: Smoothed = False,
    backend: Annotated[
        Literal["mediapipe", "smirk"],
        typer.Option(
            help="The landmark model. smirk needs files that you must download yourself; see `faceloom models list`."
        ),
    ] = "mediapipe",
    files: Annotated[
        list[Path] | None,
        typer.Argument(
            metavar="PORTRAIT DRIVING",
            help="The portrait and the driving video, as an alternative to --portrait and --driving.",
        ),
    ] = None,
    like: Annotated[
        Path | None,
        typer.Option(
            metavar="EXPORT",
            parser=location,
            help="Write a control video that matches the size, framing, frame rate and drawing style of this export, "
            "and save the portrait with the same crop. Pass the folder or URL of the export or its build. "
            "Without this option, the output is a preview at 12 fps.",
        ),
    ] = None,
    frames: Annotated[
        int | None,
        typer.Option(
            min=1,
            help="With --like, the number of frames to write. Default: at most as many as the export's clips have.",
        ),
    ] = None,
) -> None:
    """Transfer the motion of a driving video to a portrait's landmarks, and render them as a video."""
    # Positional files fill in whichever of --portrait and --driving is missing, in that order.
    positional_files = iter(files or ())
    portrait = portrait or next(positional_files, None)
    driving = driving or next(positional_files, None)
    if portrait is None or driving is None or next(positional_files, None):
        raise UserError("pass one portrait and one driving video, for example: me.jpg talk.mp4")
    from faceloom.shards.format.photos import is_photo
    from faceloom.storage.file_kinds import VIDEO_SUFFIXES

    if portrait.suffix.lower() in VIDEO_SUFFIXES and is_photo(driving.name):
        raise UserError(f"the portrait must come before the driving video; swap them: {driving} {portrait}")
    out = out or Path(f"{portrait.stem}_{driving.stem}.mp4")
    if like is not None:
        # These two values are the options' defaults, so anything else was passed by the user.
        if (style, backend) != ("a1_3d", "mediapipe"):
            raise UserError("--like uses the export's drawing style and landmark model; remove --style and --backend")
        from faceloom.exports.clips.inference_inputs import retarget_for_export

        retarget_for_export(like, portrait, driving, out, frames, smoothed, typer.echo)
        return
    if frames is not None:
        raise UserError("--frames applies only to control videos; add --like EXPORT, or remove --frames")
    from faceloom.curation.landmark_videos import retarget

    retarget(portrait, driving, out, style, smoothed, backend, typer.echo)
    typer.echo(out)
