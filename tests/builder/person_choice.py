"""Apply ``--person`` to a finished dataset, and read who was chosen."""

from pathlib import Path

from faceloom.builder.person.choice import choose_people
from faceloom.builder.person.query import PersonQuery
from faceloom.builder.request import BuildRequest
from faceloom.curation.stored_settings import recorded_config
from faceloom.people.photos import EmbeddedPhoto
from faceloom.shards.dataset import DatasetRecord
from faceloom.shards.side_tables.people import read_people


def choose(out, *, photos=(), **named):
    """The lines of the choice. ``photos`` are embeddings of one person."""
    who = [*named.get("ids", ()), *named.get("names", ()), *["photos"] * bool(photos), *named.pop("who", ())]
    request = BuildRequest(Path("footage"), out, person=who)
    folder = {Path("photos"): [EmbeddedPhoto(Path(f"{at}.jpg"), str(at), each) for at, each in enumerate(photos)]}
    config = recorded_config(DatasetRecord.load(request.dataset).config)
    return "\n".join(
        choose_people(
            request, PersonQuery(request, photos=folder if photos else {}, **named), config
        ).get_lines_or_raise()
    )


def chosen(out):
    return sorted({row["source_key"] for row in read_people(out / "dataset").to_pylist() if row["chosen"]})
