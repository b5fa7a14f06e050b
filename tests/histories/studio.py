"""The real commands on a folder of tiny videos, with workers in this process that remember their results.

Every take shows the same man. Stand-ins give each take its own signature, and some
another person's embedding. For search, each take has an axis, and a phrase is its number.
A take's number is a grey patch in its frames, whatever the product believes.
"""

import io
import json
import pickle
import tarfile
from contextlib import redirect_stderr, redirect_stdout
from dataclasses import replace
from functools import cache, partial
from importlib import import_module
from pathlib import Path
from types import SimpleNamespace

import av
import numpy as np
import pyarrow as pa
import pyarrow.parquet as pq
import ray

import faceloom
from faceloom import cli
from faceloom.arrow.changed_columns import with_columns
from faceloom.builder.steps import audit_page
from faceloom.curation import run as curating
from faceloom.curation.execution.workers import FaceWork, FlowWork
from faceloom.curation.planning.lengths import LengthReader
from faceloom.exports.clips.extractor import ClipExtractor
from faceloom.exports.clips.videos import ClipVideoWriter
from faceloom.exports.runner import ExportRunner
from faceloom.features.columns.runner import MeasureRunner
from faceloom.features.search import embedding
from faceloom.shards.decisions.decisions import ReviewDecision, read_decisions, write_decisions
from faceloom.shards.decisions.places import get_face_span, read_sample_spans
from faceloom.shards.derivation import layer_runner
from faceloom.shards.side_tables.captions import with_labels
from faceloom.shards.side_tables.people import EMBEDDINGS_TABLE
from faceloom.storage.location import location
from faceloom.storage.transfers import StorageConfig
from faceloom.storage.whole_files import files_below, make_folder, write_atomic
from faceloom.video.config import SampleVideoConfig
from faceloom.video.files.length import read_local_duration_s
from faceloom.video.sample_video import encode_sample
from tests.demo_man import CLOSE_UP, man

TAKES = range(10)
OF_STRANGER = {2, 3, 6, 7}
SETTINGS = {
    "flow.model": "none",
    "face.encoder": "none",
    "run.block_clips": 2,
    "crop.max_upscale": 8,  # for stills
    "overlays.find": False,
    "edits.replays": False,  # takes run forwards and backwards
    "sample_video.preset": "ultrafast",
    "character.min_face_px": 40,
    "motion.max_roll_deg": 40,
}
EXPORT_OPTIONS = "--for", "musubi", "--frames", 65, "--size", "144x96", "--caption", "plain"
_CONNECTING = "builder.setup exports.building.step builder.steps.decisions.trims curation.repair.rebuild"
_REJECTED = b"\0\0\0\x08skip"
_decided, _workers, _exported, _takes = {}, {}, {}, {}


@cache
def film(*takes):
    """One clip for each of ``takes``. Odd ones run backwards, so that they go on from an even one."""
    frames = np.concatenate([man()[0][::2, *CLOSE_UP][:: -1 if take % 2 else 1] for take in takes])
    for number, take in enumerate(takes):
        # A take has 60 frames, but the next clip begins after 58, and any of its frames may become a reference.
        frames[58 * number :, 36:60, :20] = 40 + 20 * take
    video = encode_sample(frames, 14, None, SampleVideoConfig(crf=0, preset="ultrafast"))
    _takes[video] = takes
    return video


def reupload(take):
    """The video of ``take`` with other bytes, so that only its signature shows it to be a duplicate."""
    video = film(take) + b"\0\0\0\x08free"
    _takes[video] = (take,)
    return video


def rejected_upload(take):
    """Another upload of ``take``, whose face is tracked but gives no sample."""
    video = film(take) + _REJECTED
    _takes[video] = (take,)
    return video


