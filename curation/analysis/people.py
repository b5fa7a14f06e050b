"""Group the faces of one shot into people, and choose whom to track (single-character detection, SkyReels-A1 §5.1).

Each chosen person gets a census of their own, in which they are the main character and everybody else is a *neighbour*
for the crop to avoid. In this module, a *track* maps census frames to one person's face. A :class:`Cast` has the main
character's faces in ``main``, and everybody else's in ``others`` (per frame) and ``tracks`` (per person).
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace

import numpy as np

from faceloom.curation.analysis.census import Census, compute_median_box
from faceloom.curation.analysis.census_scan import CensusFrames, PanelLocator, compute_min_character_area
from faceloom.curation.character.bystanders import find_bystanders, without
from faceloom.curation.character.face_groups import group_faces_by_person
from faceloom.curation.character.main_person import Cast, find_cast, find_contested_frames
from faceloom.curation.character.silhouettes import Silhouettes, keep_lasting_silhouettes
from faceloom.curation.config import CurationConfig
from faceloom.curation.crop.neighbours import Neighbour
from faceloom.curation.frames.regions import is_inside
from faceloom.landmarks.geometry import CanonicalFace
from faceloom.landmarks.landmarker import Box, Face, Region

Faces = Mapping[int, Face]
"""One person's face, keyed by the index of the census frame."""


@dataclass(frozen=True)
class PersonInShot:
    """One person in a shot, and what surrounds them.

    Attributes:
        face: The median box of their face, in source pixels.
        census: The shot's census, with this person as the main character and their panel as the ``content``.
        neighbours: The other faces, without the bystanders. On a split screen, only those in the panel.
        silhouettes: The bodies of other people, or None if they were not searched for.
        bystander_kind: ``"poster"`` or ``"mirror"`` if this is a bystander beside the shot's main character, and
            otherwise None.
    """

    face: Box
    census: Census
    neighbours: tuple[Neighbour, ...]
    silhouettes: Silhouettes | None
    bystander_kind: str | None = None


def find_people_to_track(
    census_frames: CensusFrames,
    locate_panel: PanelLocator,
    canonical: CanonicalFace,
    config: CurationConfig,
    chosen_box: Sequence[float] | None,
) -> list[PersonInShot]:
    """Return the people to track in a shot, in reading order.

    With a ``chosen_box``, this is the person in that box, if any. Otherwise, it is every character if
    ``character.each`` is on, and the main character alone if not.

    Args:
        canonical: The reference face mesh to which poses are fitted.
        chosen_box: ``(x0, y0, x1, y1)`` in pixels, or as fractions of the frame if no value exceeds 1.
    """
    # With a single main character, tracks that never share a frame with theirs are merged into it.
    if not (config.character.each or chosen_box):
        cast = find_cast(census_frames.times_s, census_frames.faces)
        track = {census_index: face for census_index, face in enumerate(cast.main) if face is not None}
        return (
            [_person(track, cast.tracks, census_frames, locate_panel, canonical, config, alone=True)] if track else []
        )

    # Somebody who is lost in a pan or behind something may be found again elsewhere.
    tracks = group_faces_by_person(census_frames.faces)

    # Put the most prominent person first. The sizes of the others are compared with theirs.
    tracks.sort(key=lambda track: -sum(face.box.area * face.score for face in track.values()))
    if not tracks:
        return []
    people = [
        _person(
            track, [other for other in tracks if other is not track], census_frames, locate_panel, canonical, config
        )
        for track in (
            select_track_in_box(tracks, chosen_box, census_frames.size)
            if chosen_box
            else _select_character_tracks(tracks, census_frames.size, config)
        )
    ]

    # Mark the people who are posters or mirror images from the viewpoint of the most prominent person.
    if not chosen_box:
        main_bystanders = people[0].census.bystanders
        for number, person in enumerate(people):
            first_face = next(face for face in person.census.cast.main if face is not None)
            kind = next(
                (
                    bystander.kind
                    for bystander in main_bystanders
                    if any(face is first_face for face in bystander.faces.values())
                ),
                None,
            )
            people[number] = replace(person, bystander_kind=kind)
    return _sort_in_reading_order(people)


