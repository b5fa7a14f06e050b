"""Reads in a real framework on two ranks: ``python in_framework.py FRAMEWORK READER...``.

The current folder has ``export`` and ``dataset``. Each reader runs epochs 0 to 2, and a new one resumes with epoch 2. Each
step goes into ``READER.RANK.jsonl``, and takes part in a reduction, as in training.
"""

import json
import os
import re
import sys
import warnings
from itertools import chain, islice
from pathlib import Path

import torch
from torch.utils.data import DataLoader, DistributedSampler

import faceloom

STEPS = 5  # of the endless loader, in an epoch


def number(sample):
    """Accelerate can dispatch only tensors."""
    return torch.tensor([*sample["__key__"].encode()])


def open_reader(name, *, needs_split=False):
    """What to iterate over, and what takes ``set_epoch``."""
    kind, _, variant = name.partition("-")
    workers = {"num_workers": 2, "persistent_workers": variant == "lasting", "multiprocessing_context": "fork"}
    if variant == "spawned":
        workers = {"num_workers": 1, "multiprocessing_context": "spawn"}
    if kind == "loader":
        return faceloom.open("export").loader(["landmarks"], 2), None
    if kind == "sampler":
        sampler = (clips := faceloom.open("export").torch("landmarks")).sampler(2, seed=5)
        return DataLoader(clips, batch_sampler=sampler, **({} if variant == "inline" else workers)), sampler
    if kind == "plain":
        clips = faceloom.open("export").torch("landmarks")
        sampler = DistributedSampler(clips) if needs_split else None
        return DataLoader(clips, sampler=sampler, shuffle=not needs_split, **workers), sampler
    if kind == "stream":
        stream = faceloom.open("dataset").webdataset([], shuffle=0).map(number)
        return DataLoader(stream, **workers), stream
    code = re.findall(r"```python\n(.*?)```", Path("export/README.md").read_text(), re.DOTALL)[1]
    code = code.replace("/path/to/this/folder", "export").replace("1000", "6")
    exec(f"from glob import escape, glob; import webdataset\n{code}", names := {})  # noqa: S102
    return DataLoader(names["clips"].map(number), **workers), None


def list_keys(batch):
    return batch["__key__"] if isinstance(batch, dict) else [bytes(key).decode() for key in batch.tolist()]


def note(name, first, epoch, batch):
    torch.distributed.all_reduce(torch.ones(1))
    with Path(f"{name}.{torch.distributed.get_rank()}.jsonl").open("a") as log:
        log.write(json.dumps(["resumed" if first else epoch, list_keys(batch)]) + "\n")


def loop(names, prepare):
    for name in names:
        state = None
        for first in (0, 2):
            batches, counter = prepare(name)
            if state:
                batches.load_state_dict(state)
            for epoch in range(first, 3):
                if counter is not None:
                    counter.set_epoch(epoch)
                state = batches.state_dict() if name == "loader" else None
                for batch in islice(batches, STEPS if name == "loader" else None):
                    note(name, first, epoch, batch)


def in_torchrun(names):
    torch.distributed.init_process_group("gloo")
    loop(names, lambda name: open_reader(name, needs_split=True))
    torch.distributed.destroy_process_group()


def in_accelerate(names):
    from accelerate import Accelerator, DataLoaderConfiguration

    accelerator = Accelerator(
        cpu=True, dataloader_config=DataLoaderConfiguration(use_seedable_sampler=True, data_seed=0)
    )

    def prepare(name):
        accelerator.dataloader_config.dispatch_batches = False if name.endswith("undispatched") else None
        batches, own = open_reader(name)
        batches = accelerator.prepare(batches)
        return batches, own if name in ("loader", "sampler-inline") else batches

    loop(names, prepare)
    accelerator.end_training()


def in_accelerate_script(_):
    """Writes ``RANK.json``: the learning rates and warnings of several scripts, and the batches of ranks that share them."""
    from accelerate import Accelerator
    from accelerate.data_loader import prepare_data_loader

    def train(batches, length):
        optimizer = torch.optim.SGD([torch.nn.Parameter(torch.ones(()))], 1.0)
        schedule = torch.optim.lr_scheduler.LinearLR(optimizer, 1.0, 0.0, 2 * length)
        optimizer, schedule = accelerator.prepare(optimizer, schedule)
        rates = []
        with warnings.catch_warnings(record=True, action="always") as caught:
            for _ in chain(batches, batches):
                rates += schedule.get_last_lr()
                optimizer.step()
                schedule.step()
        return {"rates": rates, "length": len(batches), "told": " ".join(str(each.message) for each in caught)}

    early, usual, unprepared = (open_reader("sampler-inline")[0] for _ in range(3))
    early_length = len(early)
    accelerator = Accelerator(cpu=True)
    length = len(usual)
    found = {
        "usual": train(accelerator.prepare(usual), length),
        "early": train(accelerator.prepare(early), early_length),
        "unprepared": train(unprepared, len(unprepared)),
    }
    for axis, name in (("cp", "sampler"), ("tp", "sampler-inline"), ("cp", "stream")):
        mesh = torch.distributed.init_device_mesh("cpu", (2,), mesh_dim_names=(axis,))
        found[name] = [*map(list_keys, prepare_data_loader(open_reader(name)[0], torch_device_mesh=mesh))]
    Path(f"{accelerator.process_index}.json").write_text(json.dumps(found))
    accelerator.end_training()


def in_lightning(names):
    import lightning

    class Model(lightning.LightningModule):
        def __init__(self, *run):
            super().__init__()
            self.run, self.weight = run, torch.nn.Parameter(torch.ones(()))

        def training_step(self, batch):
            note(*self.run, self.current_epoch, batch)
            return self.weight**2

        def configure_optimizers(self):
            return torch.optim.SGD(self.parameters())

    # All are made before there are any ranks.
    for name, first, batches in [(name, first, open_reader(name)[0]) for name in names for first in (0, 2)]:
        lightning.Trainer(
            accelerator="cpu",
            devices=2,
            strategy="ddp",
            max_epochs=3,
            logger=False,
            enable_progress_bar=False,
            limit_train_batches=STEPS if name == "loader" else None,
            use_distributed_sampler=name != "sampler-inline",
            callbacks=lightning.pytorch.callbacks.ModelCheckpoint(name, "{epoch}", save_top_k=-1),
        ).fit(Model(name, first), batches, ckpt_path=f"{name}/epoch=1.ckpt" if first else None)


def in_ray(names):
    from ray.train import RunConfig, ScalingConfig
    from ray.train.torch import TorchTrainer, prepare_data_loader

    from faceloom.runtime.cluster import connect

    def prepare(name):
        batches, own = open_reader(name)
        if name != "loader":
            batches = prepare_data_loader(batches, add_dist_sampler=name == "plain")
        return batches, batches.sampler if name == "plain" else own

    def train():
        os.chdir(folder)
        loop(names, prepare)

    folder = Path.cwd()
    connect("local")
    TorchTrainer(
        train, scaling_config=ScalingConfig(num_workers=2), run_config=RunConfig(storage_path=str(folder / "runs"))
    ).fit()


if __name__ == "__main__":
    globals()[f"in_{sys.argv[1]}"](sys.argv[2:])
