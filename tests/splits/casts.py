"""Made-up datasets of people to split."""

import numpy as np

from faceloom.config import load
from faceloom.people.step import find_people
from faceloom.shards.decisions.places import read_sample_spans
from faceloom.shards.reader import ShardedDataset
from faceloom.shards.side_tables.signatures import write_signatures
from faceloom.splits.in_place import split_in_place
from faceloom.training.config import TrainConfig
from faceloom.training.job import Job
from faceloom.training.left_out import LeftOutSamples
from tests.shards import footage
from tests.shards.casts import Role, cast, scene
from tests.shards.embedded import Seen, embedded_dataset, face, video


def make(root, *roles):
    """Four people in each video."""
    roles = [Role(**(vars(role) | {"t0_s": 100.0 * at})) for at, role in enumerate(roles)]
    return cast(root, *(scene(f"{at}.mp4", *roles[at : at + 4]) for at in range(0, len(roles), 4)))


def strangers(count):
    return [Role(f"p{number}") for number in range(count)]


def read(root, skipped=None):
    samples = ShardedDataset(root, ["meta.json"], resuming=skipped and {"left_out": skipped})
    return {samples.key(number) for number in range(len(samples))}


def show(root, skipped, column="source_key"):
    ids = read(root, skipped)
    return {row[column] for row in read_sample_spans(root).to_pylist() if row["clip_id"] in ids}


def film(root, **people_by_video):
    """Each video is its own file, and shows its person in a view of its own."""
    videos = (
        video(name, Seen(face(person, root.name + name)), checksum=f"1:{root.name}{name}")
        for name, person in people_by_video.items()
    )
    find_people(embedded_dataset(root, *videos), "people")
    return root


def make_job(data, held_out=None, **options):
    return Job(load(TrainConfig, "preview", []), data, data[0].with_name("run"), held_out, **options)


def skip_held_out(data, fraction):
    """What a run skips in its datasets, if it splits the first."""
    job = make_job(data)
    return LeftOutSamples.from_job(job, split_in_place(data[0], job.out, fraction)).data


def sign(root, seeds):
    """Each block has one track. Those with equal seeds are copies."""
    for block, seed in enumerate(seeds):
        track = read_sample_spans(root, [block])["track"][0].as_py()
        write_signatures(root, block, [(track, footage.clip(np.random.default_rng(seed)))])
    return root
