"""The geometric mouth warp of the demo's model, which slides the portrait's lips towards the drawn ones.

The inner lips are traced in the view of each landmark drawing. The warp moves the portrait's pixels from its own
outline to the drawn one, and paints only the gap that this opens. Four learned *gains* set how far the lips move.
Everything else is fixed. All lengths are in pixels of a view.
"""

from typing import NamedTuple

import torch
from torch import Tensor

from faceloom.training.cpu_models.preview.views import VIEW_SIZE

NUM_GAINS = 4
"""There is one gain for each field of :class:`LipOutline`."""

_MAX_RISE_PX = 3
"""The largest distance by which the upper lip moves."""
_MAX_OPENING_PX = 6
"""The largest amount by which the gap between the lips grows."""
_TEETH_PX = 2
"""The length of painted teeth."""
_FIRST_MOUTH_ROW = 28
"""The first row of a view below the eyes and brows, which are drawn in the same channels as the lips."""
_CHIN_ROW = 52
"""The row of a view below which the warp fades out."""
_TRACE_POSITIONS = torch.linspace(-1, 1, 17)
"""The positions at which the lips are traced, from one corner of the mouth (-1) to the other (1)."""


class LipOutline(NamedTuple):
    """The outline of the inner lips in a view."""

    centre: Tensor
    """The column of the mouth's centre, ``[..., 1]``."""
    half_width: Tensor
    """The distance from the centre to a corner, ``[..., 1]``."""
    upper: Tensor
    """The row of the upper lip's edge at each of :data:`_TRACE_POSITIONS`, ``[..., 17]``."""
    gap: Tensor
    """The distance from there down to the lower lip's edge, ``[..., 17]``."""


def trace_lips(drawings: Tensor) -> LipOutline:
    """Trace the inner lips in views of drawings, uint8 ``[..., *VIEW_SIZE, 3]``."""
    # Channel 0 holds the inner upper lip, and channel 1 the inner lower lip. Sum the ink in each column, and its first
    # moment, whose ratio is the line's mean row.
    ink = drawings[..., _FIRST_MOUTH_ROW:, :, :2].movedim(-1, 0) / 255
    x = torch.arange(VIEW_SIZE[1]).to(ink)
    y = torch.arange(_FIRST_MOUTH_ROW, VIEW_SIZE[0]).to(ink)
    column_mass = ink.sum(dim=-2)
    column_moment = (ink * y[:, None]).sum(dim=-2)

    # Ink that is spread evenly over a width 2w has the variance w² / 3.
    fractions = column_mass[0] / column_mass[0].sum(dim=-1, keepdim=True).clamp(min=1e-3)
    centre = (fractions * x).sum(dim=-1, keepdim=True)
    half_width = (3 * (fractions * (x - centre) ** 2).sum(dim=-1, keepdim=True)).sqrt().clamp(min=1)

    # Average the columns around each traced position with Gaussian weights.
    positions = _TRACE_POSITIONS.to(ink)
    weights = torch.exp(-(((centre + half_width * positions)[..., None] - x) ** 2) / 2)
    upper_mass, lower_mass = (weights * column_mass[..., None, :]).sum(dim=-1)
    upper_moment, lower_moment = (weights * column_moment[..., None, :]).sum(dim=-1)
    upper = upper_moment / upper_mass.clamp(min=1e-6)

    # Where the lips touch, the upper one is drawn over the lower one, so missing ink must give a gap of 0. The last
    # factor closes the gap at the corners.
    gap = (lower_moment - upper * lower_mass) / (lower_mass + 0.05)
    return LipOutline(centre, half_width, upper, gap.clamp(min=0) * (1 - positions**16))


