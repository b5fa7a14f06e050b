"""Write folders of archives, playlists and frames, and list them as a build does."""

import io
import tarfile
import zipfile
from pathlib import Path

import pyarrow.parquet as pq

from faceloom.builder.sources.listing import list_footage
from faceloom.builder.steps.sidecars import SidecarFiles
from faceloom.curation.manifest.listing_config import ListingConfig
from faceloom.curation.manifest.sidecar_config import BesideConfig
from faceloom.curation.manifest.stamps import read_stamps
from faceloom.curation.manifest.survey import use_listing_cache
from faceloom.shards.side_tables.sources import hash_sources
from faceloom.storage.location import location

ALL = ListingConfig(frames_fps=25)
MP4 = b"\0\0\0\x18ftypisom"
PLAYLIST = "#EXTM3U\n#EXT-X-TARGETDURATION:2\n#EXTINF:2,\n0.ts\n#EXTINF:2,\n1.ts\n#EXT-X-ENDLIST\n"
FRAMES = {f"take/{number:04}.png": "png" for number in range(16)}


def pack(name, content):
    """A dictionary becomes an archive."""
    if not isinstance(content, dict):
        return content.encode() if isinstance(content, str) else content
    out, files = io.BytesIO(), {member: pack(member, data) for member, data in content.items()}
    if name.endswith(".zip"):
        with zipfile.ZipFile(out, "w") as archive:
            for member, data in files.items():
                archive.writestr(member, data)
    else:
        with tarfile.open(fileobj=out, mode="w:gz" if name.endswith("gz") else "w") as archive:
            for member, data in files.items():
                info = tarfile.TarInfo(member)
                info.size = len(data)
                archive.addfile(info, io.BytesIO(data))
    return out.getvalue()


def write(folder, files):
    for name, content in files.items():
        if isinstance(folder, Path):
            (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).write_bytes(pack(name, content))
    return folder


class Listed:
    """What a build knows before it decodes anything."""

    def __init__(self, footage, tmp_path, listing=ALL, dataset=None, photos=False):
        manifest, beside = tmp_path / "listed.parquet", BesideConfig(metadata=False)
        with use_listing_cache(dataset) as survey:
            lines = list_footage(footage, manifest, (), listing, photos=photos)
            neighbours = SidecarFiles(footage, manifest, beside, is_manifest=False, listing=listing)
            self.rows = {row["source_key"]: row for row in pq.read_table(manifest).to_pylist()}
            self.stamps = dict(zip(self.rows, read_stamps(self.column("path").values()).tolist(), strict=True))
            survey.answers.store()
        self.told = "\n".join([*lines, *neighbours.format_lines()])
        files = dict(zip(*neighbours._captions.select(["source", "path"]).to_pydict().values(), strict=True))
        rows = pq.read_table(manifest)
        paths = zip(rows["source_key"].to_pylist(), map(files.get, hash_sources(rows).tolist()), strict=True)
        self.captions = {key: location(path).read_text() for key, path in paths if path}

    def column(self, name):
        return {key: row[name] for key, row in self.rows.items() if row[name]}

    def read(self, name="path"):
        return {key: location(path).read_text() for key, path in self.column(name).items()}
