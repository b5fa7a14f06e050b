"""Made-up builds of the same footage, cut in different ways."""

from faceloom.people.step import find_people
from faceloom.shards.side_tables.people import read_people
from tests.shards.embedded import Seen, embedded_dataset, face, video


def seen(who, t0_s=0, t1_s=6, x=0.1, face_track=0, side=0.2, **more):
    box = tuple(round(each, 3) for each in (x, 0.5 - side / 2, x + side, 0.5 + side / 2))
    return Seen(face(who, f"{t0_s} {x}", 0.1), t0_s, face_track, seconds=t1_s - t0_s, box=box, **more)


def film(*face_tracks, name="talk", checksum="1:a"):
    return video(name, *face_tracks, checksum=checksum)


def build(root, *videos, reused=()):
    find_people(embedded_dataset(root, *videos), reused=reused)
    return root


def column(root, name="person"):
    return read_people(root).sort_by([(each, "ascending") for each in ("source_key", "t0_s", "lane")])[name].to_pylist()


# Anna beside Ben, and then Cleo in Anna's place.
TALK = film(seen("anna"), seen("ben", x=0.3, face_track=1), seen("cleo", 6, 10))
AGAIN = seen("anna", 0, 6.04, 0.103), seen("ben", 0, 6.04, 0.298, 1), seen("cleo", 6.04, 10, 0.102)
