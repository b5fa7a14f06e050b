"""``faceloom models``: list the models that Faceloom uses, fetch them, and verify the files on this machine.

There are four kinds:

- A *pinned file* has a known SHA-256, and is downloaded into the cache. The demo's videos are pinned files too.
- A *user file* may not be redistributed, so the user must supply it. Its *stand-in*, if it has one, is a hub model that
  is used when the file is missing.
- A *hub model* is a large model on the Hugging Face hub.
- Faceloom's *own weights* are installed with the package, in all their versions.
"""

from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Annotated, Any

import typer
from rich.table import Table

from faceloom import config
from faceloom.cli.options import AsJson, ConfigSource, MeasuresOption, Overrides
from faceloom.cli.output import print_json, text_console
from faceloom.errors import CheckFailed, UserError
from faceloom.weights import hub, models, own

group = typer.Typer(
    name="models",
    help="List, download and verify the pretrained models and demo videos that Faceloom uses.",
    epilog="Example: faceloom models list",
    no_args_is_help=True,
)


ModelNames = Annotated[
    list[str] | None,
    typer.Argument(metavar="NAME", show_default=False, help="Model names, as shown by `faceloom models list`."),
]


@group.command("list", epilog="Example: faceloom models list --json")
def models_list(as_json: AsJson = False) -> None:
    """List all models and demo files, including the weights that ship with Faceloom.

    With --json, each entry also has its source, SHA-256 checksum and local path.
    """
    pinned_files = [models.locate(name) for name in models.files()]
    paths_by_user_file = {row: models.locate_user_file(name) for name, row in models.user_files().items()}
    states_by_hub_model = {row: "ready" if hub.is_ready(row) else "from hub" for row in models.hub_models().values()}
    if as_json:
        user_file_entries = [_user_file_as_dict(row, path) for row, path in paths_by_user_file.items()]
        hub_entries = [vars(model) | {"state": hub_state} for model, hub_state in states_by_hub_model.items()]
        print_json(
            [_pinned_file_as_dict(pinned_file) for pinned_file in pinned_files]
            + user_file_entries
            + hub_entries
            + [*_iter_own_weights()]
        )
        return
    table = Table("name", "state", "MB", "licence", "description", box=None, header_style="bold")
    table.columns[0].no_wrap = table.columns[1].no_wrap = True
    for pinned_file in pinned_files:
        row = pinned_file.model
        table.add_row(
            row.name, _describe_pinned_state(pinned_file), f"{row.size_bytes / 1e6:.1f}", row.licence, row.note
        )
    for user_file, path in paths_by_user_file.items():
        size = f"{path.stat().st_size / 1e6:.1f}" if path else ""
        table.add_row(user_file.name, _describe_user_file_state(path), size, user_file.licence, user_file.note)
    for model, hub_state in states_by_hub_model.items():
        table.add_row(model.name, hub_state, "", model.licence, f"{model.hub_id}: {model.note}")
    console = text_console()
    console.print(table)
    console.print(
        "Files marked 'supply it yourself' cannot be downloaded automatically, and Faceloom has no checksums for "
        "them. Pass --json to see where to get them and where to put them."
    )
    console.print(
        "\nThe following weights ship with Faceloom. A dataset keeps using the versions that it was started with."
    )
    for own_weights in _iter_own_weights():
        typer.echo(f"\n{own_weights['name']}, version {own_weights['version']}: {own_weights['note']}")
        typer.echo(
            f"  fitted on: {own_weights['fitted_on']}\n  licences of the inputs: {own_weights['input_licences']}"
        )
        # `unlisted` describes any data that the weights were fitted on, but that their list of inputs omits.
        typer.echo(
            f"  missing from the list of inputs: {own_weights['unlisted']}"
            if own_weights["unlisted"]
            else "  --json lists every input with its hash"
        )


@group.command("fetch", epilog="Example: faceloom models fetch --for ltx2 --config cluster")
def models_fetch(
    names: ModelNames = None,
    for_config: Annotated[
        str | None,
        typer.Option(
            "--for",
            metavar="TRAINER|CONFIG",
            help="Download the models that `build --for TRAINER` needs, or those that `build` and `curate` need with "
            "this config. For a build with default settings, pass `build`.",
        ),
    ] = None,
    source: ConfigSource = None,
    overrides: Overrides = None,
    measures: MeasuresOption = None,
    captioner: Annotated[
        str | None,
        typer.Option(
            "--captioner", metavar="MODEL", help="Also download this captioning model, as for `build --captioner`."
        ),
    ] = None,
) -> None:
    """Download models into the local cache.

    Pass model names to download only those. Without arguments, this downloads everything except the large models on
    the Hugging Face Hub. Files that are already up to date are skipped.

    To prepare for an offline build, pass the same --for, --config, --set, --measure and --captioner options as you will
    pass to `faceloom build`. That build then needs no further downloads, with or without GPUs.
    """
    if captioner:
        from faceloom.captioning.captioner import fetch_captioner_model, normalise_captioner

        typer.echo(
            f"{captioner}: "
            f"{fetch_captioner_model(normalise_captioner(captioner)) or 'this is a server, so there is nothing to download'}"
        )
    has_run_options = for_config or source or overrides or measures
    # Without any name or option, fetch all pinned files.
    _fetch_models(names or ([] if has_run_options or captioner else [*models.files()]))
    if has_run_options:
        _fetch_for_run(for_config, source, overrides or (), measures or ())


