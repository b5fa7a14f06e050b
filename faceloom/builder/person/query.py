"""Parse and check the values of ``--person`` before any footage is processed.

A value is a person's id, a name from the list of videos, a name that a reviewer gave, a photo or folder of photos, or
the keyword for everybody. The embeddings of the photos are never stored, so a build that skips other faces needs the
photos again whenever it processes more footage.
"""

import difflib
import os
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path

import numpy as np
import pyarrow.parquet as pq

from faceloom.builder.request import BuildRequest
from faceloom.curation.config import CurationConfig
from faceloom.errors import UserError
from faceloom.host.messages.commands import quote_path
from faceloom.host.messages.plural import pluralize
from faceloom.people.names import ALL_PEOPLE, normalise_person_name
from faceloom.people.photos import EmbeddedPhoto, list_photo_files, needs_download, read_photos
from faceloom.shards.decisions.decisions import list_active_decisions, read_decisions
from faceloom.shards.side_tables.people import get_former_face_tracks, has_person_choice, read_people
from faceloom.shards.side_tables.reviewed_people import revert_review

_SKIP_DISTANCE_FACTOR = 1.1
"""By default, a face is skipped beyond this multiple of the distance at which two photos count as different people."""
_MAX_TURN_DEG = 40
"""Photos whose face is turned further are ignored.

The embedding of a profile is as far from the same face seen from the front as it is from a stranger's.
"""


def suggest_new_build(request: BuildRequest) -> str:
    """Return the advice to start a new build that reuses this one."""
    return f"build into a new folder, with --reuse {quote_path(request.out)}"


@dataclass(frozen=True)
class PersonQuery:
    """The people whom ``--person`` asks for.

    Attributes:
        ids: The people who are specified by id.
        names: The names from the list of videos, in the form ``dataset/name`` of the column ``person_name``.
        notes: Messages for the user about the photos.
    """

    request: BuildRequest
    ids: Sequence[str] = ()
    names: Sequence[str] = ()
    photos: Mapping[Path, Sequence[EmbeddedPhoto]] = field(default_factory=dict)
    """The usable photos by the file or folder that the user passed. Profiles and photos of somebody else are excluded."""
    faces: Mapping[str, np.ndarray] = field(default_factory=dict)
    """The face embedding of every photo that was read, by the photo's SHA-256."""
    skips_at: float | None = None
    """The embedding distance beyond which faces are skipped, if this request begins a build that skips. Otherwise None."""
    notes: Sequence[str] = ()
    reviewer_names: Sequence[str] = ()
    """The names that a reviewer assigned, as opposed to those from the list of videos."""

    @classmethod
    def from_request(
        cls, request: BuildRequest, config: CurationConfig, manifest: Path, reused: Sequence[Path], *, downloads: bool
    ) -> "PersonQuery":
        """Resolve the values of ``--person`` to ids, names and embedded photos.

        Args:
            manifest: The build's manifest, in which names are looked up.
            reused: The datasets of ``--reuse``. Ids and reviewers' names are looked up there, and in the build's own.
            downloads: Whether models may be downloaded. If not, and one is missing, the query holds only a note.

        Raises:
            UserError: If a value is unknown or ambiguous, a photo is unusable, or the build's settings conflict.
        """
        is_new = request.read_stored_settings() is None
        if is_new and config.people.photos:
            raise UserError("people.photos cannot be set directly; pass the photos to --person")
        if not request.person:
            if is_new and not config.people.find:
                _refuse_losing_choice(reused)
            return cls(request)
        if ALL_PEOPLE in request.person:
            _check_all_people_option(request, config)
            return cls(request)

        # This setting clusters the faces into people.
        if not config.people.find:
            remedy = (
                "keep people.find, character.each and run.store_analysis enabled"
                if is_new
                else suggest_new_build(request)
            )
            raise UserError(f"--person requires people.find, which is off in this build; {remedy}")

        ids, names, reviewer_names, photo_paths = _classify_person_values(request, manifest, reused)
        files_by_path = {path: list_photo_files(path) for path in photo_paths}
        if not files_by_path:
            return cls(request, ids, names, reviewer_names=reviewer_names)
        if not downloads and needs_download(config.people.model):
            return cls(request, notes=["note: the photos will be checked once the build has downloaded its models"])

        # ``stranger_distance`` is the embedding distance beyond which two photos show different people.
        embedded_photos, stranger_distance = read_photos(
            [file for photo_files in files_by_path.values() for file in photo_files], config.people.model
        )
        photo_by_file = {photo.path: photo for photo in embedded_photos}
        photos = {
            path: _select_photos_of_one_person(path, [photo_by_file[file] for file in photo_files], stranger_distance)
            for path, photo_files in files_by_path.items()
        }
        unused_photos = [
            (photo_by_file[file], path)
            for path in files_by_path
            for file in files_by_path[path]
            if photo_by_file[file] not in photos[path]
        ]
        notes = [describe_unused_photo(*photo_and_path) for photo_and_path in unused_photos]

        # A limit that the user has set wins, even None, which turns skipping off. Ids and names also turn it off,
        # because the people whom they mean need not resemble the photos.
        max_distance = config.people.max_photo_distance
        if "max_photo_distance" not in config.people.model_fields_set:
            max_distance = round(_SKIP_DISTANCE_FACTOR * stranger_distance, 2)
        skips_at = max_distance if is_new and not (ids or names or reviewer_names) else None
        faces = {photo.sha256: photo.embedding for photo in embedded_photos}
        return cls(request, ids, names, photos, faces, skips_at, notes, reviewer_names)

    def apply_to_config(self, config: CurationConfig) -> CurationConfig:
        """Return the configuration with the photos by which the build skips other people, including their embeddings.

        It is returned unchanged if the build does not skip, or if this query lacks any of the build's photos.
        """
        skip_settings = {"photos": tuple(sorted(self.faces)), "max_photo_distance": self.skips_at}
        people = config.people.model_copy(update=skip_settings if self.skips_at else {})
        if not people.photos or not self.faces.keys() >= set(people.photos):
            return config

        people = people.with_faces(tuple(tuple(self.faces[photo].tolist()) for photo in people.photos))
        return config.model_copy(update={"people": people})

    def refuse_without_photos(self, config: CurationConfig) -> None:
        """Raise :class:`UserError` if the build was begun with photos that were not passed again.

        Args:
            config: The result of :meth:`apply_to_config`.
        """
        if config.people.photos and not config.people.faces:
            photos_text = pluralize(len(config.people.photos), "photo")
            raise UserError(
                f"{self.request.out} was started with {photos_text} and skips other people, but photos are not "
                "stored; to continue, pass the same ones to --person again; for a different person, "
                f"{suggest_new_build(self.request)}"
            )

    def describe(self, config: CurationConfig) -> str:
        """Describe the query in one line for the build's plan."""
        skip_text = "; faces that do not resemble the photos are skipped" if config.people.photos else ""
        return ", ".join(map(str, self.request.person)) + skip_text


