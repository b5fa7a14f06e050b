"""Footage with sidecar files, and the steps of a build that read them."""

from pathlib import Path

import pyarrow.parquet as pq

from faceloom.builder.recipe import BuildRecipe
from faceloom.builder.sources.listing import is_given_manifest, list_footage
from faceloom.builder.steps.sidecars import SidecarFiles
from faceloom.curation.ledger import Decision
from faceloom.curation.manifest.clips import open_manifest
from faceloom.curation.manifest.survey import use_listing_cache
from faceloom.curation.rules.outcome import Kept, Rejected
from faceloom.exports.building.step import sync_existing_export
from faceloom.shards.decisions.sample_captions import SampleCaptions
from faceloom.shards.side_tables.captions import read_captions
from tests.curation.ledgers import write_whole_dataset
from tests.curation.manifest.footage_trees import pack, write

NEW = BuildRecipe().make_config().beside
AWKWARD = '=1+2 "a" \'b\' \\n {x} [red]|</script><img src=x onerror="window.taken=1">\r\n男の人\x1b\x07[2J\u2028# end'
AS_TEXT = '=1+2 "a" \'b\' \\n {x} [red]|</script><img src=x onerror="window.taken=1"> 男の人 [2J # end'


class Project:
    """Footage, and the steps of a build that concern what lies beside it. All its clips are kept."""

    def __init__(self, out, folder):
        self.folder, self.manifest, self.dataset = folder, out / "listed.parquet", out / "dataset"

    def write(self, files):
        for name, data in files.items():
            if isinstance(self.folder, Path):
                (self.folder / name).parent.mkdir(parents=True, exist_ok=True)
            (self.folder / name).write_bytes(data.encode() if isinstance(data, str) else data)

    def videos(self, *names):
        self.write({name: name for name in names})

    def list(self, footage=None, config=NEW):
        footage = footage or self.folder
        list_footage(footage, self.manifest)
        return SidecarFiles(
            footage, self.manifest, config, is_manifest=is_given_manifest(footage, ()), dataset=self.dataset
        )

    @property
    def clips(self):
        return next(open_manifest(self.manifest).blocks(100))

    def build(self, footage=None, config=NEW, seconds=5.0):
        """Returns what is printed."""
        neighbours = self.list(footage, config)
        if not self.dataset.exists():
            copy = Rejected("duplicate", 1, 0)
            rows = [Decision(c, copy if c.duplicate_of else Kept(), {"duration_s": seconds}) for c in self.clips]
            write_whole_dataset(self.dataset, [rows])
        neighbours.apply(self.dataset)
        return "\n".join([*sync_existing_export(self.dataset, None), *neighbours.format_lines()])

    @property
    def captions(self):
        found = read_captions(self.dataset, 0)
        return {clip.source_key: found[clip.clip_id].text for clip in self.clips if clip.clip_id in found}


def pack_in(page, files):
    marks = {name: chr(65 + at) * len(name.encode(page)) for at, name in enumerate(files)}
    data = pack("a.zip", {marks[name]: content for name, content in files.items()})
    for name, mark in marks.items():
        data = data.replace(mark.encode(), name.encode(page))
    return data


LISTING, BEGUN = BuildRecipe().make_config().listing, NEW.model_copy(update={"metadata": False})


class Published(Project):
    columns = ()

    def list(self, footage, config):
        with use_listing_cache() as survey:
            survey.captions = config.metadata
            self.notes = list_footage(footage, self.manifest, self.columns, LISTING)
            return SidecarFiles(
                footage, self.manifest, config, is_manifest=False, dataset=self.dataset, listing=LISTING
            )

    def read(self, files, given="", config=NEW):
        """The caption of each clip, and what is printed."""
        write(self.folder, files)
        told = self.build(self.folder / given if given else self.folder, config)
        found = SampleCaptions(self.dataset).read(0, pq.read_table(self.manifest).to_pylist())
        texts = [found[clip.clip_id].text if clip.clip_id in found else None for clip in self.clips]
        return texts, "\n".join([*self.notes, told])
