"""Single-character detection in a build (SkyReels-A1 §5.1): the census of one shot, seen from each of its people."""

import math
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace

import numpy as np

from faceloom.curation._analyse.census import Census, usual_box
from faceloom.curation._analyse.looks import CensusFrames, PanelLocator, compute_min_character_area
from faceloom.curation._frames.regions import is_inside
from faceloom.curation.character._bystanders import bystanders, without
from faceloom.curation.character._character import Cast, _link_face_tracks, contested, find_cast
from faceloom.curation.character._rejoining import group_faces_by_person
from faceloom.curation.character._silhouettes import Silhouettes, keep_lasting_silhouettes
from faceloom.curation.config import CurationConfig
from faceloom.curation.crop._neighbours import Neighbour
from faceloom.landmarks.geometry import CanonicalFace
from faceloom.landmarks.landmarker import Box, Face, Region

Faces = Mapping[int, Face]
"""One person's face, by census frame."""


@dataclass(frozen=True)
class PersonInShot:
    """Somebody whose face is usually at ``face``. ``census`` has them as the main character, and their panel as content.

    ``aside`` says that they are a ``poster`` or a ``mirror`` image of the shot's main character.
    """

    face: Box
    census: Census
    neighbours: tuple[Neighbour, ...]
    silhouettes: Silhouettes | None
    aside: str | None = None


def find_people_to_track(
    looks: CensusFrames,
    borders: PanelLocator,
    canonical: CanonicalFace,
    config: CurationConfig,
    chosen: Sequence[float] | None,
) -> list[PersonInShot]:
    """Those to follow, in reading order: the one in the box ``chosen``, else each, or the main character."""
    if not (config.character.each or chosen):
        cast = find_cast(looks.times_s, looks.faces)
        own = {look: face for look, face in enumerate(cast.main) if face is not None}
        return [_person(own, cast.tracks, looks, borders, canonical, config, alone=True)] if own else []
    tracks = group_faces_by_person(looks.faces) if config.character.rejoin else _joined(_link_face_tracks(looks.faces))
    tracks.sort(key=lambda each: -sum(face.box.area * face.score for face in each.values()))
    if not tracks:
        return []
    people = [
        _person(own, [other for other in tracks if other is not own], looks, borders, canonical, config)
        for own in (_select_track_in_box(tracks, chosen, looks.size) if chosen else _large(tracks, looks.size, config))
    ]
    if not chosen:
        aside = people[0].census.aside
        for number, person in enumerate(people):
            seen = next(face for face in person.census.cast.main if face is not None)
            kind = next((one.kind for one in aside if any(face is seen for face in one.faces.values())), None)
            people[number] = replace(person, aside=kind)
    return _in_reading_order(people)


def _person(
    own: Faces,
    rest: list[dict[int, Face]],
    looks: CensusFrames,
    borders: PanelLocator,
    canonical: CanonicalFace,
    config: CurationConfig,
    alone: bool = False,
) -> PersonInShot:
    """If the person must be ``alone`` in the picture, second characters cost their frames. Otherwise they are avoided."""
    main = [own.get(look) for look in range(len(looks.faces))]
    others = [[face for face in present if face is not mine] for mine, present in zip(main, looks.faces, strict=True)]
    cast = Cast(looks.times_s, main, others, rest)
    face = _usual(own)
    aside = bystanders(cast, looks.size, canonical, config.bystanders)
    least = compute_min_character_area(face, looks.size, config.character)
    if config.bystanders.allow_small:
        aside = [
            each for each in aside if each.kind != "poster" or max(one.box.area for one in each.faces.values()) >= least
        ]
    real = without(cast, aside)
    # What is seen only once is more often a hand or a pattern than a face. Somebody who is never seen together with this
    # person is more often the same one, who has moved.
    sure = [track for track in real.tracks if len(track) > 1 and track.keys() & own.keys()]
    large = {id(track) for track in sure if max(face.box.area for face in track.values()) >= least}
    # A poster counts, too: someone in another panel may sit very still.
    staying = [_usual(track) for track in rest if 2 * len(track.keys() & own.keys()) >= len(own)]
    panel, inset = borders(face, [box for box in staying if box.area >= least], looks.content)
    within = panel if config.character.own_panel and panel != looks.content else None
    # The box around a head is generous, so it may reach across a seam.
    neighbours = tuple(Neighbour(track, id(track) in large) for track in real.tracks if _enters(track, within))
    real = replace(real, others=[[one for one in present if is_inside(one.box, within)] for present in real.others])
    contest = contested(real, looks.content[2] * looks.content[3], config.character) & alone
    census = Census(cast, panel, contest, looks.size, aside, inset, within)
    if looks.beside is None:
        return PersonInShot(face, census, neighbours, None)
    silhouettes = {look: looks.beside.get(id(seen), ()) for look, seen in own.items()}
    return PersonInShot(face, census, neighbours, keep_lasting_silhouettes(silhouettes, panel))


def _enters(track: Faces, panel: Region | None) -> bool:
    return any(is_inside(face.box, panel) for face in track.values())


def _joined(tracks: list[dict[int, Face]]) -> list[dict[int, Face]]:
    """``tracks``, with those joined that go on where another one was lost."""
    people: list[dict[int, Face]] = []
    for track in tracks:
        first = min(track)
        before = [each for each in people if max(each) < first and _same_place(each[max(each)].box, track[first].box)]
        if before:
            max(before, key=max).update(track)
        else:
            people.append(dict(track))
    return people


def _same_place(before: Box, after: Box) -> bool:
    """Also after a quick move of the head, or a faint cut. Following the face tells these two apart."""
    return math.dist(before.centre, after.centre) <= max(before.height, after.height)


def _large(tracks: list[dict[int, Face]], size: tuple[int, int], config: CurationConfig) -> list[dict[int, Face]]:
    """The first of ``tracks``, and those that are characters beside it in more than one census frame."""
    least = compute_min_character_area(_usual(tracks[0]), size, config.character)
    return [tracks[0], *(track for track in tracks[1:] if len(track) > 1 and _usual(track).area >= least)]


def _select_track_in_box(
    tracks: list[dict[int, Face]], box: Sequence[float], size: tuple[int, int]
) -> list[dict[int, Face]]:
    """The track that fills ``box`` most, if any is in it. The box is in px, or in shares of the frame if it ends within 1."""
    area = Box(*(np.array(box) * (np.tile(size, 2) if max(box) <= 1 else 1)).tolist())
    weights = [sum(face.box.iou(area) for face in track.values() if area.holds(face.box.centre)) for track in tracks]
    return [tracks[int(np.argmax(weights))]] if max(weights) > 0 else []


def _in_reading_order(people: list[PersonInShot]) -> list[PersonInShot]:
    rows: list[list[PersonInShot]] = []
    for person in sorted(people, key=lambda each: each.face.centre[1]):
        if rows and person.face.y0 < rows[-1][0].face.y1 + rows[-1][0].face.height / 2:
            rows[-1].append(person)
        else:
            rows.append([person])
    return [person for row in rows for person in sorted(row, key=lambda each: each.face.centre[0])]


def _usual(track: Faces) -> Box:
    return usual_box(track.values())
