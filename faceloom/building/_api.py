"""``faceloom.build``: the command as a function."""

from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Any, overload

from faceloom.building._request import BuildRequest
from faceloom.building._result import BuildResult
from faceloom.building._run import BuildRunner
from faceloom.curation.measure.base import Measure
from faceloom.errors import UserError
from faceloom.runtime._calls import api_call_context, expand_path, format_overrides, list_paths
from faceloom.shards._selecting.selection import parse_sample_quota
from faceloom.storage.location import local_path

if TYPE_CHECKING:
    from faceloom.building.budget import Budget


@overload
def build(
    footage: str | Path | Sequence[str | Path], out: str | Path, *, sample: None = None, **options: Any
) -> BuildResult: ...
@overload
def build(footage: str | Path | Sequence[str | Path], out: str | Path, *, sample: int, **options: Any) -> "Budget": ...
def build(  # type: ignore[misc]  # the overloads leave the other arguments to this signature
    footage: str | Path | Sequence[str | Path],
    out: str | Path,
    *,
    target: str | None = None,
    person: str | Path | Sequence[str | Path] = (),
    caption: str | None = None,
    trigger: str | None = None,
    captioner: str | Path | None = None,
    config: str | Path | None = None,
    settings: Mapping[str, object] | None = None,
    measures: Sequence[str | Measure | type[Measure]] = (),
    frames: int | Sequence[int] | str | None = None,
    size: str | None = None,
    framing: str | None = None,
    fps: int | None = None,
    control: str | Sequence[str] | None = None,
    stills: int | None = None,
    pairs: str | Path | None = None,
    columns: Mapping[str, str] | None = None,
    address: str | None = None,
    max_per_person: str | None = None,
    max_per_source: str | None = None,
    take: str | None = None,
    seed: int | None = None,
    other_voices: bool = False,
    voice_references: bool = False,
    silent_share: float | None = None,
    limit: int | None = None,
    sample: int | None = None,
    reuse: str | Path | Sequence[str | Path] | None = None,
    retry_failed: bool = False,
    quiet: bool = False,
    repair: bool = False,
    restore: str | Sequence[str] = (),
) -> "BuildResult | Budget":
    """Turn ``footage`` into a dataset in the folder ``out``, with an audit page. The same call resumes and adds new footage.

    ``footage`` is a video, folder, archive, list of clips or manifest, local or remote, or a list of several manifests.
    Without ``target``, the samples have landmarks, RAFT flow and SigLIP face tokens. With one, such as ``"musubi"``, clips
    of ``frames`` frames are exported for that trainer instead, by ``size`` and ``framing`` as in the command; Wan-Animate 2
    also needs ``pairs``. With several ``frames``, such as ``[49, 81]``, or with ``"auto"``, each shot is filled with the
    longest clips that fit.

    ``config`` is a YAML file or a packaged config, and ``settings`` override it: ``{"motion.max_yaw_deg": 35}``. ``columns``
    says what the columns of a list mean, as ``--column`` does: ``{"cue": "start", "take_time": "label"}``. ``measures`` are
    filters of your own (:class:`Measure`), or what ``--measure`` takes. Progress goes to standard error, unless ``quiet``.

    ``person`` keeps only these people in exports and training. Each is a photo, a folder of photos of one person, a name from
    the list of clips, or a person's id. The choice stays until another is made; ``"all"`` takes it back.

    ``stills`` adds up to so many pictures of each person to the export: the photos in ``footage`` first, then frames of its
    videos. The number stays until another is given.

    A clip without a caption of your own is described by ``captioner``, else gets ``caption``, else is described from what was
    measured. ``captioner`` is a vision-language model's folder, its id on the Hugging Face hub, or the address of a server.
    ``trigger`` is put before every caption. These three stay until they are given again; ``""`` takes one back.

    ``max_per_person``, ``max_per_source`` and ``take`` limit the export to amounts such as ``"10min"`` or ``"200samples"``,
    chosen by ``seed``. With ``other_voices``, a model that trains on audio also gets listeners, and people who speak at once.
    With ``voice_references``, each clip for ``"ltx2"`` or ``"musubi:h3"`` comes with its person's voice from another clip.
    ``silent_share`` is the largest share of clips in which the person is silent or listens, for targets with audio.

    ``fps`` is the rate of the targets ``"webdataset"`` and ``"folder"``. With ``control="landmarks"``, each clip comes with
    a video of its drawn landmarks.

    ``limit`` builds only the first so many clips of ``footage``; a later call without it goes on with the rest. ``sample``
    builds nothing: it decides so many clips or pieces, drawn at random, and returns an estimate for all that are left, with
    ``samples``, ``cpu_hours``, ``gpu_hours`` and ``storage_gb``.

    ``reuse`` is the ``out`` of an earlier build, or a list of them. Only what they lack is analysed, and their decisions
    and takedowns hold.

    A file that has changed is decided again; with ``retry_failed``, so are the clips that have failed. A block with a
    missing or shortened file is made again; ``repair`` reads all blocks and the export to find other damage.
    ``restore`` brings back the samples that these sources, by key, had before their files were overwritten.

    The work runs on the Ray cluster that this process is connected to, else on the one at ``address``, else on a new one on
    this machine. A connection that this call makes ends with it. Raises :class:`faceloom.errors.UserError` with the cause and
    the remedy.
    """
    for name, given, least in (("limit", limit, 1), ("sample", sample, 2)):
        if given is not None and (type(given) is not int or given < least):
            raise UserError(f"{name}={given!r}: give a number of clips, at least {least}")
    if fps is not None and (type(fps) is not int or not 1 <= fps <= 120):
        raise UserError(f"fps={fps!r}: give a whole number from 1 to 120")
    if not (paths := list(map(expand_path, list_paths(footage)))):
        raise UserError("footage is empty; give a video, a folder of videos, a list of clips or manifests")
    request = BuildRequest(
        footage=paths[0],
        more_footage=paths[1:],
        out=expand_path(out),
        target=target,
        person=list_paths(person),
        caption=caption,
        trigger=trigger,
        captioner=captioner,
        config=None if config is None else str(expand_path(config)),
        overrides=format_overrides(settings),
        frames=frames,
        size=size,
        framing=framing,
        stills=stills,
        selection=parse_sample_quota(max_per_person, max_per_source, take, seed),
        other_voices=other_voices,
        voice_references=voice_references,
        fps=fps,
        control=control,
        silent_share=silent_share,
        limit=limit,
        retry_failed=retry_failed,
        repair=repair,
        restore=[restore] if isinstance(restore, str) else restore,
        reuse=list(map(expand_path, list_paths(reuse))),
        pairs=None if pairs is None else local_path(expand_path(pairs)),
        address=address,
        measures=[measures] if isinstance(measures, str | Measure | type) else list(measures),
        columns=[f"{heading}={meaning}" for heading, meaning in (columns or {}).items()],
    )
    with api_call_context(quiet) as console:
        job = BuildRunner(request, console)
        return job.run() if sample is None else job.estimate(sample)
