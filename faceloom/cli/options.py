"""The options and arguments that several commands share, as annotated types for Typer.

A command uses one as the type of a parameter, as in ``as_json: AsJson = False``. The help texts use these terms:

- A *build* is the output folder of ``faceloom build``. It holds a dataset, and possibly an *export* of clips for
  another trainer.
- To *decide* a clip is to curate it, so that it is kept, rejected or failed.
- A *block* is a group of consecutive clips that are written together.
- A *measure* is a plug-in that computes statistics of candidate samples.
- A *source* is the video that a clip comes from. :data:`ConfigSource` is unrelated: it is the value of ``--config``.
"""

from pathlib import Path
from typing import Annotated

import typer

from faceloom.exports._trainers.table import list_target_names
from faceloom.storage.location import local_path


def locate_dataset(text: str) -> Path:
    """Parse a folder or URL from the command line. For a build, return its dataset's folder, and otherwise the path
    itself.
    """
    from faceloom.shards._format.finding import find_dataset

    return find_dataset(text)


AsJson = Annotated[bool, typer.Option("--json", help="Print JSON instead of text.")]
ConfigSource = Annotated[
    str | None,
    typer.Option(
        "--config",
        metavar="FILE",
        help="YAML file, or a packaged config: build, quick, cpu, cluster, demo, preview, stand_in, lora, "
        "skyreels_a1, skyreels_a1_mediapipe. `faceloom settings COMMAND` lists all keys.",
    ),
]
Overrides = Annotated[
    list[str] | None,
    typer.Option("--set", metavar="A.B=C", help="Override a setting. `faceloom settings COMMAND` lists all of them."),
]
ListColumns = Annotated[
    list[str] | None,
    typer.Option(
        "--column",
        metavar="HEADING=MEANING",
        help="What a column of a list of clips is: path, start, end, duration, span, person, caption, licence, fps "
        "or label. A time may have a unit: start_ms, end_frame.",
    ),
]
RayAddress = Annotated[
    str | None,
    typer.Option("--address", help="Ray cluster to join. Default: $RAY_ADDRESS, or a new one on this machine."),
]
PlanOnly = Annotated[bool, typer.Option("--plan", help="Check everything, print what would be done, and stop.")]
LimitOption = Annotated[
    int | None,
    typer.Option(
        "--limit",
        min=1,
        metavar="N",
        help="Decide only the first N videos or listed clips. A later run can decide more.",
    ),
]
PlanSampleOption = Annotated[
    int | None,
    typer.Option(
        "--sample",
        min=2,
        metavar="N",
        help="With --plan: decide N clips, drawn at random, and estimate from them what the run will cost and keep.",
    ),
]
LogFile = Annotated[
    Path | None,
    typer.Option(
        "--log-file",
        metavar="FILE",
        parser=local_path,
        help="File for failures, lost workers and retries, as JSON lines. Default: in telemetry/ of a local output.",
        show_default=False,
    ),
]
DatasetFolder = Annotated[
    Path,
    typer.Argument(metavar="DATASET", parser=locate_dataset, help="Folder or URL of a build or a dataset."),
]
NewDataset = Annotated[
    Path,
    typer.Option("--out", metavar="NEW", parser=local_path, help="Folder for the new dataset. Must not exist yet."),
]
TRAINERS_HELP = (
    f"{', '.join(list_target_names())}. webdataset is for shards, and folder for any other trainer. "
    "Without a model, all but ltx2 are for Wan's image- and text-to-video models."
)
"""The part of the help of ``--for`` that lists the supported trainers."""
TrainerOption = Annotated[
    str | None,
    typer.Option(
        "--for",
        metavar="TRAINER[:MODEL]",
        help=f"Export clips for another trainer, and compute no flow or face tokens: {TRAINERS_HELP}",
    ),
]
Frames = Annotated[
    str | None,
    typer.Option(
        "--frames",
        metavar="N",
        help="With --for: frames to train on. With several, such as 49,81, or with auto, each shot is filled with the "
        "longest clips that fit. Default: the model's usual number.",
    ),
]
PairsOption = Annotated[
    Path | None,
    typer.Option(
        metavar="FILE", parser=local_path, help="Pairs that `faceloom pairs` has found. Needed for Wan-Animate 2."
    ),
]
MeasuresOption = Annotated[
    list[str] | None,
    typer.Option(
        "--measure",
        metavar="FILE.py:CLASS",
        help="A measure of your own, or `words` (filters in words), `speaker` (who speaks when), `acoustics` (music and "
        "noise) or `transcript` (what is said). Its settings are measures.NAME.KEY. May be repeated.",
    ),
]
SizeOption = Annotated[
    str | None,
    typer.Option(
        "--size",
        metavar="SIZE",
        help="480p or 720p for the model's landscape, upright and square size, or WxH; several with commas. Each clip gets "
        "the one that fits it best.",
    ),
]
FramingOption = Annotated[
    str | None,
    typer.Option(
        "--framing",
        metavar="auto|close|upper|wide",
        help="Chosen for the person, a close-up, the upper body, or as wide as the source. Default: as the dataset was "
        "made, which for a new build is auto.",
    ),
]
OtherVoices = Annotated[
    bool,
    typer.Option(
        "--other-voices",
        help="Give a model that trains on audio also the clips of listeners, and of people who speak at once.",
    ),
]
Fps = Annotated[
    int | None,
    typer.Option("--fps", min=1, max=120, help="Frames per second, only with --for webdataset or folder. Default: 24."),
]
SilentShare = Annotated[
    float | None,
    typer.Option(
        "--silent-share",
        metavar="SHARE",
        help="For targets with audio: up to this share of the clips, such as 0.15, show a person who is silent or "
        "listens. Their prompts say so.",
    ),
]
ControlOption = Annotated[
    str | None,
    typer.Option(
        "--control",
        metavar="KIND",
        help="Add a control video to each clip: `landmarks` draws the face's expression. Also face-mask and lip-mask, for "
        "trainers that read masks. Separate several with commas.",
    ),
]
VoiceReferences = Annotated[
    bool,
    typer.Option(
        "--voice-references",
        help="Give each clip a piece of its person's voice from another clip. Only with --for ltx2 or musubi:h3.",
    ),
]
MaxPerPerson = Annotated[
    str | None,
    typer.Option(
        "--max-per-person",
        metavar="AMOUNT",
        help="Take at most this much of each person: 90s, 10min, 1.5h or 200samples. Unnamed people whose faces were not "
        "compared count as one per source, or per group that `faceloom copies` has found.",
    ),
]
MaxPerSource = Annotated[
    str | None, typer.Option("--max-per-source", metavar="AMOUNT", help="Take at most this much of each source.")
]
TakeOption = Annotated[
    str | None,
    typer.Option(
        "--take",
        metavar="AMOUNT",
        help="Take this much in all, such as 20h, so that it covers people, sources, poses, expressions, framings and "
        "languages best.",
    ),
]
SelectionSeed = Annotated[
    int | None, typer.Option("--seed", metavar="SEED", help="Seed for --take and the caps. Default: 0.")
]
RetryFailed = Annotated[bool, typer.Option("--retry-failed", help="Decide the clips that have failed again.")]
RepairOption = Annotated[
    bool,
    typer.Option(
        "--repair", help="Read all blocks and a build's export, and make what is damaged again from the footage."
    ),
]
