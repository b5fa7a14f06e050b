"""``faceloom models``: which models there are, which of them are on this machine, and how to get the others."""

from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Annotated, Any

import typer
from rich.table import Table

from faceloom import config
from faceloom.cli.answers import print_json, text_console
from faceloom.cli.options import AsJson, ConfigSource, MeasuresOption, Overrides
from faceloom.errors import CheckFailed, UserError
from faceloom.weights import _own, hub, models

group = typer.Typer(
    name="models",
    help="List, fetch and verify the models and demo videos that runs use.",
    epilog="Example: faceloom models list",
    no_args_is_help=True,
)


ModelNames = Annotated[
    list[str] | None, typer.Argument(metavar="NAME", show_default=False, help="Names from `faceloom models list`.")
]


@group.command("list", epilog="Example: faceloom models list --json")
def models_list(as_json: AsJson = False) -> None:
    """List every model and demo file, and Faceloom's own weights. --json adds the source, sha256 and path of each."""
    local = [models.locate(name) for name in models.files()]
    supplied = {row: models.locate_user_file(name) for name, row in models.user_files().items()}
    of_hub = {row: "ready" if hub.is_ready(row) else "from hub" for row in models.hub_models().values()}
    if as_json:
        of_user = [_user_file_as_dict(row, path) for row, path in supplied.items()]
        large = [vars(model) | {"state": ready} for model, ready in of_hub.items()]
        print_json([_as_dict(state) for state in local] + of_user + large + [*_list_own()])
        return
    table = Table("name", "state", "MB", "licence", "description", box=None, header_style="bold")
    table.columns[0].no_wrap = table.columns[1].no_wrap = True
    for state in local:
        row = state.model
        table.add_row(row.name, _state(state), f"{row.size_bytes / 1e6:.1f}", row.licence, row.note)
    for user_file, path in supplied.items():
        size = f"{path.stat().st_size / 1e6:.1f}" if path else ""
        table.add_row(user_file.name, _user_state(path), size, user_file.licence, user_file.note)
    for model, ready in of_hub.items():
        table.add_row(model.name, ready, "", model.licence, f"{model.hub_id}: {model.note}")
    console = text_console()
    console.print(table)
    console.print(
        "Files that you supply yourself have no pinned sha256 and are not checked. "
        "--json shows where to get them and where to put them."
    )
    console.print("\nFaceloom's own weights are installed with it. A dataset keeps the versions that it began with.")
    for own in _list_own():
        typer.echo(f"\n{own['name']}, version {own['version']}: {own['note']}")
        typer.echo(f"  fitted on: {own['fitted_on']}\n  licences of the inputs: {own['input_licences']}")
        typer.echo(
            f"  not listed: {own['unlisted']}" if own["unlisted"] else "  --json lists every input with its hash"
        )


@group.command("fetch", epilog="Example: faceloom models fetch --for ltx2 --config cluster")
def models_fetch(
    names: ModelNames = None,
    for_config: Annotated[
        str | None,
        typer.Option(
            "--for",
            metavar="TRAINER|CONFIG",
            help="Fetch what a build for this trainer needs, or what build and curate need with this config. "
            "The config of a plain build is `build`.",
        ),
    ] = None,
    source: ConfigSource = None,
    overrides: Overrides = None,
    measures: MeasuresOption = None,
    captioner: Annotated[
        str | None, typer.Option("--captioner", metavar="MODEL", help="Also fetch the captioner of a build.")
    ] = None,
) -> None:
    """Fetch models into the cache: the named ones, those that a build needs, or all but the large ones of the hub.

    With the --for, --config, --set, --measure and --captioner of a build, that build needs no more downloads, with or
    without GPUs. Files that are up to date are kept.
    """
    if captioner:
        from faceloom.building._prompts.captioner import fetch_captioner_model, normalise_captioner

        typer.echo(
            f"{captioner}: {fetch_captioner_model(normalise_captioner(captioner)) or 'a server needs no download'}"
        )
    of_run = for_config or source or overrides or measures
    _fetch(names or ([] if of_run or captioner else [*models.files()]))
    if of_run:
        _fetch_for_run(for_config, source, overrides or (), measures or ())


