"""``faceloom add``: add optical flow, face tokens, search vectors or a user's own arrays to a finished dataset."""

from typing import Annotated

import typer

from faceloom.cli.options import ConfigSource, DatasetFolder, LogFile, Overrides, PlanOnly, RayAddress
from faceloom.cli.output import text_console

commands = typer.Typer()


@commands.command("add", epilog="Example: faceloom add talks colour.py:Colour")
def add(
    dataset: DatasetFolder,
    layers: Annotated[
        list[str],
        typer.Argument(
            metavar="LAYER...",
            help="What to add: your own layers, each as FILE.py:CLASS; `flow`, `face-tokens` or both; or `search`. "
            "Each of these three groups needs a separate command.",
        ),
    ],
    source: ConfigSource = None,
    overrides: Overrides = None,
    plan: PlanOnly = False,
    address: RayAddress = None,
    log_file: LogFile = None,
    phrases: Annotated[
        list[str] | None,
        typer.Option(
            "--phrase",
            metavar="NAME=TEXT",
            help="With `search`, store how well each sample matches TEXT in the column search_NAME. Pass NAME= "
            "without a text to remove the column. Can be repeated.",
        ),
    ] = None,
    replace: Annotated[
        bool,
        typer.Option(
            "--replace",
            help="Delete the stored arrays of your own layer and compute them again. Required after you change its "
            "code or settings, unless it has no stored arrays yet. It also retries a layer that failed.",
        ),
    ] = False,
) -> None:
    """Add a layer of extra arrays to each sample: optical flow, face tokens (SigLIP features), or your own layer.

    To add your own layer, subclass faceloom.Layer. For example, save this as colour.py:

        from faceloom import Layer
        class Colour(Layer):
            # name: (dtype, shape, description)
            arrays = {"rgb": ("float32", ("frames", 3), "mean colour")}
            def __call__(self, window):
                frames = window.frames(per_s=None)  # uint8, T x 480 x 720 x 3
                return {"rgb": frames.mean(axis=(1, 2))}

    Then run `faceloom add talks colour.py:Colour`. The array becomes the field `colour.rgb`, named after the class in
    snake case. Read it with `faceloom.open("talks").torch(["colour.rgb"])`.

    The class is called once per sample. `window` also has `landmarks(per_s=None)` and `audio()`; `per_s=None` means
    every frame. In a shape, "frames" stands for the number of frames. To use a model, return it from a method
    `load(self, device)` and access it as `self.loaded`. Class attributes with a type annotation, such as
    `scale: float = 1.0`, are settings, which you can change with --set layers.NAME.KEY=VALUE. For details, see
    `help(faceloom.Layer)` or docs/guides/features.md.

    The built-in layers are `flow` (optical flow) and `face-tokens` (SigLIP features of the face). Configure them with
    the settings flow.* and face.*, which `faceloom settings curate` describes. By default, the number of workers and the
    settings of a new flow layer are chosen to suit your hardware.

    `search` stores embeddings for searching the samples by text, and later builds keep them up to date. Its model is
    set by measures.search.model. Both `search` and your own layers run in the worker pool called `face`, so pass
    --set run.face.workers=N to choose the number of workers, and --set run.measure.gpus=1 to give each one a GPU.

    The dataset must be finished. Everything is computed from its shards, so the source videos are not needed. To resume
    an interrupted run, or to process samples that were added later, run the same command again.
    """
    from faceloom.features.api import AddRequest, run_add
    from faceloom.shards.derivation.command import SampleCommand

    request = AddRequest(dataset, layers, source, overrides or (), phrases or (), replace)
    run_add(request, SampleCommand(text_console(), address, log_file, plan_only=plan))
