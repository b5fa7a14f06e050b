"""One video, cut in two different ways."""

from tests.duplicates.copied_videos import trained_on
from tests.people.recut_builds import AGAIN, film, seen
from tests.takedown.shared_shots import samples

VLOG = film(seen("anna", x=0.5), name="vlog", checksum="2:b")
# Each face track of the cut, and last the vlog, goes (x), is withheld (?) or stays (.).
CUTS = {
    "other boxes": (film(*AGAIN), "x..?"),
    "other name": (film(*AGAIN, name="renamed"), "x..?"),
    "other order": (film(seen("ben", x=0.31), seen("anna", x=0.11, face_track=1)), ".x?"),
    "more shots": (film(seen("anna", 0, 3, 0.11), seen("anna", 3, 6), seen("cleo", 6, 10)), "xx.?"),
    "missed cut": (film(seen("anna", 0, 10, 0.11)), "??"),
    "found cut": (film(seen("dora", 0, 2, 0.11), seen("anna", 2, 6)), "???"),
    "moved": (film(seen("anna", x=0.7), AGAIN[1]), "?.?"),
    "crossing": (film(seen("dora", x=0.101), seen("anna", x=0.12, face_track=1)), "??."),
    "no checksum": (film(*AGAIN, checksum=None), "?..?"),
    "other video": (film(seen("dora", x=0.11), checksum="3:c"), ".."),
}


def fates(root, tracks):
    stored = samples(root)
    trained = trained_on(root) if stored else ()
    return "".join("." if track in trained else "?" if track in stored else "x" for track in tracks)
