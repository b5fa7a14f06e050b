"""``faceloom animate`` and ``faceloom app``: animate portraits from the command line or from a web page.

A *pair* is a portrait and the *driving video* whose motion it gets. Here, a *checkpoint* is an exported model or the
published SkyReels-A1 weights, not a training checkpoint. A *toy model* is too small to draw faces, like the demo's.
"""

import json
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Any, Literal

import typer

from faceloom import config
from faceloom.cli.options import AsJson, ConfigSource, LogFile, Overrides, RayAddress
from faceloom.cli.output import print_json, text_console, warn_ignored_options
from faceloom.errors import UserError
from faceloom.host.messages.advice import format_next
from faceloom.host.messages.commands import find_free_name, format_command
from faceloom.runtime import logs
from faceloom.storage.location import local_path

if TYPE_CHECKING:
    from rich.console import Console

    from faceloom.animation.animate_config import AnimateConfig
    from faceloom.animation.checkpoint import CheckpointFiles

commands = typer.Typer()

Checkpoint = Annotated[
    str,
    typer.Option(
        metavar="DIR",
        help="Folder or URL of the model: one written by `faceloom export`, or the published SkyReels-A1 weights. "
        "A training checkpoint must be exported first.",
    ),
]
AdapterOption = Annotated[
    str | None,
    typer.Option(
        metavar="DIR",
        help="Folder or URL of a LoRA adapter that was trained on this model, written by "
        "`faceloom export --layout adapter`.",
    ),
]


