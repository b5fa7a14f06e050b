"""``faceloom demo``: runs the commands of the whole chain, one after the other."""

import os
import shutil
import sys
from contextlib import suppress
from itertools import count
from pathlib import Path
from typing import TYPE_CHECKING, Annotated

import typer
from rich.console import Console

from faceloom import config
from faceloom.cli.answers import text_console
from faceloom.cli.build import build
from faceloom.cli.dataset import verify
from faceloom.cli.evaluate import _score
from faceloom.cli.runs import _encode
from faceloom.cli.train import train
from faceloom.curation.manifest.adapters.table import DEMO
from faceloom.errors import CheckFailed, UserError
from faceloom.host._advice import hide_advice
from faceloom.host._commands import format_command, quote_path
from faceloom.storage._whole_files import write_atomic
from faceloom.training._stand_ins.preview import PREVIEW_NOTE

if TYPE_CHECKING:
    from faceloom.animation.animate_config import AnimateConfig

commands = typer.Typer()

_SMALL_FACES = ["character.min_face_px=36", "crop.max_upscale=6"]
"""The man in the car is filmed at 176 × 144, and his face is 57 px high."""
DEMO_BUILD_OVERRIDES = [*_SMALL_FACES, "run.block_clips=4", "flow.model=raft-small", "flow.coarse=true"]
"""Overrides of the recipe of ``faceloom build``. Every other threshold has its default."""

_STEPS = {"base": 60, "motion": 10, "identity": 10, "joint": 2}
"""Steps of the config ``demo``. They only show that the paper's stages run."""
_PREVIEW_STEPS = 400
"""With ``--long``, it takes all steps of its config."""
_DRIVING = "man_in_car.mp4"
"""The demo's only video in which somebody talks."""
_PORTRAIT = "astronaut.png"
_ANIMATED = "astronaut.mp4"
_BESIDE = "side-by-side.mp4"


@commands.command("demo", epilog="Example: faceloom demo --out demo")
def demo(
    out: Annotated[
        Path, typer.Option("--out", metavar="DIR", help="Folder for everything that the demo creates.")
    ] = Path("demo"),
    overrides: Annotated[
        list[str] | None,
        typer.Option(
            "--set",
            metavar="PART.A.B=C",
            help="Override a setting of PART: curate, encode, train (the paper's stages), preview (its training) or animate.",
        ),
    ] = None,
    long: Annotated[bool, typer.Option("--long", help="Train the preview longer, and score its video.")] = False,
) -> None:
    """Build a dataset of a few real clips, train on it, and animate a portrait. Takes minutes; downloads SigLIP (3.5 GB)."""
    from faceloom.animation.animate_config import AnimateConfig
    from faceloom.audit.inspect import inspect
    from faceloom.curation.config import CurationConfig
    from faceloom.curation.demo import landmark_videos, outcome_lines
    from faceloom.managing._next_steps import fits_preview
    from faceloom.shards._contents.clips import ClipTable
    from faceloom.training.config import EncodeConfig, TrainConfig
    from faceloom.training.demo import loss_line

    of = config.by_part([each for each in overrides or () if not each.startswith("preview.")])
    previewing = [] if long else [f"stages.joint.steps={_PREVIEW_STEPS}"]
    previewing += [each.removeprefix("preview.") for each in overrides or () if each.startswith("preview.")]
    # Each command loads its own part. Loading all of them here reports misspelt keys before the first command starts.
    config.load(CurationConfig, "demo", of["curate"])
    encoding = config.load(EncodeConfig, "demo", of["encode"])
    config.load(TrainConfig, "demo", of["train"])
    config.load(TrainConfig, "preview", previewing)
    animation = config.load(AnimateConfig, "preview", of["animate"])
    console = text_console()
    dataset = out / "dataset"
    run = out / "run"
    encoder = _face_encoder(of["curate"], console)
    told = f"note: the demo's videos are small, so it builds with --set {' --set '.join(_SMALL_FACES)}"
    console.print(told, highlight=False, soft_wrap=True)
    console.print("note: cut_short.mp4 is broken on purpose, so one clip will fail", highlight=False, soft_wrap=True)
    # The recipe extends the config `quick`. Naming that keeps the flow on the CPU on any machine.
    curating = [*DEMO_BUILD_OVERRIDES, *of["curate"], f"face.encoder={encoder}"]
    _make_dataset(out, "quick", curating, of["encode"], console)
    page = out / "audit.html"
    sheets = out / "contact-sheets"
    list(inspect(dataset, sheets))
    drawn, moved = landmark_videos(dataset, out / "videos", out / "landmarks")
    _train(dataset, run, "demo", [*_choose_steps(run), f"data.face_tokens={encoder}", *of["train"]], console)
    preview = out / ("preview-long" if long else "preview") if fits_preview(encoding.deciding) else None
    if preview:
        console.print("training the preview", highlight=False)
        _train(dataset, preview / "run", "preview", previewing, console)
        _animate_astronaut(preview, out / "videos", animation, console)
    else:
        console.print("note: the preview cannot train on these latents, so nothing is animated", soft_wrap=True)

    console.print()
    for line in outcome_lines(ClipTable(dataset).read().to_pylist()):
        console.print(line, highlight=False, soft_wrap=True)
    console.print(f"\n{loss_line(run)}\n\nopen:", highlight=False, soft_wrap=True)
    shown = {
        page: "why each clip was kept or dropped",
        sheets: "what each sample contains: frames, landmarks, flow, face",
        drawn: "the woman's landmarks next to her frames",
        moved: "her motion, drawn in the shape of an astronaut's face",
    }
    if preview:
        shown[preview / _BESIDE] = "the astronaut, whom the model has never seen, talks like the man"
    width = max(len(str(path)) for path in shown)
    for path, what in shown.items():
        console.print(f"  {path!s:{width}}  {what}", highlight=False, soft_wrap=True)
    if preview and long:
        _score_astronaut(preview, out / "videos")
    elif preview:
        typer.echo(f"note: {PREVIEW_NOTE}")
    _tell_next_steps(out, preview, long)


