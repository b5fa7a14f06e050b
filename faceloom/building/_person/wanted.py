"""What ``--person`` asks for, as far as that can be checked before any work."""

import difflib
import os
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from pathlib import Path

import numpy as np
import pyarrow.parquet as pq

from faceloom.building._request import BuildRequest
from faceloom.curation.config import CurationConfig
from faceloom.errors import UserError
from faceloom.exports.plan import RECORD, read_record
from faceloom.exports.targets import CAPTION
from faceloom.host._commands import quote_path
from faceloom.host._plural import pluralize
from faceloom.managing._people.names import ALL_PEOPLE, normalise_person_name
from faceloom.managing._people.photos import EmbeddedPhoto, list_photo_files, needs_download, read_photos
from faceloom.shards._decisions.decisions import list_active_decisions, read_decisions
from faceloom.shards._side_tables.people import read_people
from faceloom.shards._side_tables.reviewed_people import revert_review

_GENEROUS = 1.1
"""A face is skipped at this multiple of the distance at which two photos show two people."""
_MOST_TURN_DEG = 40
"""A face in profile is as far from the same face from the front as from somebody else's."""


def inherit_export_target(request: BuildRequest) -> BuildRequest:
    """``request`` for the trainer of the build's export, if it changes who is chosen. Else that would keep the others."""
    if not request.person or request.target or not (request.export / RECORD).is_file():
        return request
    record = read_record(request.export)
    by_build = (record.caption, record.where, record.fps, record.pairs) == (CAPTION, None, None, None)
    return replace(request, target=record.trainer) if by_build else request


def suggest_new_build(request: BuildRequest) -> str:
    """The remedy if this build cannot serve."""
    return f"build into a new folder, with --reuse {quote_path(request.out)}"


@dataclass(frozen=True)
class PersonQuery:
    """The people of a ``request``: by ``ids``, by ``names`` as in ``person_name``, and by the ``photos`` of each."""

    request: BuildRequest
    ids: Sequence[str] = ()
    names: Sequence[str] = ()
    photos: Mapping[Path, Sequence[EmbeddedPhoto]] = field(default_factory=dict)
    """By file or folder, without those that show somebody else."""
    faces: Mapping[str, np.ndarray] = field(default_factory=dict)
    """The embeddings of all photos, by their sha256."""
    skips_at: float | None = None
    """If this request begins a build that skips other people: at which distance."""
    notes: Sequence[str] = ()
    given: Sequence[str] = ()
    """The names that are a reviewer's, and not of the user's list."""

    @classmethod
    def from_request(
        cls, request: BuildRequest, config: CurationConfig, manifest: Path, reused: Sequence[Path], *, downloads: bool
    ) -> "PersonQuery":
        """Look up what ``request`` names: in ``manifest``, among the people of its dataset or the ``reused`` one, or on disk.

        Without ``downloads``, photos are read only if the networks are here. Raises :class:`UserError`.
        """
        is_new = request.read_stored_settings() is None
        if is_new and config.people.photos:
            raise UserError("people.photos is set by --person; give the photos to that")
        if not request.person:
            return cls(request)
        if ALL_PEOPLE in request.person:
            _check_everybody(request, config)
            return cls(request)
        if not config.people.find:
            remedy = (
                "leave people.find, character.each and run.store_analysis on" if is_new else suggest_new_build(request)
            )
            raise UserError(f"--person needs people.find, which this build does not have; {remedy}")
        ids, names, given, paths = _sorted(request, manifest, reused)
        files = {path: list_photo_files(path) for path in paths}
        if not files:
            return cls(request, ids, names, given=given)
        if not downloads and needs_download(config.people.model):
            return cls(request, notes=["note: the photos are checked when the build has fetched its networks"])
        read, apart = read_photos([file for some in files.values() for file in some], config.people.model)
        by_path = {photo.path: photo for photo in read}
        photos = {path: _of_one_person(path, [by_path[file] for file in some], apart) for path, some in files.items()}
        unused = [(by_path[file], path) for path in files for file in files[path] if by_path[file] not in photos[path]]
        notes = [describe_unused_photo(*each) for each in unused]
        limit = config.people.max_photo_distance
        if "max_photo_distance" not in config.people.model_fields_set:
            limit = round(_GENEROUS * apart, 2)
        skips_at = limit if is_new and not (ids or names or given) else None
        faces = {photo.sha256: photo.embedding for photo in read}
        return cls(request, ids, names, photos, faces, skips_at, notes, given)

    def apply_to_config(self, config: CurationConfig) -> CurationConfig:
        """``config`` with the photos of a build that skips other people, if this request has them."""
        begins = {"photos": tuple(sorted(self.faces)), "max_photo_distance": self.skips_at}
        people = config.people.model_copy(update=begins if self.skips_at else {})
        if not people.photos or not self.faces.keys() >= set(people.photos):
            return config
        people._faces = tuple(tuple(self.faces[photo].tolist()) for photo in people.photos)
        return config.model_copy(update={"people": people})

    def refuse_without_photos(self, config: CurationConfig) -> None:
        """Raise :class:`UserError` if curating with the fitted ``config`` needs photos that were not given."""
        if config.people.photos and not config.people._faces:
            photos = pluralize(len(config.people.photos), "photo")
            raise UserError(
                f"{self.request.out} was begun with {photos}, of which it keeps nothing, and skips other people; to go on, "
                f"give the same to --person again; for somebody else, {suggest_new_build(self.request)}"
            )

    def describe(self, config: CurationConfig) -> str:
        """For the plan."""
        skipped = "; faces that are far from the photos are skipped" if config.people.photos else ""
        return ", ".join(map(str, self.request.person)) + skipped


