"""Ways to damage the stored analysis of a dataset."""

import shutil

from faceloom.curation.ledger import Decision
from faceloom.curation.manifest.clips import Clip
from faceloom.curation.rules.outcome import Rejected
from faceloom.shards.side_tables.analysis import write_analysis
from tests.shards.analysed import tables_of
from tests.takedown.datasets import decision

RECORD, CENSUS, TRACKS = (
    f"analysis/{name}" for name in ("part-00001.json", "census/part-00001.parquet", "tracks/part-00001.parquet")
)
ANNAS = "analysis/census/part-00000.parquet"
TEMPORARY = "analysis/census/.part-00001.parquet.0a1b2c3d.faceloom-tmp"


def span(name, t0_s, person=None, **fields):
    return Decision(
        Clip("set", name, f"/{name}", t0_s, t0_s + 9, person_id=person, **fields), Rejected("too_short", 1.0, 3.0)
    )


# Anna is named in block 0 only. Block 1 has more of her video, and block 2 a file with the same bytes.
BLOCKS = [
    [span("talk.mp4", 0, "anna"), decision("b")],
    [decision("c"), span("talk.mp4", 10, "bob")],
    [span("copy.mp4", 20, "bob", duplicate_of="talk.mp4"), span("talk.mp4", 30)],
    [decision("d"), decision("e")],
]


def flip(path):
    data = bytearray(path.read_bytes())
    data[len(data) // 2] ^= 1
    path.write_bytes(data)


def copy(source, target):
    def change(root):
        (root / target).parent.mkdir(exist_ok=True)
        shutil.copy(root / source, root / target)

    return change


def of_another_dataset(root):
    write_analysis(root, 1, [tables_of(BLOCKS[0][0].clip.clip_id)], b"does not match the ledger")


DAMAGE = {
    "flipped table": (lambda root: flip(root / CENSUS), [CENSUS], "sha256 differs"),
    "truncated table": (lambda root: (root / TRACKS).write_bytes(b"PAR1"), [TRACKS], "sha256 differs"),
    "missing table": (lambda root: (root / CENSUS).unlink(), [CENSUS], "is missing"),
    "flipped record": (lambda root: flip(root / RECORD), [RECORD], "part-00001.json"),
    "missing record": (lambda root: (root / RECORD).unlink(), [CENSUS, TRACKS], "no record"),
    "another block's record": (copy("analysis/part-00000.json", RECORD), [RECORD], "does not match the ledger"),
    "another block's table": (copy(ANNAS, name := "analysis/census/part-00003.parquet"), [name], "sha256 differs"),
    "another dataset's": (of_another_dataset, [RECORD], "does not match the ledger"),
    "unlisted table": (copy(ANNAS, name := "analysis/faces/part-00003.parquet"), [name], "no record"),
    "uncommitted": (copy(ANNAS, name := "analysis/census/part-00004.parquet"), [name], "no ledger fragment"),
    "temporary": (copy(ANNAS, TEMPORARY), [TEMPORARY], "interrupted write"),
}