def _tell_next_steps(out: Path, preview: Path | None, long: bool) -> None:
    from faceloom.managing._next_steps import suggest_animating

    typer.echo()
    activate = Path(sys.prefix, "bin/activate")
    if not shutil.which("faceloom") and activate.is_file():  # as under `make demo`
        typer.echo(f"to get the command:  source {quote_path(os.path.relpath(activate))}")
    typer.echo(f"to watch the clips:  {format_command('review', out)}")
    if preview and not long:
        typer.echo(f"to see scores:       {format_command('demo', '--long', '--out', out)}")
    if preview:
        typer.echo(f"with your own photo: {suggest_animating(preview / 'model', driving=out / 'videos' / _DRIVING)}")


def _choose_steps(run: Path) -> list[str]:
    """Choose the steps of each stage, as overrides. A run that has begun keeps its own."""
    from faceloom.training._steering.known import find_run_record

    begun = {}
    with suppress(UserError):  # training sets a damaged run aside
        begun = {stage["name"]: stage["steps"] for stage in find_run_record(run).get("config", {}).get("stages", ())}
    return [f"stages.{name}.steps={begun.get(name, steps)}" for name, steps in _STEPS.items()]


def _face_encoder(overrides: list[str], console: Console) -> str:
    """SigLIP, unless ``overrides`` name another encoder. If the model cannot be had, its stand-in."""
    from faceloom.curation.config import CurationConfig
    from faceloom.curation.face_tokens._face_tokens import fetch_encoder

    face = config.load(CurationConfig, None, ["face.encoder=siglip", *overrides]).face
    try:
        fetch_encoder(face)
    except UserError as error:
        told = (
            f"note: {str(error).splitlines()[0]}\nnote: the demo continues with pixels in place of SigLIP's face tokens"
        )
        console.print(told, highlight=False, soft_wrap=True)
        return "patches"
    return face.encoder