def _person(
    person_track: Faces,
    other_tracks: list[dict[int, Face]],
    census_frames: CensusFrames,
    locate_panel: PanelLocator,
    canonical: CanonicalFace,
    config: CurationConfig,
    alone: bool = False,
) -> PersonInShot:
    """Describe the shot from the viewpoint of one person: their panel, neighbours, bystanders and silhouettes.

    Args:
        alone: The person must be alone in the image, so frames with a second character are marked for rejection.
            Otherwise, the crop merely avoids other people.
    """
    main = [person_track.get(census_index) for census_index in range(len(census_frames.faces))]
    others = [
        [face for face in frame_faces if face is not main_face]
        for main_face, frame_faces in zip(main, census_frames.faces, strict=True)
    ]
    cast = Cast(census_frames.times_s, main, others, other_tracks)
    face_box = _compute_median_box(person_track)

    found_bystanders = find_bystanders(cast, census_frames.size, canonical, config.bystanders)
    min_area = compute_min_character_area(face_box, census_frames.size, config.character)

    # With this setting, a poster that is too small to be a character is treated like a living face of that size. It
    # moves the crop, but rejects nothing.
    if config.bystanders.allow_small:
        found_bystanders = [
            bystander
            for bystander in found_bystanders
            if bystander.kind != "poster"
            or max(other_face.box.area for other_face in bystander.faces.values()) >= min_area
        ]
    real_cast = without(cast, found_bystanders)

    # A single detection is more often a hand or a pattern than a face. A face that is never seen together with this
    # person is more often the same person, who has moved.
    confirmed_tracks = [track for track in real_cast.tracks if len(track) > 1 and track.keys() & person_track.keys()]

    # Crops must leave out these large neighbours. They may show a smaller one if no other crop is possible.
    large_track_ids = {
        id(track) for track in confirmed_tracks if max(face.box.area for face in track.values()) >= min_area
    }

    # The panel search considers the large faces that are present for at least half of this person's frames. Posters
    # count too, because somebody in another panel may sit very still.
    staying_boxes = [
        _compute_median_box(track)
        for track in other_tracks
        if 2 * len(track.keys() & person_track.keys()) >= len(person_track)
    ]
    panel, inset = locate_panel(face_box, [box for box in staying_boxes if box.area >= min_area], census_frames.content)

    # Only what is inside the person's panel counts. None stands for the whole frame.
    own_panel = panel if panel != census_frames.content else None

    # Ignore faces outside the panel. The box around a head is generous, so it might otherwise reach across a seam.
    neighbours = tuple(
        Neighbour(track, id(track) in large_track_ids) for track in real_cast.tracks if _enters_panel(track, own_panel)
    )
    real_cast = replace(
        real_cast,
        others=[
            [other_face for other_face in frame_faces if is_inside(other_face.box, own_panel)]
            for frame_faces in real_cast.others
        ],
    )

    # Mark the census frames that show a second character. Without ``alone``, none is marked.
    contest = (
        find_contested_frames(real_cast, census_frames.content[2] * census_frames.content[3], config.character) & alone
    )
    census = Census(cast, panel, contest, census_frames.size, found_bystanders, inset, own_panel)

    # The silhouettes next to each face are keyed by ``id(face)``. They are None if they were not searched for.
    if census_frames.silhouettes is None:
        return PersonInShot(face_box, census, neighbours, None)
    silhouettes = {
        census_index: census_frames.silhouettes.get(id(main_face), ())
        for census_index, main_face in person_track.items()
    }
    return PersonInShot(face_box, census, neighbours, keep_lasting_silhouettes(silhouettes, panel))


def _enters_panel(track: Faces, panel: Region | None) -> bool:
    """Return whether the centre of the track's face ever lies inside ``panel``. None stands for the whole frame."""
    return any(is_inside(face.box, panel) for face in track.values())


def _select_character_tracks(
    tracks: list[dict[int, Face]], size: tuple[int, int], config: CurationConfig
) -> list[dict[int, Face]]:
    """Return the first track, and the others that have several census frames and are large enough to count beside it."""
    min_area = compute_min_character_area(_compute_median_box(tracks[0]), size, config.character)
    return [
        tracks[0],
        *(track for track in tracks[1:] if len(track) > 1 and _compute_median_box(track).area >= min_area),
    ]


def select_track_in_box(
    tracks: list[dict[int, Face]], box: Sequence[float], size: tuple[int, int]
) -> list[dict[int, Face]]:
    """Return a list with the track that overlaps ``box`` most, or an empty list if no face has its centre in the box.

    A box without size is a point, and selects the track whose face covers it most often.

    Args:
        box: ``(x0, y0, x1, y1)`` in pixels, or as fractions of the frame if no value exceeds 1.
        size: The width and height of the frame.
    """
    box_px = Box(*(np.array(box) * (np.tile(size, 2) if max(box) <= 1 else 1)).tolist())

    def measure_overlap(face_box: Box) -> float:
        if not box_px.area:
            return float(face_box.holds(box_px.centre))
        return face_box.iou(box_px) if box_px.holds(face_box.centre) else 0.0

    overlaps = [sum(measure_overlap(face.box) for face in track.values()) for track in tracks]
    return [tracks[int(np.argmax(overlaps))]] if max(overlaps) > 0 else []


def _sort_in_reading_order(people: list[PersonInShot]) -> list[PersonInShot]:
    """Sort people into rows from top to bottom, and each row from left to right."""
    rows: list[list[PersonInShot]] = []
    for person in sorted(people, key=lambda person: person.face.centre[1]):
        # A face joins the row if its top is less than half a face height below the bottom of the row's first face.
        if rows and person.face.y0 < rows[-1][0].face.y1 + rows[-1][0].face.height / 2:
            rows[-1].append(person)
        else:
            rows.append([person])
    return [person for row in rows for person in sorted(row, key=lambda person: person.face.centre[0])]


def _compute_median_box(track: Faces) -> Box:
    """Return the median box of a track's face."""
    return compute_median_box(track.values())