@group.command("verify", epilog="Example: faceloom models verify raft-large")
def models_verify(names: ModelNames = None, as_json: AsJson = False) -> None:
    """Hash the files again. Exits with 1 if a file is not the pinned one, or if a named file is missing."""
    states = models.verify(names or None)
    if as_json:
        print_json([_as_dict(state) for state in states])
    else:
        for state in states:
            typer.echo(f"{_state(state)}: {state.model.name}" + (f"  {state.path}" if state.path else ""))
    bad = [state for state in states if not state.usable and (names or state.path)]
    if bad:
        listed = ", ".join(f"{state.model.name} ({_state(state)})" for state in bad)
        command = " ".join(["faceloom models fetch", *(state.model.name for state in bad)])
        raise CheckFailed(f"{listed}; fix this with: {command}")


def models_of(source: str, overrides: Sequence[str] = ()) -> list[str]:
    """Return the names of the models that curation with the config ``source`` needs."""
    from faceloom.curation.config import CurationConfig
    from faceloom.curation.model_files import weights

    return [*weights(config.load(CurationConfig, source, overrides))]


def _fetch(names: Sequence[str]) -> None:
    large = models.hub_models()
    stand_ins = {name: row.stand_in for name, row in models.user_files().items()}
    names = [stand_ins.get(name) or name for name in names]
    for name, path in models.fetch([name for name in names if name not in large], typer.echo).items():
        typer.echo(f"{name}: {path}")
    for row in (large[name] for name in names if name in large):
        typer.echo(f"{row.name}: {hub.fetch(row.hub_id, *row.parts, wanted_by=row.name)}")


def _fetch_for_run(asked: str | None, source: str | None, overrides: Sequence[str], measures: Sequence[str]) -> None:
    """``asked`` is the value of ``--for``."""
    from faceloom.building._models import BuildModels
    from faceloom.building._recipe import BuildRecipe
    from faceloom.exports.targets import TARGETS

    if asked is None or asked in TARGETS or source is not None:
        needed = BuildModels.from_recipe(BuildRecipe(asked, config=source, overrides=overrides, measures=measures))
        _fetch(needed.files)
        needed.fetch_large()
        return
    files = models_of(asked, overrides)
    # Only warnings: images are built with this command where the hub's cache, or the code of a measure, comes only later.
    try:
        needed = BuildModels.from_recipe(BuildRecipe(config=asked, overrides=overrides, measures=measures))
        files += needed.files
        needed.fetch_large()
    except UserError as error:
        typer.echo(f"warning: a build may still lack models: {error}", err=True)
    _fetch(files)


def _list_own() -> Iterator[dict[str, Any]]:
    for setting in config.settings_of(_own.WeightsConfig()):
        for version in _own.list_versions(setting.key):
            yield {
                "name": f"weights.{setting.key}",
                "version": version,
                "state": "ready",
                "licence": "Apache-2.0",
                "note": setting.meaning,
                "path": str(_own.locate_weights(setting.key, version)),
                **vars(_own.read_provenance(setting.key, version)),
            }


def _state(local: models.LocalFile) -> str:
    if local.path is None:
        return "not fetched"
    return "ready" if local.usable else "wrong file"


def _user_state(path: Path | None) -> str:
    return "ready" if path else "supply it yourself"


def _user_file_as_dict(row: models.UserFile, path: Path | None) -> dict[str, Any]:
    return {
        **vars(row),
        "state": _user_state(path),
        "path": str(path) if path else None,
        "put_at": str(row.put_at),
    }


def _as_dict(local: models.LocalFile) -> dict[str, Any]:
    return {
        **vars(local.model),
        "state": _state(local),
        "path": str(local.path) if local.path else None,
        "found_sha256": local.sha256,
    }