@cache
def recognise(video):
    with av.open(io.BytesIO(video)) as container:
        frames = list(container.decode(video=0))
    return _read_patch(frames[len(frames) // 2].to_ndarray(format="rgb24", width=144, height=96))


def _read_patch(picture):
    return round((np.median(picture[44:52, 2:8]) - 40) / 20)


def find_vectors(folder):
    """The take of each vector in any table."""
    columns = (table["vector"] for table in _read_tables(folder) if "vector" in table.column_names)
    return {each[4:].index(127) for column in columns for each in column.to_pylist()}


def read_texts(folder):
    """All that the files hold, apart from the numbers in tables."""
    plain = (file.read_bytes().decode("latin-1") for file in files_below(folder) if file.suffix != ".parquet")
    columns = (column for table in _read_tables(folder) for column in table.columns if "string" in str(column.type))
    return " ".join([*plain, *(str(column.to_pylist()) for column in columns)])


def find_embedded(folder):
    """For each embedding in any table, whether it is the stranger's."""
    columns = (table["embedding"] for table in _read_tables(folder) if "embedding" in table.column_names)
    cells = (each for column in columns for each in column.drop_null().to_numpy() if len(each))
    vectors = (np.frombuffer(each, "<f2") if isinstance(each, bytes) else each for each in cells)  # as in the catalogue
    return {bool(each.max() <= 0) for each in vectors}


def _read_tables(folder):
    paths = (path for path in files_below(folder) if path.suffix == ".parquet")
    files = (pq.ParquetFile(pa.BufferReader(path.read_bytes())) for path in paths)
    return (file.read() for file in files if file.num_row_groups)  # pyarrow 18 cannot read the others


def takes_below(folder, suffix="", but=None):
    """The takes in all tars, videos and pictures, ``but`` for the folders of that name."""
    files = (file for file in files_below(folder) if file.name.endswith(suffix) and but not in file.parts)
    return set().union(*map(takes_in, files))


def takes_in(file):
    if file.suffix == ".tar":
        return {*_read_tar(file).values()}
    return {recognise(file.read_bytes())} if file.suffix in (".mp4", ".jpg", ".png") else set()


def list_sample_ids(folder, takes):
    """Return the ids that the samples of ``takes`` have in any tar below ``folder``."""
    tars = (file for file in files_below(folder) if file.suffix == ".tar")
    return {key for tar in tars for key, take in _read_tar(tar).items() if take in takes}


def search_shards(folder, ids):
    """Return the files in any ``shards/`` or ``layers/`` below ``folder`` whose bytes contain one of ``ids``."""
    files = (file for file in files_below(folder) if {"shards", "layers"} & {*file.parts[len(folder.parts) :]})
    return [file for file in files for data in [file.read_bytes()] if any(key.encode() in data for key in ids)]


def copy_over(folder, copy):
    """As ``cp -r folder/. copy``, which deletes nothing."""
    for file in files_below(folder):
        make_folder((place := copy.joinpath(*file.parts[len(folder.parts) :])).parent)
        place.write_bytes(file.read_bytes())


def _read_tar(tar):
    with tarfile.open(fileobj=io.BytesIO(tar.read_bytes())) as members:
        videos = (each for each in members if each.name.endswith(".mp4"))
        return {each.name[:16]: recognise(members.extractfile(each).read()) for each in videos}


def unpack(out):
    """The members of each sample in the shards of an export, and the name of its ``tar``. None may be there twice."""
    found = {}
    for tar in location(out).glob("shards/*.tar"):
        with tarfile.open(fileobj=io.BytesIO(tar.read_bytes())) as members:
            for member in members:
                key, _, field = member.name.partition(".")
                assert field not in found.setdefault(key, {"tar": tar.name})
                found[key][field] = members.extractfile(member).read()
    return found


def work_here(patch):
    """Replace Ray, and leave out the audit page, which would take most of the time."""
    patch.delenv("RAY_ADDRESS", raising=False)
    for module in ("captioning.captioner", "runtime.nodes.predicted_resources", "stills.runner"):
        import_module(
            f"faceloom.{module}"
        )  # A build imports it late, and it would then keep the replacements for good.
    for module in _CONNECTING.split():
        patch.setattr(f"faceloom.{module}.connect", lambda *_: {"CPU": 2.0})
    patch.setattr("faceloom.runtime.cluster.connect", lambda *_: {"CPU": 2.0})
    patch.setattr("faceloom.runtime.jobs.lease._SETTLE_S", 0)
    patch.setattr("faceloom.shards.reading.watch.LOOK_S", 0)
    patch.setattr("os.fsync", lambda _: None)
    patch.setattr(ray, "get", lambda value: value)
    patch.setattr(ray, "shutdown", lambda: None)
    patch.setattr(audit_page, "update_audit_page", lambda *_: None)
    patch.setattr(LengthReader, "_of_files", lambda _, paths: [read_local_duration_s(path, 90) for path in paths])
    patch.setattr(curating, "write_block", SimpleNamespace(remote=curating.write_block.target))
    patch.setattr(curating.Runner, "_measure_service", lambda _: None)
    patch.setattr(curating.Runner, "engine", lambda runner: SimpleNamespace(run=lambda: _curate(runner)))
    patch.setattr(ExportRunner, "_engine", lambda runner, _: SimpleNamespace(run=lambda: _export(runner)))
    patch.setattr(layer_runner.LayerRunner, "process_blocks", _add_layer)
    patch.setattr(layer_runner, "refuse_unchecked_node", lambda: None)
    measure_here(patch)
    axes = np.eye(len(TAKES))
    tower = SimpleNamespace(encode_image=lambda frame: _read_patch(frame[::5, ::5]), pool_tokens=axes.__getitem__)
    patch.setattr(embedding.Search, "fetch", lambda _: None)
    patch.setattr(embedding.Search, "load", lambda *_: tower)
    patch.setattr(
        embedding, "_load_text_tower", lambda *_: lambda text: np.array([str(n) in text for n in TAKES]) * 1.0
    )


def measure_here(patch):
    patch.setattr("faceloom.shards.derivation.command.connect", lambda *_: {"CPU": 2.0})
    patch.setattr(MeasureRunner, "process_blocks", _measure)


def _measure(runner, workers, blocks):
    worker = workers.worker_class(*workers.arguments)
    for block, samples in blocks:
        runner.write(block, [worker.process(each)[0] for each in samples], [])


def _add_layer(runner, workers, blocks, _deputy):
    plan = runner.plan
    worker = workers.worker_class(*workers.arguments)
    for block, samples in blocks:
        results = [worker.process(sample) for sample in samples]
        outcomes = [outcome for outcome, _ in results]
        payloads = [fields for _, fields in results if fields]
        layer_runner._write_block(str(plan.dataset), plan.record.layer, block, outcomes, payloads, plan.record.run)


def _curate(runner):
    for block, clips in runner.blocks():
        decisions, samples = zip(*(each for clip in clips for each in _recall(runner, clip)), strict=True)
        runner.committed(block, runner.write(block, list(decisions), list(filter(None, samples))))


def _recall(runner, clip):
    """The result for the same bytes and cuts, with the names and ids of ``clip``."""
    if not Path(clip.path).exists() or clip.duplicate_of or (video := Path(clip.path).read_bytes()) not in _takes:
        return _decide(runner, clip)
    cuts = runner.earlier.trims.get(replace(clip, revision=None).clip_id, ()) if runner.earlier else ()
    moves = ((cut.places[0].span_s, cut.places[0].origin_s) for cut in cuts)
    key = video, clip.t0_s, clip.t1_s, runner.plan.record.config_fingerprint, *moves
    if key not in _decided:
        _decided[key] = [(_disguise(each, _takes[video]), fields) for each, fields in _decide(runner, clip)], cuts
    results, first_cuts = _decided[key]
    clips = [replace(clip, t0_s=each.clip.t0_s, t1_s=each.clip.t1_s) for each, _ in results]
    ids = {each.clip.clip_id: own.clip_id for (each, _), own in zip(results, clips, strict=True)}
    ids |= {old.id: new.id for old, new in zip(first_cuts, cuts, strict=True)}
    data = pickle.dumps(results)
    for old, new in ids.items():
        data = data.replace(old.encode(), new.encode())
    names = {name: getattr(clip, name) for name in ("dataset", "source_key", "licence", "person_id")}
    return [
        (replace(each, clip=own), fields and fields | {"meta.json": with_labels(fields["meta.json"], names)})
        for (each, fields), own in zip(pickle.loads(data), clips, strict=True)  # noqa: S301
    ]


def _disguise(decision, takes):
    def disguise(signature):
        looks = len(signature.faces)
        noise = np.concatenate([np.random.default_rng(take).integers(1, 2**62, (26, 10)) for take in takes])[-looks:]
        return replace(signature, faces=noise[:, 0].astype(np.uint64), motion=(noise[:, 1:] % 50).astype(np.int8))

    tracks = [replace(track, signature=disguise(track.signature)) for track in decision.signed_tracks]
    decision = replace(decision, signature=decision.signature and disguise(decision.signature), signed_tracks=tracks)
    if takes[0] in OF_STRANGER and EMBEDDINGS_TABLE in (tables := decision.analysis or {}):
        rows = tables[EMBEDDINGS_TABLE]
        other = pa.array([-np.abs(each) for each in rows["embedding"].to_numpy()], rows["embedding"].type)
        decision = replace(decision, analysis={**tables, EMBEDDINGS_TABLE: with_columns(rows, embedding=other)})
    return decision


def _decide(runner, clip):
    config, key = runner.plan.config, runner.plan.record.config_fingerprint
    if Path(clip.path).is_file() and Path(clip.path).read_bytes().endswith(_REJECTED):
        config = config.model_copy(update={"motion": config.motion.model_copy(update={"max_roll_deg": 0.01})})
        key += " rejecting"
    if key not in _workers:
        _workers[key] = FaceWork(config), FlowWork(config)
    faces, flow = _workers[key]
    faces._earlier = runner.earlier
    (first, draft), *others = faces.decide(clip)
    drafts = [(replace(first, analysis=faces._analysis), draft), *others]
    return [flow.finish(*each) if each[1] else each for each in drafts]


def _export(runner):
    plan = runner.plan
    extractor = ClipExtractor(
        str(plan.dataset),
        str(plan.out),
        plan.target,
        plan.record.lengths,
        StorageConfig(),
        plan.shapes,
        runner.checksums and runner.checksums.earlier,
    )
    if plan.target.one_folder:
        extractor.videos._write_videos = partial(_write_videos, extractor)
    for block, clips in plan.blocks_left():
        runner.write(block, [_cut(extractor, plan, clip) for clip in clips], [])


def _write_videos(extractor, take, *more):
    paths = [
        extractor.output_path(part, take.kept)
        for part in ("video", "landmarks", "points")
        if part in extractor.target.parts
    ]
    if (
        key := (Path(take.probed.path).read_bytes(), take.frame_indices[0], take.frames, paths[-1].suffix)
    ) not in _exported:
        ClipVideoWriter._write_videos(extractor.videos, take, *more)
        _exported[key] = [path.read_bytes() for path in paths]
    for path, data in zip(paths, _exported[key], strict=True):
        write_atomic(path, data)


def _cut(extractor, plan, kept):
    if kept.exclusion_reason or kept.set_aside_row or plan.target.one_folder or not Path(kept.clip.path).exists():
        return extractor.extract(kept)[0]
    key = (
        Path(kept.clip.path).read_bytes(),
        kept.load_field(extractor.root, "meta.json")["pts_s"][0],
        kept.curated_source.checksum,
    )
    key += (extractor._earlier is None,)
    video = plan.out / plan.target.file("video", kept.clip_id)
    if key not in _exported:
        if not (cut := extractor.extract(kept)[0]).failure:
            _exported[key] = cut, video.read_bytes()
        return cut
    cut, data = _exported[key]
    make_folder(video.parent)
    write_atomic(video, data)
    write_atomic(video.with_suffix(".txt"), kept.caption.encode())
    return replace(cut, clip=kept)


class Studio:
    def __init__(self, folder, out=None, name="talks"):
        self.footage, self.out = folder / name, out or folder / "out"
        self.given, self.target = self.footage, "musubi"
        self.settings = {}
        self.footage.mkdir(parents=True)

    @property
    def dataset(self):
        return self.out / "dataset"

    @property
    def export(self):
        return self.out / "export"

    def put(self, name, *takes):
        (self.footage / f"{name}.mp4").write_bytes(film(*takes))

    def write_list(self, *lines, name="talks.csv"):
        """Later builds are given this list."""
        self.given = self.footage / name
        self.given.write_text("\n".join(lines))

    def build(self, settings=None, out=None, **options):
        options = {"target": self.target, "frames": 65, "size": "144x96", "caption": "plain", "quiet": True} | options
        settings = SETTINGS | self.settings | (settings or {})
        if self.target != "musubi":
            options["fps"], settings["measures.transcript"] = 16, False
        return faceloom.build(self.given, out or self.out, settings=settings, **options)

    def export_to(self, out, *more):
        code, told = self.run("export-clips", *EXPORT_OPTIONS, *more, "--out", out)
        assert code == 0, told

    def run(self, command, *arguments, dataset=None):
        """The exit code and the output."""
        with redirect_stdout(told := io.StringIO()), redirect_stderr(told):
            try:
                cli.main([*command.split(), str(dataset or self.out), *map(str, arguments)])
            except SystemExit as end:
                return int(end.code or 0), told.getvalue()
        return 0, told.getvalue()

    def take_down(self, *arguments, dataset=None):
        """The output of a takedown that is not refused. Its exit code must agree with its verdict."""
        code, told = self.run("takedown", *arguments, dataset=dataset)
        assert code == ("takedown is incomplete" in told), told
        return told

    def decide(self, action, take, text=None):
        """As the review page does it, for the newest sample of ``take``. A cut leaves it where it is."""
        *_, key = (key for key, own in self.takes().items() if own == take)
        (row,) = (row for row in read_sample_spans(self.dataset).to_pylist() if row["clip_id"] == key)
        places = [get_face_span(row, key)]
        decision = ReviewDecision(action=action, of="clip", text=text, places=places, others=places * (action == "cut"))
        write_decisions(self.dataset, [*read_decisions(self.dataset), decision])

    def takes(self, pattern="*", dataset=None):
        """The take of each sample in these tars, oldest first."""
        tars = sorted((dataset or self.dataset).glob(f"shards/{pattern}.base.tar"))
        return {key: take for tar in tars for key, take in _read_tar(tar).items()}

    def trained(self, *columns, dataset=None):
        """The take, the prompt and the ``columns`` of each sample that training gets."""
        rows, takes = (
            faceloom.open(dataset or self.dataset).samples(["clip_id", "prompt", *columns]),
            self.takes("*", dataset),
        )
        return sorted((takes[row.pop("clip_id")], *row.values()) for row in rows.to_pylist())

    def check_search(self, wanted, dataset=None):
        """Of all that training gets, the search and the column ``search_it`` find just the take ``wanted``."""
        trained, takes = self.trained("search_it", dataset=dataset), self.takes("*", dataset)
        rows = faceloom.open(dataset or self.dataset).search(str(wanted)).to_pylist()
        expected = [(take, take == wanted) for take, *_ in trained]
        assert [(take, round(value)) for take, _, value in trained] == expected
        assert sorted((takes[row["clip_id"]], round(row["match"])) for row in rows) == expected

    def stored(self):
        """The takes in all tars, and anywhere in the export."""
        return {*self.takes().values(), *(recognise(each.read_bytes()) for each in self.export.rglob("*.mp4"))}

    def stills(self):
        return {recognise(each.read_bytes()) for each in self.export.glob("images/*.jpg")}

    def exported(self):
        return sorted((take, details["caption"]) for take, details, _ in self.read_clips())

    def read_clips(self):
        """The take of each clip that the trainer gets, its JSON, and the take in its reference image."""
        for each in unpack(self.export).values():
            details = json.loads(each["meta.json"]) | {"caption": each["prompt.txt"].decode()}
            yield recognise(each["video.mp4"]), details, recognise(each["reference.jpg"])
        for video in self.export.glob("videos/*.mp4"):
            yield recognise(video.read_bytes()), {"caption": video.with_suffix(".txt").read_text()}, None
        for video in self.export.glob("clips/*.mp4"):
            details, image = (video.with_suffix(suffix).read_bytes() for suffix in (".json", ".png"))
            yield recognise(video.read_bytes()), json.loads(details), recognise(image)