def describe_unused_photo(photo: EmbeddedPhoto, folder: Path) -> str:
    """Return the note for a photo that is ignored, because it shows a profile or else seems to show another person."""
    if photo.turn_deg > _MAX_TURN_DEG:
        return f"note: {photo.path} was ignored, because it shows the face from the side"
    return (
        f"note: {photo.path} was ignored, because it seems to show a different person from the other photos in {folder}"
    )


def _refuse_losing_choice(reused: Sequence[Path]) -> None:
    """Raise :class:`UserError` if a reused dataset has chosen people, whom a build without clustering cannot inherit."""
    for root in reused:
        if has_person_choice(read_people(root, ["chosen"])):
            raise UserError(
                f"{root} is limited to selected people, which requires people.find; keep that setting enabled, or pass "
                f"--person {ALL_PEOPLE} to use everybody"
            )


def _check_all_people_option(request: BuildRequest, config: CurationConfig) -> None:
    """Raise :class:`UserError` if the keyword for everybody comes with other values, or the build has skipped people."""
    if len(request.person) > 1:
        raise UserError(f"--person {ALL_PEOPLE} selects everybody, so it cannot be combined with another --person")
    if config.people.photos:
        raise UserError(
            f"{request.out} was started with photos, and skipped all other people; {suggest_new_build(request)}"
        )


