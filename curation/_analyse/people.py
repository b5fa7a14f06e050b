"""The census of one shot, seen from each of its people."""

import math
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, replace

import numpy as np

from faceloom.curation._analyse.census import Census, _inset
from faceloom.curation._framing.neighbours import Neighbour, corners
from faceloom.curation._vision.bars import BarFinder
from faceloom.curation._vision.bystanders import bystanders, without
from faceloom.curation._vision.character import Cast, _linked, contested, find_cast
from faceloom.curation._vision.faces import FaceFinder
from faceloom.curation._vision.insets import InsetFinder
from faceloom.curation._vision.panels import panel_of
from faceloom.curation._vision.silhouettes import SilhouetteFinder, Silhouettes, lasting
from faceloom.curation.config import CurationConfig
from faceloom.curation.footage.video import FrameReader
from faceloom.landmarks.geometry import CanonicalFace
from faceloom.landmarks.landmarker import Box, Face, Region

Faces = Mapping[int, Face]
"""One person's face, by census frame."""

_CROWDED_LOOKS = 2


@dataclass(frozen=True)
class Looks:
    """What the census frames of a shot at ``times_s[N]`` show. ``people`` is the most that one of them has.

    The search ends at a crowd, so there may be fewer ``faces`` than times. ``beside`` has the silhouettes next to each
    character's face, by its ``id``; None if they were not searched for.
    """

    times_s: np.ndarray
    faces: list[list[Face]]
    size: tuple[int, int]
    content: Region
    edges: InsetFinder
    people: int
    beside: Mapping[int, Sequence[Box]] | None


@dataclass(frozen=True)
class Person:
    """Somebody whose face is usually at ``face``. ``census`` has them as the main character, and their panel as content.

    ``aside`` says that they are a ``poster`` or a ``mirror`` image of the shot's main character.
    """

    face: Box
    census: Census
    neighbours: tuple[Neighbour, ...]
    silhouettes: Silhouettes | None
    aside: str | None = None


def look_at(
    reader: FrameReader,
    frames: Iterable[np.ndarray],
    times_s: np.ndarray,
    finder: FaceFinder,
    silhouettes: SilhouetteFinder | None,
    config: CurationConfig,
) -> Looks:
    """Find faces, silhouettes, bars and edges in ``frames`` of ``reader``."""
    bars, edges, faces, counts, size = BarFinder(), InsetFinder(), [], [], (0, 0)
    beside: dict[int, list[Box]] = {}
    for frame in frames:
        bars.add(frame)
        edges.add(frame)
        faces.append(finder.census(frame))
        size = (frame.shape[1], frame.shape[0])
        characters = [face for face in faces[-1] if face.box.area >= _least(faces[-1][0].box, size, config)]
        counts.append(len(characters))
        if len(counts) >= _CROWDED_LOOKS and min(counts[-_CROWDED_LOOKS:]) > config.character.max_people:
            break
        if silhouettes is not None:
            beside |= silhouettes.beside(frame, characters)
    people = max(map(min, counts, counts[1:]), default=counts[0])
    content = (0, 0, *size) if reader.transparent else bars.content()
    return Looks(times_s, faces, size, content, edges, people, None if silhouettes is None else beside)


