"""``faceloom ingest``: list the videos of a dataset in a manifest, the Parquet file that a build reads.

Here, a *dataset* is a kind of input: a public corpus such as ``PANDA70M``, a folder of videos (``FOLDER``), the user's
table of videos (``LIST``), or the demo's footage (``DEMO``). One subcommand is generated for each entry of
:data:`DATASETS`. An entry's ``layout`` describes the expected files in words.
"""

import inspect
from collections.abc import Callable
from dataclasses import asdict
from pathlib import Path
from typing import Annotated, Any

import typer
from typer.core import TyperGroup

from faceloom.cli.options import AsJson, ListColumns
from faceloom.cli.output import print_json
from faceloom.errors import UserError
from faceloom.host.messages.advice import format_next
from faceloom.host.messages.commands import find_free_name, format_command
from faceloom.host.messages.plural import pluralize
from faceloom.ingest.corpora.table import DATASETS, DEMO, FOLDER, LIST, PANDA70M, Dataset
from faceloom.storage.location import local_path, location


class _DatasetGroup(TyperGroup):
    """The ``ingest`` command group, which answers an unknown subcommand with the names of the supported datasets."""

    def get_command(self, ctx: Any, cmd_name: str) -> Any:
        """Return the subcommand for a dataset's name. Raise :class:`UserError`, with the valid names, if there is none."""
        command = super().get_command(ctx, cmd_name)
        if command is None:
            names = ", ".join(name for name, subcommand in self.commands.items() if not subcommand.hidden)
            raise UserError(f"unknown dataset {cmd_name!r}; choose one of: {names}")
        return command


group = typer.Typer(
    name="ingest",
    cls=_DatasetGroup,
    help="Write a manifest: a Parquet file that lists a dataset's videos with their people, labels and licence. Pass "
    "one or more manifests to `faceloom build`.",
    epilog="Example: faceloom ingest demo --root demo-videos --out demo.parquet",
    no_args_is_help=True,
)


def _make_ingest_command(dataset: Dataset) -> Callable[..., None]:
    """Create the Typer command function that ingests one kind of dataset, with only the options that apply to it."""
    # Only a folder of videos and a table may be given as a URL.
    parse_root = location if dataset in (FOLDER, LIST) else local_path
    if dataset is LIST:
        root_option = typer.Option(
            "--table", metavar="FILE", parser=parse_root, help=f"The video list: {dataset.layout}."
        )
    elif dataset is DEMO:
        root_option = typer.Option("--root", metavar="DIR", parser=parse_root, help="Folder to download the videos to.")
    else:
        root_option = typer.Option(
            "--root", metavar="DIR", parser=parse_root, help=f"Folder of the source videos. Layout: {dataset.layout}."
        )

    def command(
        root: Annotated[Path, root_option],
        out: Annotated[
            Path,
            typer.Option(
                "--out",
                metavar="MANIFEST",
                parser=location,
                help="Path or URL of the manifest to write, as a Parquet file.",
            ),
        ],
        name: Annotated[
            str | None,
            typer.Option(
                "--dataset",
                help="Dataset name to record in the manifest, instead of the default name.",
                show_default=False,
            ),
        ] = None,
        licence: Annotated[
            str | None,
            typer.Option(
                help=f"Licence to record in every sample, instead of the dataset's default ({dataset.licence})."
            ),
        ] = None,
        exclusions: Annotated[
            Path | None,
            typer.Option(
                metavar="FILE",
                parser=local_path,
                help="Write a CSV file that lists every skipped file or row, with the reason.",
            ),
        ] = None,
        as_json: AsJson = False,
        columns: ListColumns = None,
        all_shapes: Annotated[  # noqa: ARG001 - documented commands pass it
            bool,
            typer.Option(
                "--all-shapes",
                help="Has no effect, because archives, HLS playlists and videos without an extension are always read.",
            ),
        ] = False,
        frames_fps: Annotated[
            float | None,
            typer.Option(
                metavar="FPS", min=1, max=1000, help="Read folders of numbered frames as videos with this frame rate."
            ),
        ] = None,
    ) -> None:
        from faceloom.ingest.manifest_builder import ingest

        report = ingest(
            dataset,
            root,
            out,
            name=name,
            licence=licence,
            exclusions=exclusions,
            columns=columns or (),
            frames_fps=frames_fps,
        )
        if as_json:
            print_json(asdict(report))
            return
        typer.echo(
            f"{out}: {pluralize(report.clips, 'video')}, {report.duplicates} of them identical to an earlier one"
        )
        for line in report.ignored_lines():
            typer.echo(line)
        for line in report.warning_lines():
            typer.echo(line, err=True)
        if dataset not in (FOLDER, LIST, DEMO):
            typer.echo(
                "note: pass the manifests of all your corpora to one `build`, so that it can match people and "
                "duplicates across them"
            )
        typer.echo(format_next(_suggest_build(out)))

    # Typer reads a command's options from its signature, so remove those that this dataset does not support.
    is_supported_by_option = {
        "columns": dataset is LIST,
        "all_shapes": dataset not in (DEMO, PANDA70M),
        "frames_fps": dataset in (FOLDER, LIST),
    }
    parameters = [
        parameter
        for parameter in inspect.signature(command).parameters.values()
        if is_supported_by_option.get(parameter.name, True)
    ]
    command.__signature__ = inspect.Signature(parameters)  # type: ignore[attr-defined]
    return command


def _suggest_build(manifest: Path) -> str:
    """Return the ``faceloom build`` command for a manifest, or advice to rename it if its suffix is not ``.parquet``."""
    if manifest.suffix.lower() != ".parquet":
        return f"rename {manifest} to end in .parquet, because `faceloom build` recognises a manifest by that extension"
    return format_command("build", manifest, "--out", find_free_name(f"{manifest.stem}-build"))


def _format_example(dataset: Dataset) -> str:
    """Return the example that ends the help of a dataset's subcommand."""
    options_text = (
        "--table videos.csv --out videos.parquet"
        if dataset is LIST
        else f"--root {dataset.name}-videos --out {dataset.name}.parquet"
    )
    return f"Example: faceloom ingest {_get_command_name(dataset)} {options_text}"


def _get_command_name(dataset: Dataset) -> str:
    """Return the name of the subcommand that ingests a dataset."""
    return "table" if dataset is LIST else dataset.name


for _dataset in DATASETS:
    group.command(
        _get_command_name(_dataset),
        help=f"{_dataset.summary}\n\nSource: {_dataset.origin}.",
        epilog=_format_example(_dataset),
    )(_make_ingest_command(_dataset))