def _classify_person_values(
    request: BuildRequest, manifest: Path, reused: Sequence[Path]
) -> tuple[list[str], list[str], list[str], list[Path]]:
    """Sort the values of ``--person`` into ids, names from the list of videos, reviewers' names and paths of photos.

    A value is tried as a name before it is tried as a path, because footage often lies in folders named after people.

    Raises:
        UserError: If a value is none of these, or a name occurs in several datasets of the list.
    """
    # In the manifest, ``person_id`` is the user's own name for a person, and ``dataset`` labels the collection that a
    # video comes from. A name may be given with or without that prefix.
    manifest_people = pq.read_table(manifest, columns=["dataset", "person_id"]).drop_null()
    manifest_people = manifest_people.group_by(manifest_people.column_names).aggregate([])
    known_names = {f"{row['dataset']}/{row['person_id']}": row["person_id"] for row in manifest_people.to_pylist()}
    known_ids = set(_iter_known_ids(request.dataset, reused))
    known_reviewer_names = set(_iter_reviewer_names(request.dataset, reused))
    ids = []
    names = []
    reviewer_names = []
    photo_paths = []
    for value in dict.fromkeys(request.person):
        if isinstance(value, str) and normalise_person_name(value) in known_reviewer_names:
            reviewer_names.append(normalise_person_name(value))
            continue
        path = Path(os.path.expanduser(value))  # noqa: PTH111 - leaves an unknown ~name as it is
        matching_names = (
            [value]
            if value in known_names
            else sorted(full_name for full_name, name in known_names.items() if name == value)
        )
        if len(matching_names) > 1:
            raise UserError(
                f"--person {value}: this name occurs in several datasets; pass one of "
                f"{', '.join(map(str, matching_names))}"
            )
        if matching_names:
            names.append(str(matching_names[0]))
        elif isinstance(value, str) and value.lower() in known_ids:
            ids.append(value.lower())
        elif value and os.path.exists(path):  # noqa: PTH110 - raises nothing on a closed folder
            photo_paths.append(path)
        else:
            raise _make_unknown_person_error(
                request, str(value), [*known_names.values(), *known_reviewer_names, *known_ids], bool(known_ids)
            )
    return ids, names, reviewer_names, photo_paths


def _iter_known_ids(dataset: Path, reused: Sequence[Path]) -> Iterator[str]:
    """Yield the person ids of the build's dataset and the reused ones, with repetitions."""
    for root in (dataset, *reused):
        people = read_people(root)
        # Include the ids from before the review, because an id that was merged away still finds its person.
        for people_table in (people, revert_review(people)):
            yield from people_table["person"].unique().to_pylist()
        yield from get_former_face_tracks(people) or ()


def _iter_reviewer_names(dataset: Path, reused: Sequence[Path]) -> Iterator[str]:
    """Yield the normalised names that reviewers have assigned in the build's dataset and the reused ones."""
    for root in (dataset, *reused):
        name_texts = (
            decision.text for decision in list_active_decisions(read_decisions(root)) if decision.action == "name"
        )
        yield from filter(None, (normalise_person_name(text or "") for text in name_texts))


def _make_unknown_person_error(
    request: BuildRequest, value: str, known_values: Sequence[str], has_people: bool
) -> UserError:
    """Create the error for a value of ``--person`` that matches nothing, suggesting a similar name or id if there is one."""
    if "://" in value:
        return UserError(f"--person {value}: photos must be local files; download it first")
    known_by_lower_case = {known_value.lower(): known_value for known_value in known_values}
    remedy = "pass a photo, or a folder of photos"
    if close_matches := difflib.get_close_matches(value.lower(), known_by_lower_case, n=1):
        remedy = f"the closest match is {known_by_lower_case[close_matches[0]]}"
    elif has_people:
        remedy += f", or list the people with: faceloom people {quote_path(request.dataset)}"
    return UserError(f"--person {value}: this is not a file, a name in your list of videos, or a person's id; {remedy}")


def _select_photos_of_one_person(
    folder: Path, photos: Sequence[EmbeddedPhoto], stranger_distance: float
) -> list[EmbeddedPhoto]:
    """Return the photos that are not profiles and lie within ``stranger_distance`` of the most typical one.

    Raises:
        UserError: If all photos are profiles, or if no more than half of the remaining photos are that close.
    """
    if not (photos := [photo for photo in photos if photo.turn_deg <= _MAX_TURN_DEG]):
        raise UserError(
            f"--person {folder}: the face is turned too far to be recognised; pass a photo taken from the front"
        )
    embeddings = np.array([photo.embedding for photo in photos])
    medoid = embeddings[np.argmin([np.linalg.norm(embeddings - embedding, axis=1).sum() for embedding in embeddings])]
    matching_photos = [photo for photo in photos if np.linalg.norm(photo.embedding - medoid) <= stranger_distance]
    if 2 * len(matching_photos) <= len(photos):
        outlier = next(photo for photo in photos if photo not in matching_photos)
        raise UserError(
            f"--person {folder}: the photos seem to show several people, such as {matching_photos[0].path.name} and "
            f"{outlier.path.name}; use a separate folder and a separate --person for each"
        )
    return matching_photos
