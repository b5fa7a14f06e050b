"""What a build does with the files beside its videos: when it lists the footage, and when the samples are made."""

from collections import Counter
from collections.abc import Callable, Iterator
from pathlib import Path

import pyarrow.parquet as pq

from faceloom.building._neighbours.captions import Source, give_captions, read_caption
from faceloom.building._neighbours.downloads import add_details, read_details
from faceloom.building._neighbours.folders import CAPTION, DETAILS, SUBTITLES, Folders
from faceloom.building._neighbours.readings import Readings
from faceloom.building._neighbours.siblings import find_captions
from faceloom.building._neighbours.unused import ADVICE, Unused
from faceloom.curation.captions.store import Caption
from faceloom.curation.manifest._beside import BesideConfig
from faceloom.curation.manifest._listing import PLAIN, ListingConfig
from faceloom.curation.manifest.clips import open_manifest
from faceloom.host._plural import counted
from faceloom.shards._contents.clips import ClipTable
from faceloom.shards._format.leases import writing
from faceloom.shards._format.photos import is_photo

_OFF = "this build does not read it ({}=false, as in builds of earlier versions); build into a new --out, with --reuse"
_OF_MANIFEST = "a manifest is taken as it is; fill in its column licence, or give the folder"
_SECOND = "its video has another such file; keep one"
_APART = "this build reads no captions from a folder of their own; add --set listing.all_shapes=true"


class Neighbours:
    """The files beside the videos of ``footage``, which was listed as the local file ``manifest``.

    Unless the footage ``is_manifest`` itself, this adds the licences and addresses of downloads to ``manifest``. Raises
    :class:`UserError` if that cannot be read. What an earlier run into ``dataset`` has read is not read again.
    """

    def __init__(
        self,
        footage: Path,
        manifest: Path,
        config: BesideConfig,
        *,
        is_manifest: bool,
        dataset: Path | None = None,
        join: Callable[[], object] | None = None,
        listing: ListingConfig = PLAIN,
    ) -> None:
        self._config, self._folders = config, Folders(footage, listing)
        self._unused = Unused(self._folders)
        reads_details = config.downloads and not is_manifest
        self._details = Readings(dataset, "details", self._folders, read_details, join)
        self._texts = Readings(dataset, "captions", self._folders, read_caption, join)
        self._detailed: dict[Source, str] = {}
        if reads_details:
            add_details(manifest, self._folders, self._unused, self._details)
        self._manifest = open_manifest(manifest).file if is_manifest else manifest
        if is_manifest:
            self._folders.survey.open_archives_of(video for _, video in self._videos())
        self._captions: dict[Source, str | None] = {}
        self._notes: list[str] = []
        self.photo_captions: dict[Source, Caption | None] = {}
        """After :meth:`apply`: from the text file or the list; see :attr:`Captioned.of_photos`."""
        refused = {
            CAPTION: None if config.captions else _OFF.format("beside.captions"),
            DETAILS: None if reads_details else _OF_MANIFEST if config.downloads else _OFF.format("beside.downloads"),
            SUBTITLES[0]: ADVICE[SUBTITLES[0]],
        }
        apart = find_captions(self._folders, lambda: (video for _, video in self._videos()))
        for source, video in self._videos():
            found = {kind: self._folders.beside(video, kind) for kind in refused}
            for path in apart.get(video, ()):
                if not listing.all_shapes and not found[CAPTION]:
                    self._unused.refuse(path, _APART)
                elif path not in found[CAPTION]:
                    found[CAPTION].append(path)
            found[CAPTION] = [path for path in found[CAPTION] if path != str(footage.absolute())]  # a list of clips
            for kind, paths in found.items():
                for number, path in enumerate(paths):
                    if reason := refused[kind] or (_SECOND if number else None):
                        self._unused.refuse(path, reason)
                    else:
                        self._unused.use(path)
            if video.rpartition("/")[0] not in self._folders.unlisted:  # its caption would look deleted
                self._captions[source] = next(iter(found[CAPTION]), None)
            if reads_details and found[DETAILS]:
                self._detailed[source] = found[DETAILS][0]

    def plan_lines(self) -> Iterator[str]:
        """What can be said before any caption is read."""
        if photos := sum(is_photo(key) for _, key in self._captions):
            yield f"photos: {photos:,} of the clips; they give only stills, and no forecast counts them"
        kinds = Counter("photo" if is_photo(key) else "video" for (_, key), path in self._captions.items() if path)
        for kind, count in kinds.items() if self._config.captions else ():
            yield f"captions: {counted(count, f'{kind} has', f'{kind}s have', grouped=True)} a text file"
        yield from self.lines()

    def apply(self, dataset: Path) -> None:
        """Give the complete ``dataset`` the captions as they are now, and what listing has learnt."""
        self._folders.survey.answers.store()
        if self._detailed:
            self._store_details(dataset)
        if not self._config.captions:
            return
        done = give_captions(dataset, self._captions, self._unused, self._texts)
        self.photo_captions = done.of_photos
        if done.from_files:
            samples = counted(done.samples, "sample", grouped=True)
            self._notes.append(f"captions: from text files for {done.from_files:,} of {samples}")
        if done.of_long_videos:
            self._notes.append(
                f"note: {self._unused.some(done.of_long_videos)}: every sample of a long video gets this caption; "
                "check that it is true of each"
            )

    def add_captions(self, dataset: Path) -> None:
        """Give the captions that are found, and remove none: a build may have searched more folders."""
        give_captions(
            dataset, {source: path for source, path in self._captions.items() if path}, self._unused, self._texts
        )

    def lines(self) -> Iterator[str]:
        """What was used, and what was not."""
        yield from self._notes
        if unlisted := self._folders.unlisted:
            yield f"note: {min(unlisted)} cannot be listed, so the files beside its videos are not read; fix its permissions"
        yield from self._unused.lines(self._manifest)

    def _videos(self) -> Iterator[tuple[Source, str]]:
        """The source and the path of each clip."""
        with pq.ParquetFile(self._manifest) as file:
            for batch in file.iter_batches(columns=["dataset", "source_key", "path"]):
                for row in batch.to_pylist():
                    yield (row["dataset"], row["source_key"]), row["path"]

    def _store_details(self, dataset: Path) -> None:
        """Remember nothing of a video that was taken down."""
        with writing(dataset, "build", "build"):
            rows = ClipTable(dataset).read(["dataset", "source_key"])
            sources = zip(rows["dataset"].to_pylist(), rows["source_key"].to_pylist(), strict=True)
            self._details.store({self._detailed.get(source, "") for source in sources})