def people_of(
    looks: Looks, canonical: CanonicalFace, config: CurationConfig, chosen: Sequence[float] | None
) -> list[Person]:
    """Those to follow, in reading order: the one in the box ``chosen``, else each, or the main character."""
    if not (config.character.each or chosen):
        cast = find_cast(looks.times_s, looks.faces)
        own = {look: face for look, face in enumerate(cast.main) if face is not None}
        return [_person(own, cast.tracks, looks, canonical, config, alone=True)] if own else []
    tracks = _joined(_linked(looks.faces))
    if not tracks:
        return []
    people = [
        _person(own, [other for other in tracks if other is not own], looks, canonical, config)
        for own in (_chosen(tracks, chosen, looks.size) if chosen else _large(tracks, looks.size, config))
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
    looks: Looks,
    canonical: CanonicalFace,
    config: CurationConfig,
    alone: bool = False,
) -> Person:
    """If the person must be ``alone`` in the picture, second characters cost their frames. Otherwise they are avoided."""
    main = [own.get(look) for look in range(len(looks.faces))]
    others = [[face for face in present if face is not mine] for mine, present in zip(main, looks.faces, strict=True)]
    cast, face = Cast(looks.times_s, main, others, rest), _usual(own)
    aside = bystanders(cast, looks.size, canonical, config.bystanders)
    real = without(cast, aside)
    least = _least(face, looks.size, config)
    # What is seen only once is more often a hand or a pattern than a face. Somebody who is never seen together with this
    # person is more often the same one, who has moved.
    sure = [track for track in real.tracks if len(track) > 1 and track.keys() & own.keys()]
    large = {id(track) for track in sure if max(face.box.area for face in track.values()) >= least}
    neighbours = tuple(Neighbour(track, id(track) in large) for track in real.tracks)
    # A poster counts, too: someone in another panel may sit very still.
    staying = [_usual(track) for track in rest if 2 * len(track.keys() & own.keys()) >= len(own)]
    panel = panel_of(looks.edges, face, [box for box in staying if box.area >= least], looks.content)
    contest = contested(real, looks.content[2] * looks.content[3], config.character) & alone
    census = Census(cast, panel, contest, looks.size, aside, _inset(looks.edges, cast, panel))
    if looks.beside is None:
        return Person(face, census, neighbours, None)
    silhouettes = {look: looks.beside.get(id(seen), ()) for look, seen in own.items()}
    return Person(face, census, neighbours, lasting(silhouettes, panel))


def _joined(tracks: list[dict[int, Face]]) -> list[dict[int, Face]]:
    """``tracks``, with those joined that go on where another one was lost. The one with most area comes first."""
    people: list[dict[int, Face]] = []
    for track in tracks:
        first = min(track)
        before = [each for each in people if max(each) < first and _same_place(each[max(each)].box, track[first].box)]
        if before:
            max(before, key=max).update(track)
        else:
            people.append(dict(track))
    return sorted(people, key=lambda each: -sum(face.box.area * face.score for face in each.values()))


def _same_place(before: Box, after: Box) -> bool:
    """Also after a quick move of the head, or a faint cut. Following the face tells these two apart."""
    return math.dist(before.centre, after.centre) <= max(before.height, after.height)


def _large(tracks: list[dict[int, Face]], size: tuple[int, int], config: CurationConfig) -> list[dict[int, Face]]:
    """The first of ``tracks``, and those that are characters beside it in more than one census frame."""
    least = _least(_usual(tracks[0]), size, config)
    return [tracks[0], *(track for track in tracks[1:] if len(track) > 1 and _usual(track).area >= least)]


def _chosen(tracks: list[dict[int, Face]], box: Sequence[float], size: tuple[int, int]) -> list[dict[int, Face]]:
    """The track that fills ``box`` most, if any is in it. The box is in px, or in shares of the frame if it ends within 1."""
    area = Box(*(np.array(box) * (np.tile(size, 2) if max(box) <= 1 else 1)).tolist())
    weights = [sum(face.box.iou(area) for face in track.values() if area.holds(face.box.centre)) for track in tracks]
    return [tracks[int(np.argmax(weights))]] if max(weights) > 0 else []


def _in_reading_order(people: list[Person]) -> list[Person]:
    rows: list[list[Person]] = []
    for person in sorted(people, key=lambda each: each.face.centre[1]):
        if rows and person.face.y0 < rows[-1][0].face.y1 + rows[-1][0].face.height / 2:
            rows[-1].append(person)
        else:
            rows.append([person])
    return [person for row in rows for person in sorted(row, key=lambda each: each.face.centre[0])]


def _usual(track: Faces) -> Box:
    return Box(*np.median(corners([face.box for face in track.values()]), axis=0).tolist())


def _least(main: Box, size: tuple[int, int], config: CurationConfig) -> float:
    """The area in px² from which a face beside ``main`` is a character."""
    character = config.character
    return min(character.second_face_frame_share * size[0] * size[1], character.second_face_area * main.area)
