"""A loader that is stopped at any step and restored from its state continues as if it had not been stopped."""

import copy
from concurrent.futures import ThreadPoolExecutor
from itertools import product

import pytest
import torch
from torchdata.stateful_dataloader import StatefulDataLoader

from faceloom.errors import UserError
from faceloom.reading.shapes import ShapeSampler

NUM_EPOCHS = 3
NUM_STEPS = 4
SAMPLES = range(8)
STOPS = list(product([1], [*range(1, NUM_STEPS + 1), None]))
"""An epoch, and how many of its batches were read. None is after the epoch's loop has ended."""


def make_sampler(batch_size=2):
    return ShapeSampler([(3, 3), (2,)], batch_size, seed=5, rank=0, world=1)


def list_expected(rank=0, world=1):
    """The batches of each epoch, without any loader."""
    sampler = make_sampler()
    epochs = [list(sampler)[rank::world] for _ in range(NUM_EPOCHS)]
    assert len({str(batches) for batches in epochs}) == NUM_EPOCHS
    return [batch for batches in epochs for batch in batches]


def make_loader(num_workers, kind=StatefulDataLoader, **options):
    context = "fork" if num_workers else None
    return kind(
        SAMPLES, batch_sampler=make_sampler(), num_workers=num_workers, multiprocessing_context=context, **options
    )


def read(loader, set_epoch, first_epoch=0):
    """Return the batches, and for each place to stop the loader's state and the number of batches before it."""
    batches = []
    states = {}
    for epoch in range(first_epoch, NUM_EPOCHS):
        set_epoch(loader, epoch)
        for step, batch in enumerate(loader, 1):
            batches.append(batch.tolist())
            states[epoch, step] = copy.deepcopy(loader.state_dict()), len(batches)
        states[epoch, None] = copy.deepcopy(loader.state_dict()), len(batches)
    return batches, states


def set_nothing(loader, epoch):
    pass


def set_on_sampler(loader, epoch):
    loader.batch_sampler.set_epoch(epoch)


def set_on_loader(loader, epoch):
    loader.set_epoch(epoch)


@pytest.mark.parametrize("set_epoch", [set_nothing, set_on_sampler])
@pytest.mark.parametrize(
    ("num_workers", "options"),
    [
        (0, {}),
        (2, {}),
        (1, {"snapshot_every_n_steps": 3}),
        (1, {"persistent_workers": True, "snapshot_every_n_steps": 5}),
    ],
)
def test_torchdata_resumes_from_any_step(num_workers, options, set_epoch):
    batches, states = read(make_loader(num_workers, **options), set_epoch)
    assert batches == list_expected()

    for epoch, step in STOPS:
        state, num_read = states[epoch, step]
        loader = make_loader(num_workers, **options)
        loader.load_state_dict(state)
        assert read(loader, set_epoch, epoch + (step is None))[0] == batches[num_read:], (epoch, step)


def test_a_state_from_before_the_first_batch_of_an_epoch_has_that_epoch():
    loader = make_loader(0)
    list(loader)
    iter(loader)
    resumed = make_loader(0)
    resumed.load_state_dict(loader.state_dict())

    assert read(resumed, set_nothing, 1)[0] == list_expected()[NUM_STEPS:]


def test_another_batch_size_is_refused_only_in_the_middle_of_an_epoch():
    states = read(make_loader(0), set_nothing)[1]
    loader = StatefulDataLoader(SAMPLES, batch_sampler=make_sampler(1))
    loader.load_state_dict(states[0, 1][0])
    with pytest.raises(UserError, match="same samples, batch size and number of ranks"):
        list(loader)

    loader.load_state_dict(states[0, None][0])
    reference = make_sampler(1)
    reference.set_epoch(1)
    assert [batch.tolist() for batch in loader] == list(reference)


def test_a_state_without_the_samplers_position_is_refused():
    other = StatefulDataLoader(SAMPLES, batch_sampler=list(make_sampler()))
    next(iter(other))
    loader = make_loader(0)
    loader.load_state_dict(other.state_dict())

    with pytest.raises(UserError, match="set_epoch"):
        list(loader)


@pytest.mark.parametrize("num_workers", [0, 1])
@pytest.mark.parametrize(("world", "set_epoch"), [(1, set_nothing), (1, set_on_loader), (2, set_on_loader)])
def test_accelerate_resumes_from_any_step(num_workers, world, set_epoch):
    from accelerate.data_loader import prepare_data_loader

    def prepare():
        loader = make_loader(num_workers, torch.utils.data.DataLoader)
        return prepare_data_loader(loader, num_processes=world, process_index=world - 1, use_stateful_dataloader=True)

    batches, states = read(prepare(), set_epoch)
    assert batches == list_expected(world - 1, world)

    for epoch, step in states.keys() & STOPS:
        state, num_read = states[epoch, step]
        loader = prepare()
        loader.load_state_dict(state)
        # Accelerate marks the epoch as finished as soon as it hands out the last batch.
        is_finished = step in (None, NUM_STEPS // world)
        assert read(loader, set_epoch, epoch + is_finished)[0] == batches[num_read:], (epoch, step)


@pytest.mark.parametrize("num_workers", [0, 1])
def test_lightning_resumes_from_any_step(tmp_path, num_workers):
    import lightning
    from lightning.pytorch.callbacks import ModelCheckpoint

    class Model(lightning.LightningModule):
        def __init__(self):
            super().__init__()
            self.weight = torch.nn.Parameter(torch.ones(()))
            self.batches = []

        def training_step(self, batch):
            self.batches.append(batch.tolist())
            return self.weight**2

        def configure_optimizers(self):
            return torch.optim.SGD(self.parameters())

    def fit(callbacks=(), checkpoint=None):
        trainer = lightning.Trainer(
            accelerator="cpu",
            max_epochs=NUM_EPOCHS,
            logger=False,
            enable_progress_bar=False,
            enable_model_summary=False,
            enable_checkpointing=bool(callbacks),
            callbacks=list(callbacks),
        )
        # On the main thread, Lightning resets every signal that a native library handles or ignores. That includes SIGPROF,
        # which then ends the process without a message if another test has left a graph of MediaPipe open.
        with ThreadPoolExecutor(1) as thread:
            thread.submit(trainer.fit, model := Model(), make_loader(num_workers), ckpt_path=checkpoint).result()
        return model.batches

    batches = fit(
        [
            ModelCheckpoint(tmp_path, "batch-{step}", save_top_k=-1, every_n_train_steps=1),
            ModelCheckpoint(tmp_path, "epoch-{step}", save_top_k=-1, every_n_epochs=1),
        ]
    )
    assert batches == list_expected()

    for kind, step in [*product(["batch"], range(NUM_STEPS + 1, 2 * NUM_STEPS + 1)), ("epoch", 2 * NUM_STEPS)]:
        assert fit(checkpoint=tmp_path / f"{kind}-step={step}.ckpt") == batches[step:], (kind, step)