def warp_lips(
    drawings: Tensor, portraits: Tensor, gains: Tensor, num_rows: int = VIEW_SIZE[0], upscale: int = 1
) -> Tensor:
    """Return the changes ``[B, T, 4, upscale·num_rows, upscale·48]`` that move a portrait's lips towards drawn ones.

    Args:
        drawings: Views of drawings, uint8 ``[B, T, *VIEW_SIZE, 3]``. The first is that of the portrait.
        portraits: The view of each portrait, ``[B, 3, *VIEW_SIZE]``, with values from -1 to 1.
        gains: The fraction of the way that each field of :class:`LipOutline` moves. With zeros, nothing changes.
        num_rows: The height of the warped area, which may reach below the view.
        upscale: The number of result pixels per pixel of a view, along each side.
    """
    source, target = _move_outline(drawings, gains)
    x = (torch.arange(upscale * VIEW_SIZE[1]).to(gains) + 0.5) / upscale - 0.5
    y = (torch.arange(upscale * num_rows).to(gains)[:, None] + 0.5) / upscale - 0.5

    # Interpolate both outlines at each column of the result, which gives ``[B, T, 1, width]``. Columns beside the mouth
    # take the values of the nearer corner.
    position = (x - target.centre) / target.half_width.clamp(min=1)
    inner_position = position.clamp(-1, 1)
    distances = (inner_position[..., None] - _TRACE_POSITIONS.to(x)).abs()
    interpolation = (1 - distances * (len(_TRACE_POSITIONS) - 1) / 2).clamp(min=0)
    upper, gap, source_upper, source_gap = (
        (interpolation @ values[..., None]).mT
        for values in (target.upper, target.gap.clamp(min=0), source.upper, source.gap)
    )
    below_upper = y - upper
    below_lower = below_upper - gap
    opening = gap - source_gap

    # The upper teeth stay with the upper lip. The lower lip either uncovers a new gap, or slides up over the teeth.
    # Further down, its motion blends into that of the jaw, which moves as a whole.
    slide = torch.minimum((below_upper - source_gap).clamp(min=0), opening.clamp(min=0))
    slide = slide + opening.clamp(max=0) * (upscale * below_lower + 0.5).clamp(0, 1)
    jaw_drop = (target.gap - source.gap)[..., 4:-4].mean(dim=-1)[..., None, None]
    slide = torch.lerp(slide, jaw_drop.expand_as(slide), _smoothstep(below_lower / 14))
    offset_y = source_upper - upper - slide

    # The corners of the mouth move sideways, but the chin does not.
    offset_x = source.centre - target.centre + inner_position * (source.half_width - target.half_width)
    offset_x = offset_x[..., None, :] * _smoothstep(1 - (below_lower - 3) / 12)

    # Fade the warp out towards the nose, below the chin, beside the mouth, and at the sides of the view.
    beside_mouth = (target.half_width * (position.abs() - 1))[..., None, :]
    fade = _smoothstep(1 + (below_upper + 3) / 9) * _smoothstep((num_rows - 1 - y) / (num_rows - _CHIN_ROW))
    fade = fade * _smoothstep(1 - beside_mouth / 12) * _smoothstep(x.minimum(VIEW_SIZE[1] - 1 - x) / 8)

    # Paint from the end of the portrait's own gap down to the lower lip. Start a little higher, because the traced edge
    # may lie on the portrait's lower lip, of which a line would then stay behind.
    unpainted_px = (source_gap - opening.clamp(0, 0.8)).clamp(min=0)
    sharpness = (upscale + 1) / 2
    painted = (sharpness * (below_upper - unpainted_px) + 0.5).clamp(0, 1)
    painted = (painted - (sharpness * below_lower + 0.5).clamp(0, 1)).clamp(min=0)

    # Teeth hang from the middle of the upper lip, and are dimmed a little on a dark portrait. They must not follow it
    # fully, because dark skin does not mean dim light.
    face_brightness = (portraits[:, 0].flatten(1).quantile(0.9, dim=1) / 2 + 0.5).clamp(0, 1)
    brightness = (0.6 + 0.4 * face_brightness)[:, None, None, None]
    teeth = _smoothstep(_TEETH_PX + 0.5 - below_upper) * _smoothstep(below_upper + 0.3)
    teeth = brightness * teeth * _smoothstep(1.5 - 2 * inner_position[..., None, :] ** 2)
    dark = painted * (1 - teeth)

    # A shadow hides the seam where the lower lip has slid over the teeth. It is thinner than a pixel of a view.
    if upscale > 1:
        dark = torch.maximum(dark, 0.7 * (-opening).clamp(0, 1) * _smoothstep(1.3 - 2 * below_lower.abs()))
    return torch.stack([fade * offset_x, fade * offset_y, dark, painted * teeth], dim=2)


def _move_outline(drawings: Tensor, gains: Tensor) -> tuple[LipOutline, LipOutline]:
    """Return the portrait's lip outline, and that outline after the gains have moved it towards each drawing's.

    The outline does not move if either drawing has no lips.
    """
    drawn = trace_lips(drawings)
    source = LipOutline(*(values[:, :1].expand_as(values) for values in drawn))
    has_lips = drawings[:, :, _FIRST_MOUTH_ROW:, :, 0].flatten(2).any(dim=2, keepdim=True) > 0
    step = LipOutline(*(has_lips * has_lips[:, :1] * (end - start) for start, end in zip(source, drawn, strict=True)))

    # Limit large steps softly. The lips may always close completely.
    rise = _MAX_RISE_PX * torch.tanh(step.upper / _MAX_RISE_PX)
    opening = step.gap.minimum(_MAX_OPENING_PX * torch.tanh(step.gap.abs() / _MAX_OPENING_PX))

    # The loss has a local minimum just below a gain of 0, so take the magnitude. ``abs`` would have no gradient at 0.
    opening_gain = torch.where(gains[3] < 0, -gains[3], gains[3])
    # Only closing lips train this gain. Flat paint never matches a real mouth, so the loss would keep the mouth shut.
    opening_gain = torch.where(opening > 0, opening_gain.detach(), opening_gain)
    target = LipOutline(
        source.centre + gains[0] * step.centre,
        source.half_width + gains[1] * step.half_width,
        source.upper + gains[2] * rise,
        source.gap + opening_gain * opening,
    )
    return source, target


def _smoothstep(values: Tensor) -> Tensor:
    """Map values to a curve that rises smoothly from 0 at 0 to 1 at 1, and is constant outside that range."""
    values = values.clamp(0, 1)
    return values * values * (3 - 2 * values)