@group.command("verify", epilog="Example: faceloom models verify raft-large")
def models_verify(names: ModelNames = None, as_json: AsJson = False) -> None:
    """Verify the checksums of the downloaded models.

    Exits with 1 if a checksum is wrong, or if a model that you named is missing.
    """
    pinned_files = models.verify(names or None)
    if as_json:
        print_json([_pinned_file_as_dict(pinned_file) for pinned_file in pinned_files])
    else:
        for pinned_file in pinned_files:
            typer.echo(
                f"{_describe_pinned_state(pinned_file)}: {pinned_file.model.name}"
                + (f"  {pinned_file.path}" if pinned_file.path else "")
            )

    # A file with the wrong content always counts. A missing one counts only if the user has named it.
    unusable_files = [
        pinned_file for pinned_file in pinned_files if not pinned_file.usable and (names or pinned_file.path)
    ]
    if unusable_files:
        unusable_text = ", ".join(
            f"{pinned_file.model.name} ({_describe_pinned_state(pinned_file)})" for pinned_file in unusable_files
        )
        fetch_command = " ".join(["faceloom models fetch", *(pinned_file.model.name for pinned_file in unusable_files)])
        raise CheckFailed(f"{unusable_text}; fix this with: {fetch_command}")


def list_curation_models(source: str, overrides: Sequence[str] = ()) -> list[str]:
    """Return the names of the pinned model files that curation needs.

    Args:
        source: A YAML file or the name of a packaged config, as for ``--config``.
    """
    from faceloom.curation.config import CurationConfig
    from faceloom.curation.planning.model_files import weights

    return [*weights(config.load(CurationConfig, source, overrides))]


def _fetch_models(names: Sequence[str]) -> None:
    """Fetch pinned files and hub models by name, and print where each is. A user file's stand-in is fetched in its place."""
    hub_models = models.hub_models()
    stand_ins = {name: row.stand_in for name, row in models.user_files().items()}
    names = [stand_ins.get(name) or name for name in names]
    for name, path in models.fetch([name for name in names if name not in hub_models], typer.echo).items():
        typer.echo(f"{name}: {path}")
    for row in (hub_models[name] for name in names if name in hub_models):
        typer.echo(f"{row.name}: {hub.fetch(row.hub_id, *row.parts, wanted_by=row.name)}")


def _fetch_for_run(
    trainer_or_config: str | None, config_source: str | None, overrides: Sequence[str], measures: Sequence[str]
) -> None:
    """Fetch the models that a build or a curation run with these options needs.

    Args:
        trainer_or_config: The value of ``--for``. It is read as a config if it is not a known trainer and
            ``config_source`` is None. In that case, the models of ``curate`` are fetched too, and a failure to list a
            build's models or to fetch the large ones is only a warning.
        config_source: The value of ``--config``.
    """
    from faceloom.builder.models import BuildModels
    from faceloom.builder.recipe import BuildRecipe
    from faceloom.builder.trainer_names import list_target_names

    if trainer_or_config is None or trainer_or_config in list_target_names() or config_source is not None:
        build_models = BuildModels.from_recipe(
            BuildRecipe(trainer_or_config, config=config_source, overrides=overrides, measures=measures)
        )
        _fetch_models(build_models.files)
        build_models.fetch_large()
        return
    file_names = list_curation_models(trainer_or_config, overrides)
    # Only warn here. This command is used to build container images, to which the hub's cache or the code of a measure
    # (a user's plug-in) may be added later.
    try:
        build_models = BuildModels.from_recipe(
            BuildRecipe(config=trainer_or_config, overrides=overrides, measures=measures)
        )
        file_names += build_models.files
        build_models.fetch_large()
    except UserError as error:
        typer.echo(f"warning: some models that a build needs may still be missing: {error}", err=True)
    _fetch_models(file_names)


def _iter_own_weights() -> Iterator[dict[str, Any]]:
    """Yield a JSON entry for each version of each of Faceloom's own weights, including its provenance."""
    for setting in config.settings_of(own.WeightsConfig()):
        for version in own.list_versions(setting.key):
            yield {
                "name": f"weights.{setting.key}",
                "version": version,
                "state": "ready",
                "licence": "Apache-2.0",
                "note": setting.meaning,
                "path": str(own.locate_weights(setting.key, version)),
                **vars(own.read_provenance(setting.key, version)),
            }


def _describe_pinned_state(pinned_file: models.LocalFile) -> str:
    """Return ``ready``, ``not fetched`` or ``wrong file`` for a file that has a pinned checksum."""
    if pinned_file.path is None:
        return "not fetched"
    return "ready" if pinned_file.usable else "wrong file"


def _describe_user_file_state(path: Path | None) -> str:
    """Return the state of a file that the user must supply, given its path, or None if it was not found."""
    return "ready" if path else "supply it yourself"


def _user_file_as_dict(user_file: models.UserFile, path: Path | None) -> dict[str, Any]:
    """Return the JSON entry of a file that the user must supply. ``path`` is None if it was not found."""
    return {
        **vars(user_file),
        "state": _describe_user_file_state(path),
        "path": str(path) if path else None,
        "put_at": str(user_file.put_at),
    }


def _pinned_file_as_dict(pinned_file: models.LocalFile) -> dict[str, Any]:
    """Return the JSON entry of a pinned file: its registry fields, with its state, path and checksum on this machine."""
    return {
        **vars(pinned_file.model),
        "state": _describe_pinned_state(pinned_file),
        "path": str(pinned_file.path) if pinned_file.path else None,
        "found_sha256": pinned_file.sha256,
    }