def describe_unused_photo(photo: EmbeddedPhoto, folder: Path) -> str:
    """What the user is told of a ``photo`` that does not count."""
    if photo.turn_deg > _MOST_TURN_DEG:
        return f"note: {photo.path} shows the face from the side, and does not count"
    return f"note: {photo.path} seems to show somebody else than the other photos in {folder}, and does not count"


def _check_everybody(request: BuildRequest, config: CurationConfig) -> None:
    if len(request.person) > 1:
        raise UserError(f"--person {ALL_PEOPLE} takes everybody; give it alone")
    if config.people.photos:
        raise UserError(
            f"{request.out} was begun with photos, and has skipped other people; {suggest_new_build(request)}"
        )


def _sorted(
    request: BuildRequest, manifest: Path, reused: Sequence[Path]
) -> tuple[list[str], list[str], list[str], list[Path]]:
    """The ids, the list's names, the reviewers' names and the paths among ``request.person``.

    A name comes first: footage often lies in folders by name.
    """
    listed = pq.read_table(manifest, columns=["dataset", "person_id"]).drop_null()
    listed = listed.group_by(listed.column_names).aggregate([])
    known_names = {f"{row['dataset']}/{row['person_id']}": row["person_id"] for row in listed.to_pylist()}
    known_ids = set(_known_ids(request.dataset, reused))
    known_given = set(_given_names(request.dataset, reused))
    ids = []
    names = []
    given = []
    paths = []
    for who in dict.fromkeys(request.person):
        if isinstance(who, str) and normalise_person_name(who) in known_given:
            given.append(normalise_person_name(who))
            continue
        path = Path(os.path.expanduser(who))  # noqa: PTH111 - leaves an unknown ~name as it is
        meant = [who] if who in known_names else sorted(full for full, name in known_names.items() if name == who)
        if len(meant) > 1:
            raise UserError(
                f"--person {who}: several datasets have this name; give one of {', '.join(map(str, meant))}"
            )
        if meant:
            names.append(str(meant[0]))
        elif isinstance(who, str) and who.lower() in known_ids:
            ids.append(who.lower())
        elif who and os.path.exists(path):  # noqa: PTH110 - raises nothing on a closed folder
            paths.append(path)
        else:
            raise _unknown(request, str(who), [*known_names.values(), *known_given, *known_ids], bool(known_ids))
    return ids, names, given, paths


def _known_ids(dataset: Path, reused: Sequence[Path]) -> Iterator[str]:
    for root in (dataset, *reused):
        people = read_people(root)
        for view in (people, revert_review(people)):  # an id that was merged away still finds its person
            yield from view["person"].unique().to_pylist()


def _given_names(dataset: Path, reused: Sequence[Path]) -> Iterator[str]:
    for root in (dataset, *reused):
        named = (each.text for each in list_active_decisions(read_decisions(root)) if each.action == "name")
        yield from filter(None, (normalise_person_name(text or "") for text in named))


def _unknown(request: BuildRequest, who: str, known: Sequence[str], has_people: bool) -> UserError:
    if "://" in who:
        return UserError(f"--person {who}: photos must be on this machine; download it first")
    by_lower = {each.lower(): each for each in known}
    remedy = "give a photo, or a folder of photos"
    if nearest := difflib.get_close_matches(who.lower(), by_lower, n=1):
        remedy = f"the nearest is {by_lower[nearest[0]]}"
    elif has_people:
        remedy += f", or list the people: faceloom people {quote_path(request.dataset)}"
    return UserError(f"--person {who}: there is no such file, name in the list of clips, or person's id; {remedy}")


def _of_one_person(folder: Path, photos: Sequence[EmbeddedPhoto], apart: float) -> list[EmbeddedPhoto]:
    """Those ``photos`` from the front that are within ``apart`` of the most typical.

    Raises :class:`UserError` unless most are.
    """
    if not (photos := [photo for photo in photos if photo.turn_deg <= _MOST_TURN_DEG]):
        raise UserError(f"--person {folder}: the face is turned too far to be recognised; give a photo from the front")
    faces = np.array([photo.embedding for photo in photos])
    typical = faces[np.argmin([np.linalg.norm(faces - face, axis=1).sum() for face in faces])]
    own = [photo for photo in photos if np.linalg.norm(photo.embedding - typical) <= apart]
    if 2 * len(own) <= len(photos):
        other = next(photo for photo in photos if photo not in own)
        raise UserError(
            f"--person {folder}: the photos seem to show several people, such as {own[0].path.name} and "
            f"{other.path.name}; give each person a folder and a --person of their own"
        )
    return own
