"""``faceloom people``: lists who is in the footage."""

from collections.abc import Mapping
from pathlib import Path
from typing import Annotated, Any

import typer
from rich.table import Table

from faceloom.cli.answers import print_json, text_console
from faceloom.cli.options import AsJson, locate_dataset
from faceloom.errors import UserError
from faceloom.host._plural import pluralize

commands = typer.Typer()

_LISTED = 50


@commands.command("people", epilog="Example: faceloom people talks")
def people(
    dataset: Annotated[Path, typer.Argument(metavar="DIR", parser=locate_dataset, help="A build or a dataset.")],
    everybody: Annotated[
        bool, typer.Option("--all", help=f"List everybody, not only the {_LISTED} with most footage.")
    ] = False,
    as_json: AsJson = False,
) -> None:
    """List the people in the footage, with their ids, names and minutes, and a moment that shows each.

    If the dataset has changed since its faces were sorted into people, they are sorted again first.
    """
    import pyarrow.compute as pc

    from faceloom.managing._people.listing import list_people
    from faceloom.managing._people.run import find_people
    from faceloom.shards._decisions.replaced import ReplacedRows
    from faceloom.shards._selecting.traits import read_traits
    from faceloom.shards.dataset import DatasetRecord

    with text_console(stderr=True).status("sorting faces into people"):
        lanes = find_people(dataset)
        record = DatasetRecord.load(dataset)
        if not len(lanes) and not record.config.get("people", {}).get("find"):
            raise UserError(
                f"{dataset} was made without people.find, so its faces were not compared; build into a new folder "
                "with --reuse and --set people.find=true"
            )
        replaced = ReplacedRows(dataset, record)
        samples = read_traits(dataset, record)
        current = replaced.drop_replaced(lanes)
        kept_s = (samples.track.names.take(samples.track.codes), samples.seconds)
        found = list_people(current, *kept_s)
        # They are still in the tars, and a takedown needs their ids.
        former = list_people(lanes.filter(pc.invert(pc.is_in(lanes["person"], current["person"]))), *kept_s)
    found = [each | {"replaced": False} for each in found]
    former = [each | {"replaced": True, "kept_s": 0.0} for each in former]
    if as_json:
        print_json({"dataset": str(dataset), "people": found + former})
        return
    console = text_console()
    listed = found + former if everybody else found[:_LISTED] + former[:_LISTED]
    table = Table(box=None, pad_edge=False)
    for heading in ("person", "name", "min kept", "min seen", "sources", "to be seen in"):
        table.add_column(
            heading, justify="right" if heading.startswith(("min", "sources")) else "left", overflow="fold"
        )
    table.columns[0].no_wrap = True
    for each in listed:
        table.add_row(*_cells(each))
    if listed:
        console.print(table)
    kept = sum(each["kept_s"] > 0 for each in found)
    rest = f", and {len(former):,} more only in replaced footage" if former else ""
    if unlisted := len(found) + len(former) - len(listed):
        rest += f"; --all lists the other {unlisted:,}"
    typer.echo(f"{pluralize(len(found), 'person', 'people', grouped=True)}, {kept:,} with samples{rest}")


def _cells(person: Mapping[str, Any]) -> list[str]:
    from faceloom.curation._time.words import format_source_time

    seen = person["seen"]
    where = format_source_time(seen["source_key"], seen["time_s"])
    if face := seen["face"]:
        where += ", " + ("left", "middle", "right")[min(2, int(3 * (face[0] + face[2]) / 2))]
    kept = f"{person['kept_s'] / 60:,.2f}" + (
        " (replaced)" if person["replaced"] else "" if person["chosen"] else " (not chosen)"
    )
    seen_min = f"{person['seen_s'] / 60:,.2f}"
    sources = f"{len(person['sources']):,}"
    return [person["person"], person["name"] or "", kept, seen_min, sources, where]