@commands.command(
    "animate",
    epilog="Example: faceloom animate --checkpoint model --portrait me.jpg --driving talk.mp4 --out me_talking.mp4   "
    "(or: --batch pairs.csv --out DIR)",
)
def animate(
    checkpoint: Checkpoint,
    out: Annotated[
        Path,
        typer.Option(
            "--out", metavar="FILE", parser=local_path, help="MP4 file to write. With --batch, the output folder."
        ),
    ],
    portrait: Annotated[
        Path | None, typer.Option(metavar="IMAGE", parser=local_path, help="Image of the face to animate.")
    ] = None,
    driving: Annotated[
        Path | None,
        typer.Option(
            metavar="VIDEO", parser=local_path, help="Video of one person, which supplies the motion and the audio."
        ),
    ] = None,
    batch: Annotated[
        Path | None,
        typer.Option(
            metavar="PAIRS.csv",
            parser=local_path,
            help="Animate many portraits in parallel on Ray. Pass a table with the columns portrait and driving, and "
            "optionally name and seed.",
        ),
    ] = None,
    side_by_side: Annotated[
        Path | None,
        typer.Option(
            "--side-by-side",
            metavar="FILE",
            parser=local_path,
            help="Also write a video that shows the portrait, the driving video and the result side by side.",
        ),
    ] = None,
    steps: Annotated[
        int | None, typer.Option(min=1, help="Number of denoising steps. More steps take longer. Default: 10.")
    ] = None,
    guidance: Annotated[
        float | None,
        typer.Option(min=0, help="Classifier-free guidance scale for the face; 1 turns it off. Default: 3."),
    ] = None,
    seed: Annotated[int | None, typer.Option(min=0, help="Random seed for the noise. Default: 0.")] = None,
    fps: Annotated[
        int | None,
        typer.Option(
            min=1,
            help="Frame rate of the result. Default: the rate that the model was trained at. For a higher rate, the "
            "extra frames are interpolated.",
        ),
    ] = None,
    stitch: Annotated[
        Literal["auto", "always", "never"] | None,
        typer.Option(
            help="Whether to animate only a crop around the face and blend it back into the image. `auto`, the "
            "default, does so if the face is small or would be cut off, and keeps the image's aspect ratio. With "
            "`never`, the result is the model's own 720x480 frame."
        ),
    ] = None,
    device: Annotated[
        Literal["auto", "cpu", "cuda"] | None,
        typer.Option(help="Where the model runs. Default: auto, which uses a GPU if there is one."),
    ] = None,
    offload: Annotated[
        bool | None,
        typer.Option(
            "--offload/--no-offload",
            help="Keep only the running component of the model in GPU memory. By default, this is enabled if GPU "
            "memory is short.",
        ),
    ] = None,
    tiling: Annotated[
        bool | None,
        typer.Option(
            "--tiling/--no-tiling",
            help="Run the VAE on tiles, which saves memory. By default, this is enabled if GPU memory is short.",
        ),
    ] = None,
    source: ConfigSource = None,
    overrides: Overrides = None,
    address: RayAddress = None,
    log_file: LogFile = None,
    as_json: AsJson = False,
    adapter: AdapterOption = None,
) -> None:
    """Animate a portrait with the motion of a driving video.

    The video's metadata marks it as generated. With --batch, the exit code is 1 if any pair fails.
    """
    from faceloom.animation.animate_config import AnimateConfig

    # The options are shortcuts for settings. They are applied after `--set`, so they take precedence over it.
    option_values: dict[str, Any] = {
        "steps": steps,
        "guidance": guidance,
        "seed": seed,
        "fps": fps,
        "portrait.stitch": stitch,
    }
    option_values |= {"load.device": device, "load.offload": offload, "load.tiling": tiling}
    option_overrides = [f"{key}={value}" for key, value in option_values.items() if value is not None]
    settings = config.load(AnimateConfig, source, [*(overrides or ()), *option_overrides, *adapter_setting(adapter)])

    if batch is not None:
        from faceloom.evaluation.held_out.folder import FOLDER
        from faceloom.evaluation.held_out.inputs import TABLE

        if portrait or driving or side_by_side:
            raise UserError("--batch reads its inputs from the table; remove --portrait, --driving and --side-by-side")
        animate_batch(checkpoint, batch, out, settings, address, log_file, as_json)
        # A table at this path comes from `faceloom evaluate --held-out`, so the next step is to score the results.
        if not as_json and batch.parts[-2:] == (FOLDER, TABLE):
            input_options = (
                word for option in ("--references", "--driving", "--truth") for word in (option, batch.parent)
            )
            typer.echo(
                format_next(format_command("evaluate", "--results", out, *input_options, "--out", batch.parent.parent))
            )
        return
    warn_ignored_options({"--address": address, "--log-file": log_file}, "--batch")
    if portrait is None or driving is None:
        raise UserError("faceloom animate needs --portrait IMAGE and --driving VIDEO, or --batch PAIRS.csv")
    from faceloom.animation.animate import Pair, prepare
    from faceloom.animation.animate import animate as animate_pair
    from faceloom.animation.checkpoint import check_steps, checkpoint_digest, find_checkpoint
    from faceloom.animation.display import as_dict, as_line, step_display
    from faceloom.animation.pipeline_loader import check_device, load_pipeline, plan_loading
    from faceloom.landmarks.face_reader import FaceReader

    model_info = find_checkpoint(checkpoint, settings.load.siglip_model, settings.load.adapter)
    check_steps(settings.steps, model_info.scheduler)
    check_device(settings.load)
    # With --json, standard output must hold only the JSON, so text goes to standard error.
    console = text_console(stderr=as_json)
    _warn_if_tiling_unused(console, model_info, settings)
    if model_info.trained_on.is_preview and (steps, guidance, seed) != (None, None, None):
        console.print(
            "note: --steps, --guidance and --seed have no effect: this model does not denoise", soft_wrap=True
        )

    # The driving video's landmarks come from the backend that the model was trained with, unless the settings name
    # another. `extra_models` are the folders in which SkyReels-A1's release may keep the FLAME and SMIRK face models.
    with (
        FaceReader(
            settings.landmarks or model_info.trained_on.backend, "faceloom animate", model_info.extra_models
        ) as reader,
        step_display(console) as report_progress,
    ):
        # The model takes long to load, so a missing or wrong file is reported first.
        prepared_pair = prepare(
            Pair(portrait, driving, out, side_by_side), model_info.trained_on, reader, settings, report_progress
        )
        for note in prepared_pair.notes:
            console.print(f"note: {note}", highlight=False, soft_wrap=True)
        console.print("loading the model")
        # The plan's `message` describes the planned use of memory, such as offloading and VAE tiling.
        if loading_message := plan_loading(model_info, settings.load).message:
            console.print(loading_message, highlight=False, soft_wrap=True)
        animation = animate_pair(prepared_pair, load_pipeline(checkpoint, settings.load), settings, report_progress)
    if as_json:
        answer = as_dict(animation, checkpoint, checkpoint_digest(model_info.folder)) | _get_toy_model_fields(
            model_info
        )
        if model_info.adapter is not None:
            answer |= {"adapter": settings.load.adapter, "adapter_digest": checkpoint_digest(model_info.adapter)}
        print_json(answer)
    else:
        console.print(as_line(animation), highlight=False, soft_wrap=True)
        if model_info.is_toy:
            console.print(f"note: {model_info.toy_warning}", highlight=False, soft_wrap=True)
        # The warp model's lips follow the landmarks by construction, so its good scores would mislead.
        if not model_info.trained_on.is_warp:
            file_options = ("--results", out, "--references", portrait, "--driving", driving)
            scores_folder = find_free_name(f"{out.with_suffix('')}-scores")
            typer.echo(format_next(format_command("evaluate", *file_options, "--out", scores_folder)))


