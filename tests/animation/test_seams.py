"""What a window takes over from the one before it, with latents that tell whose they are."""

import pytest
import torch

from faceloom.animation.seams import WindowLinks
from faceloom.animation.windows import Window, windows

OF_REFERENCE, CONTIGUOUS = windows(60, "ref1+48", 8), windows(60, "contiguous49", 8)


def filled(value: float) -> torch.Tensor:
    return torch.full((1, 13, 16, 2, 3), float(value))


def second_path(plan: list[Window], seams: str, steps: int) -> list[list[float]]:
    """The latents of the second window after each step: its own are 0, those of the first window the number of the step."""
    ties = WindowLinks(seams, steps)
    ties.begin(plan[0], filled(0))
    for step in range(1, steps + 1):
        assert (ties.after_step(filled(step)) == step).all()  # nothing is before the first window
    ties.begin(plan[1], filled(0))
    return [ties.after_step(filled(0))[0, :, 0, 0, 0].tolist() for _ in range(steps)]


@pytest.mark.parametrize("plan", [OF_REFERENCE, CONTIGUOUS])
def test_shared_latents_fade_from_one_window_into_the_next_in_every_step(plan):
    for step, latents in enumerate(second_path(plan, "faded", 3), start=1):
        assert latents == pytest.approx([0, step * 2 / 3, step / 3, *[0] * 10])


@pytest.mark.parametrize("plan", [OF_REFERENCE, CONTIGUOUS])
def test_the_release_ties_windows_in_the_middle_steps_to_latents_that_are_one_step_ahead(plan):
    path = second_path(plan, "release", 10)
    assert [latents[:4] for latents in path] == [
        *[[0, 0, 0, 0]] * 3,
        *[[0, step, step / 2, 0] for step in (5, 6, 7, 8)],
        *[[0, 0, 0, 0]] * 3,
    ]


def test_a_later_window_has_its_shared_latents_noise_from_the_one_before_but_not_in_the_release():
    before, fresh = torch.randn(2, 1, 13, 16, 4, 6, generator=torch.Generator().manual_seed(0))
    for seams in ("faded", "release"):
        ties = WindowLinks(seams, 1)
        assert torch.equal(ties.begin(OF_REFERENCE[0], before), before)
        after = ties.begin(OF_REFERENCE[1], fresh)
        shared = before[:, -2:] if seams == "faded" else fresh[:, 1:3]
        assert torch.equal(after[:, 1:3], shared)
        assert torch.equal(after[:, [0, *range(3, 13)]], fresh[:, [0, *range(3, 13)]])


def test_windows_that_share_nothing_are_not_tied():
    plan = windows(60, "ref1+48", 0)
    assert second_path(plan, "faded", 2) == second_path(plan, "release", 2) == [[0] * 13] * 2
