"""``faceloom ingest``: one command per dataset."""

import inspect
from collections.abc import Callable
from dataclasses import asdict
from pathlib import Path
from typing import Annotated, Any

import typer
from typer.core import TyperGroup

from faceloom.cli.answers import print_json
from faceloom.cli.options import AsJson, ListColumns
from faceloom.curation.manifest.adapters.table import DATASETS, DEMO, FOLDER, LIST, PANDA70M, Dataset
from faceloom.errors import UserError
from faceloom.host._commands import find_free_name, format_command
from faceloom.host._plural import pluralize
from faceloom.storage.location import local_path, location


class _Datasets(TyperGroup):
    """Answers an unknown name with the names of all datasets."""

    def get_command(self, ctx: Any, cmd_name: str) -> Any:
        command = super().get_command(ctx, cmd_name)
        if command is None:
            names = ", ".join(name for name, each in self.commands.items() if not each.hidden)
            raise UserError(f"there is no dataset {cmd_name!r}; choose one of: {names}")
        return command


group = typer.Typer(
    name="ingest",
    cls=_Datasets,
    help="List the clips of a dataset in a manifest, with its people, labels and licence. `faceloom build` "
    "takes one manifest or several.",
    epilog="Example: faceloom ingest demo --root demo-videos --out demo.parquet",
    no_args_is_help=True,
)


def _ingest_command(dataset: Dataset) -> Callable[..., None]:
    root_path = location if dataset in (FOLDER, LIST) else local_path
    if dataset is LIST:
        given = typer.Option("--table", metavar="FILE", parser=root_path, help=f"The list: {dataset.layout}.")
    else:
        given = typer.Option(
            "--root", metavar="DIR", parser=root_path, help=f"Folder of the dataset: {dataset.layout}."
        )

    def command(
        root: Annotated[Path, given],
        out: Annotated[
            Path,
            typer.Option("--out", metavar="MANIFEST", parser=location, help="Parquet file to write: a path or URL."),
        ],
        name: Annotated[
            str | None,
            typer.Option("--dataset", help="Name to record instead of the dataset's own.", show_default=False),
        ] = None,
        licence: Annotated[
            str | None,
            typer.Option(help=f"Licence to record in every sample instead of the dataset's own ({dataset.licence})."),
        ] = None,
        exclusions: Annotated[
            Path | None,
            typer.Option(
                metavar="FILE", parser=local_path, help="CSV file to write, with everything that was left out and why."
            ),
        ] = None,
        as_json: AsJson = False,
        columns: ListColumns = None,
        all_shapes: Annotated[
            bool,
            typer.Option(
                "--all-shapes",
                help="Read archives, HLS playlists and videos without a suffix, even if there are other videos.",
            ),
        ] = False,
        frames_fps: Annotated[
            float | None,
            typer.Option(metavar="FPS", min=1, max=1000, help="Read folders of numbered frames at this rate."),
        ] = None,
    ) -> None:
        from faceloom.curation.manifest.ingest import ingest

        report = ingest(
            dataset,
            root,
            out,
            name=name,
            licence=licence,
            exclusions=exclusions,
            columns=columns or (),
            all_shapes=all_shapes or None,
            frames_fps=frames_fps,
        )
        if as_json:
            print_json(asdict(report))
            return
        typer.echo(f"{out}: {pluralize(report.clips, 'clip')}, {report.duplicates} of them identical to an earlier one")
        for line in report.ignored_lines():
            typer.echo(line)
        for line in report.warning_lines():
            typer.echo(line, err=True)
        if dataset not in (FOLDER, LIST, DEMO):
            typer.echo(
                "note: give `build` the manifests of all your corpora, so that it finds people and copies across them"
            )
        typer.echo(f"next: {_suggest_build(out)}")

    has = {
        "columns": dataset is LIST,
        "all_shapes": dataset not in (DEMO, PANDA70M),
        "frames_fps": dataset in (FOLDER, LIST),
    }
    parameters = [each for each in inspect.signature(command).parameters.values() if has.get(each.name, True)]
    command.__signature__ = inspect.Signature(parameters)  # type: ignore[attr-defined]  # Typer reads its options there
    return command


def _suggest_build(manifest: Path) -> str:
    if manifest.suffix.lower() != ".parquet":
        return f"give {manifest} the suffix .parquet, by which `faceloom build` knows a manifest"
    return format_command("build", manifest, "--out", find_free_name(f"{manifest.stem}-build"))


def _example(dataset: Dataset) -> str:
    given = (
        "--table clips.csv --out clips.parquet"
        if dataset is LIST
        else f"--root {dataset.name}-videos --out {dataset.name}.parquet"
    )
    return f"Example: faceloom ingest {_name(dataset)} {given}"


def _name(dataset: Dataset) -> str:
    return "table" if dataset is LIST else dataset.name


for _dataset in DATASETS:
    group.command(
        _name(_dataset),
        help=f"{_dataset.summary}\n\nFrom {_dataset.origin}.",
        epilog=_example(_dataset),
    )(_ingest_command(_dataset))
group.command(LIST.name, hidden=True)(_ingest_command(LIST))  # the former name of `table`