def animate_batch(
    checkpoint: str,
    table: Path,
    out: Path,
    settings: "AnimateConfig",
    address: str | None,
    log_file: Path | None,
    as_json: bool,
) -> None:
    """Animate the pairs of a table on Ray, and print the outcomes. Pairs that an earlier run has finished are skipped.

    Args:
        checkpoint: The folder or URL of the model.
        out: The folder for the videos.
        address: The Ray cluster to join, or None for the default.

    Raises:
        typer.Exit: With code 1, if a pair has failed.
    """
    from faceloom.animation.batch.pairs import read_pairs, refuse_absent
    from faceloom.animation.batch.runner import BatchRunner, batch_pool_size, plan_batch
    from faceloom.animation.checkpoint import find_checkpoint
    from faceloom.animation.display import outcome_lines
    from faceloom.landmarks.landmarker import landmarker_file
    from faceloom.runtime.cluster import connect
    from faceloom.runtime.nodes.external_driver import refuse_external_driver
    from faceloom.runtime.pools.workers import idle_gpus_note
    from faceloom.runtime.progress import progress_display

    console = text_console(stderr=as_json)
    pairs = read_pairs(
        table, settings.seed, lambda note: console.print(f"note: {note}", highlight=False, soft_wrap=True)
    )
    refuse_absent(pairs, table)
    refuse_external_driver(address)
    model_info = find_checkpoint(checkpoint, settings.load.siglip_model, settings.load.adapter)
    _warn_if_tiling_unused(console, model_info, settings)
    plan = plan_batch(model_info.folder, settings, pairs, out)
    if "://" in checkpoint:
        plan = replace(plan, checkpoint=checkpoint)  # Keep the URL, so that each node makes its own copy.

    # `done` holds the result rows of an earlier run that are still valid, and `remaining` the pairs that remain to be
    # animated.
    results = list(plan.done.values())
    if plan.remaining:
        landmarker_file("faceloom animate")  # Fetch or report a missing model here, not in the workers.
        resources = connect(address)
        num_workers = batch_pool_size(settings, resources)
        if idle_note := idle_gpus_note(settings.load.device, settings.batch.gpus, resources, "batch.gpus"):
            console.print(f"note: {idle_note}", highlight=False, soft_wrap=True)
        log_path = log_file or logs.default_file(out, "animate")
        with logs.log_file(log_path, command="animate"), progress_display(console, "animating") as report_progress:
            results = BatchRunner(plan, num_workers, report_progress).run()
    else:
        subject_text = f"the pair of {table} has" if len(pairs) == 1 else f"all {len(pairs)} pairs of {table} have"
        console.print(f"nothing to do: {subject_text} already been animated in {out}", soft_wrap=True)
    if as_json:
        print_json([{**row, **_get_toy_model_fields(model_info)} for row in results])
    else:
        for line in outcome_lines(results, out):
            console.print(line, highlight=False, soft_wrap=True)
        if model_info.is_toy:
            console.print(f"note: {model_info.toy_warning}", highlight=False, soft_wrap=True)
    if any(row["outcome"] == "failed" for row in results):
        raise typer.Exit(1)


def _get_toy_model_fields(model_info: "CheckpointFiles") -> dict[str, object]:
    """Return the JSON fields that say whether a model is too small to draw faces, with the warning for users if it is."""
    return {"toy_model": model_info.is_toy, "model_note": model_info.note}


def adapter_setting(adapter: str | None) -> list[str]:
    """Return the value of ``--adapter`` as a list of one config override, or an empty list if it is None."""
    # The value is quoted, because YAML would read a folder named 500 as a number.
    return [] if adapter is None else [f"load.adapter={json.dumps(adapter, ensure_ascii=False)}"]


def _warn_if_tiling_unused(console: "Console", model_info: "CheckpointFiles", settings: "AnimateConfig") -> None:
    """Print a note if VAE tiling was explicitly requested for a model that has no VAE."""
    if settings.load.tiling is True and model_info.vae is None:
        console.print("note: --tiling has no effect: this model has no VAE", soft_wrap=True)


@commands.command("app", epilog="Example: faceloom app --checkpoint model")
def serve_app(
    checkpoint: Checkpoint,
    host: Annotated[
        str,
        typer.Option(help="Address to listen on. With 0.0.0.0, other machines can connect. The app has no password."),
    ] = "127.0.0.1",
    port: Annotated[int, typer.Option(min=1, max=65535, help="Port to listen on.")] = 7860,
    source: ConfigSource = None,
    overrides: Overrides = None,
    adapter: AdapterOption = None,
) -> None:
    """Start a web app that animates an uploaded portrait with an uploaded driving video. Stop it with Ctrl-C."""
    import time
    from contextlib import suppress

    from faceloom.animation.animate_config import AnimateConfig
    from faceloom.animation.app.page import serving
    from faceloom.animation.checkpoint import check_steps, find_checkpoint
    from faceloom.landmarks.landmarker import landmarker_file

    settings = config.load(AnimateConfig, source, [*(overrides or ()), *adapter_setting(adapter)])
    model_info = find_checkpoint(checkpoint, settings.load.siglip_model, settings.load.adapter)
    check_steps(settings.steps, model_info.scheduler)
    landmarker_file("faceloom app")  # Fetch or report a missing model before the first upload.
    with serving(checkpoint, settings, host, port) as address, suppress(KeyboardInterrupt):
        text_console().print(f"serving at {address} (stop with Ctrl-C)", highlight=False)
        while True:
            time.sleep(1)