def _animate_astronaut(folder: Path, videos: Path, settings: "AnimateConfig", console: Console) -> None:
    """Export the run in ``folder`` and animate the astronaut with it, unless that is done."""
    from faceloom.animation.animate import Pair, animate, prepare
    from faceloom.animation.checkpoint import find_checkpoint
    from faceloom.animation.loading import load_pipeline
    from faceloom.curation.demo import _is_outdated
    from faceloom.landmarks.face_reader import FaceReader
    from faceloom.training.export import export
    from faceloom.training.run_folder import CHECKPOINT_RECORD, CHECKPOINTS, EXPORT_RECORD

    run = folder / "run"
    model = folder / "model"
    if model.exists() and _is_outdated(model / EXPORT_RECORD, *(run / CHECKPOINTS).glob(f"*/{CHECKPOINT_RECORD}")):
        _set_aside(model, console)
    if not model.exists():
        export(run, "diffusers", model)
    found = find_checkpoint(model)
    pair = Pair(videos / _PORTRAIT, videos / _DRIVING, folder / _ANIMATED, folder / _BESIDE)
    used = folder / "animate.json"  # other settings make it newer than the videos
    if not used.is_file() or used.read_text("utf-8") != settings.model_dump_json():
        write_atomic(used, settings.model_dump_json().encode())
    if any(_is_outdated(video, model / EXPORT_RECORD, used) for video in (pair.out, folder / _BESIDE)):
        console.print("animating the astronaut", highlight=False)
        with FaceReader(settings.landmarks or found.trained_on.backend, "faceloom demo", found.extra_models) as reader:
            prepared = prepare(pair, found.trained_on, reader, settings)
            animate(prepared, load_pipeline(model, settings.load), settings)


def _score_astronaut(folder: Path, videos: Path) -> None:
    from faceloom.evaluation.config import EvaluateConfig
    from faceloom.evaluation.pairs import Pair

    typer.echo("\nscores of this one video; the portrait is new, but the man's motion was trained on:")
    pair = Pair("astronaut", folder / _ANIMATED, videos / _PORTRAIT, videos / _DRIVING, None)
    _score([pair], ["v2"], EvaluateConfig(), folder / "scores", PREVIEW_NOTE)


@hide_advice()
def _make_dataset(out: Path, settings: str, curating: list[str], encoding: list[str], console: Console) -> None:
    """Complete ``out/dataset``, including latents. If it is damaged or from another demo, it is renamed first."""
    from faceloom.curation.manifest.ingest import ingest

    manifest = out / "manifest.parquet"
    dataset = out / "dataset"
    ingest(DEMO, out / "videos", manifest)
    if dataset.exists() and not can_resume_demo(manifest, dataset, settings, curating, encoding):
        _set_aside(dataset, console)
    build(footage=[manifest], out=out, source=settings, overrides=curating)
    verify(dataset)
    _encode(dataset=dataset, source="demo", overrides=encoding)


def can_resume_demo(manifest: Path, dataset: Path, settings: str, curating: list[str], encoding: list[str]) -> bool:
    """Whether the commands that follow can resume with the content of ``dataset``."""
    from faceloom.building._recipe import BuildRecipe
    from faceloom.building._request import read_settings
    from faceloom.curation.preflight import prepare
    from faceloom.runtime.lease_file import lease_path, sighting
    from faceloom.shards.verify import verify as problems_of
    from faceloom.training.config import EncodeConfig
    from faceloom.training.encoding.plan import prepare as prepare_encoding

    driver = sighting(lease_path(dataset))
    if driver is not None and driver.at_work:
        return True  # `build` reports which driver it is
    try:
        # The first build chose this setting by the hardware, and the next one keeps it.
        per = (read_settings(dataset) or {}).get("face", {}).get("per", "sample")
        plan = prepare(
            BuildRecipe(config=settings, overrides=[f"face.per={per}", *curating]).make_config(), manifest, dataset
        )
        if plan.finished:
            prepare_encoding(config.load(EncodeConfig, "demo", encoding), dataset)
    except UserError:
        return False
    return not (plan.finished and problems_of(dataset))


@hide_advice()
def _train(data: Path, run: Path, source: str, overrides: list[str], console: Console) -> None:
    """Start the training run ``run``, or resume it. A run that cannot be resumed is moved out of the way."""
    if run.exists():
        try:
            train(data=[data], out=run, source=source, overrides=overrides, resume=True)
        except (UserError, CheckFailed):
            _set_aside(run, console)
        else:
            return
    train(data=[data], out=run, source=source, overrides=overrides)


def _set_aside(folder: Path, console: Console) -> None:
    """Rename the folder to make room for a new one. Nothing that the demo made before is deleted."""
    names = (folder.with_name(f"{folder.name}.{number}") for number in count(1))
    aside = next(name for name in names if not name.exists())
    folder.rename(aside)
    console.print(
        f"{folder} cannot be used again, so the demo makes a new one; the old one is now {aside}", soft_wrap=True
    )
