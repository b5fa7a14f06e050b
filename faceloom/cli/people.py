"""``faceloom people``: list who is in the footage.

A *person* is a cluster of face tracks that show the same face. When a video is curated again, its new rows *replace*
the old ones. People who occur only in replaced rows are still listed, because a takedown needs their ids.
"""

from collections.abc import Mapping
from pathlib import Path
from typing import Annotated, Any

import typer
from rich.table import Table

from faceloom.cli.options import AsJson, locate_dataset
from faceloom.cli.output import print_json, text_console
from faceloom.errors import UserError
from faceloom.host.messages.plural import pluralize

commands = typer.Typer()

_MAX_LISTED_PEOPLE = 50
"""How many current people the table shows without ``--all``. The same limit applies to those of replaced footage."""


@commands.command("people", epilog="Example: faceloom people talks")
def people(
    dataset: Annotated[Path, typer.Argument(metavar="DIR", parser=locate_dataset, help="A build or a dataset.")],
    everybody: Annotated[
        bool,
        typer.Option(
            "--all",
            help=f"List all people. By default, only the {_MAX_LISTED_PEOPLE} with the most footage are listed.",
        ),
    ] = False,
    as_json: AsJson = False,
) -> None:
    """List the people in the footage, with each one's id, name, minutes of footage, and a place where they appear.

    Samples that were dropped in review do not count as kept.
    If the dataset has changed since its faces were clustered by identity, they are clustered again first.
    """
    import pyarrow.compute as pc

    from faceloom.people.listing import summarise_people
    from faceloom.people.step import find_people
    from faceloom.shards.dataset import DatasetRecord
    from faceloom.shards.decisions.decisions import list_active_decisions, read_decisions
    from faceloom.shards.decisions.left_out import read_dropped
    from faceloom.shards.decisions.replaced import ReplacedRows
    from faceloom.shards.decisions.verdicts import find_dropped_people
    from faceloom.shards.query.traits import read_traits

    with text_console(stderr=True).status("clustering faces by identity"):
        face_tracks = find_people(dataset)  # One row per face track, with the id of its person.
        record = DatasetRecord.load(dataset)
        if not len(face_tracks) and not record.config.get("people", {}).get("find"):
            raise UserError(
                f"{dataset} was built without people.find, so its faces were not compared; build into a new folder "
                "with --reuse and --set people.find=true"
            )
        replaced_rows = ReplacedRows(dataset, record)
        sample_traits = read_traits(dataset, record)
        sample_traits = sample_traits.take(~sample_traits.mask_samples(read_dropped(dataset)["clip_id"]))
        dropped_ids = find_dropped_people(list_active_decisions(read_decisions(dataset)), face_tracks)
        current_face_tracks = replaced_rows.drop_replaced(face_tracks)
        # A track is a face track that has samples. Decode the dictionary-encoded column into one track id per kept
        # sample, by which the samples' durations are added up for each person.
        sample_tracks = sample_traits.track.names.take(sample_traits.track.codes)
        sample_seconds = sample_traits.seconds
        current_people = summarise_people(current_face_tracks, sample_tracks, sample_seconds)
        # People who occur only in replaced footage are still in the tars, and a takedown needs their ids.
        former_people = summarise_people(
            face_tracks.filter(pc.invert(pc.is_in(face_tracks["person"], current_face_tracks["person"]))),
            sample_tracks,
            sample_seconds,
        )
    current_people = [person | {"replaced": False} for person in current_people]
    former_people = [person | {"replaced": True, "kept_s": 0.0} for person in former_people]
    for person in current_people + former_people:
        person["dropped"] = person["person"] in dropped_ids
    if as_json:
        print_json({"dataset": str(dataset), "people": current_people + former_people})
        return
    console = text_console()
    listed_people = (
        current_people + former_people
        if everybody
        else current_people[:_MAX_LISTED_PEOPLE] + former_people[:_MAX_LISTED_PEOPLE]
    )
    table = Table(box=None, pad_edge=False)
    for heading in ("person", "name", "minutes kept", "minutes seen", "videos", "appears in"):
        table.add_column(
            heading, justify="right" if heading.startswith(("minutes", "videos")) else "left", overflow="fold"
        )
    table.columns[0].no_wrap = True
    for person in listed_people:
        table.add_row(*_format_person_row(person))
    if listed_people:
        console.print(table)
    num_with_samples = sum(person["kept_s"] > 0 for person in current_people)
    details = f", and {len(former_people):,} more who appear only in replaced footage" if former_people else ""
    if num_dropped := sum(person["dropped"] for person in current_people):
        details = f", {num_dropped:,} dropped in review{details}"
    if num_unlisted := len(current_people) + len(former_people) - len(listed_people):
        details += f"; --all lists the other {num_unlisted:,}"
    typer.echo(
        f"{pluralize(len(current_people), 'person', 'people', grouped=True)}, {num_with_samples:,} with samples{details}"
    )


def _format_person_row(person: Mapping[str, Any]) -> list[str]:
    """Return the table cells for one person: id, name, minutes kept, minutes seen, number of sources, and where to see
    them.

    Args:
        person: An entry of :func:`summarise_people`, with the additional keys ``replaced`` and ``dropped``. Its ``kept_s``
            is the duration of the person's samples that are not dropped, and ``seen_s`` that of all their face tracks.
            ``seen`` is the moment that shows them best. ``chosen`` is False if other people were chosen for exports and
            training, as with ``build --person``.
    """
    from faceloom.shards.format.source_identity import format_source_time

    best_moment = person["seen"]
    location_text = format_source_time(best_moment["source_key"], best_moment["time_s"])
    if face_box := best_moment["face"]:
        # The box is in fractions of the frame. Name the third of the frame's width that holds its centre.
        location_text += ", " + ("left", "middle", "right")[min(2, int(3 * (face_box[0] + face_box[2]) / 2))]
    notes = {
        " (replaced)": person["replaced"],
        " (dropped)": person["dropped"],
        " (not selected)": not person["chosen"],
    }
    kept_text = f"{person['kept_s'] / 60:,.2f}" + next((note for note, applies in notes.items() if applies), "")
    seen_text = f"{person['seen_s'] / 60:,.2f}"
    sources_text = f"{len(person['sources']):,}"
    return [person["person"], person["name"] or "", kept_text, seen_text, sources_text, location_text]
