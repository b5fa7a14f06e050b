"""Name MediaPipe's 478 face landmarks by their anatomy, and its 52 blendshapes (expression coefficients) by their action.

Take indices from here instead of writing numbers. Only the drawing styles, storage formats and model inputs keep lists
of their own.

Left and right are the person's own. Pairs and rows of landmarks run from right to left, which is from left to right in
the image, unless their description says otherwise. Pairs of blendshapes are (left, right), as MediaPipe orders them.
Do not reorder anything: fitted weights and stored values depend on the order.

The groups are tuples. NumPy reads ``points[group]`` as one index per axis, so write ``points[list(group)]``.
"""

from typing import NamedTuple


class Eye(NamedTuple):
    """The landmark indices of one eye."""

    contour: tuple[int, ...]
    """The 16 landmarks around the eye, in order."""
    corners: tuple[int, int]
    lids: tuple[tuple[int, int], ...]
    """The (upper, lower) pairs of landmarks on the lids, starting with the middle pair. The corners are not included."""
    iris: tuple[int, ...]
    """The landmarks of the iris, starting with its centre."""
    blink: int
    """The index of this eye's blink among the blendshapes."""


RIGHT_EYE = Eye(
    contour=(33, 7, 163, 144, 145, 153, 154, 155, 133, 173, 157, 158, 159, 160, 161, 246),
    corners=(33, 133),
    lids=((159, 145), (158, 153), (160, 144), (161, 163), (157, 154), (246, 7), (173, 155)),
    iris=(468, 469, 470, 471, 472),
    blink=10,
)
LEFT_EYE = Eye(
    contour=(362, 382, 381, 380, 374, 373, 390, 249, 263, 466, 388, 387, 386, 385, 384, 398),
    corners=(362, 263),
    lids=((386, 374), (385, 380), (387, 373), (388, 390), (384, 381), (466, 249), (398, 382)),
    iris=(473, 474, 475, 476, 477),
    blink=9,
)
EYES = (RIGHT_EYE, LEFT_EYE)
RIGHT_EYE_OUTER_CORNER, RIGHT_EYE_INNER_CORNER = RIGHT_EYE.corners
LEFT_EYE_INNER_CORNER, LEFT_EYE_OUTER_CORNER = LEFT_EYE.corners
OUTER_EYE_CORNERS = (RIGHT_EYE_OUTER_CORNER, LEFT_EYE_OUTER_CORNER)
RIGHT_PUPIL = RIGHT_EYE.iris[0]
LEFT_PUPIL = LEFT_EYE.iris[0]
EYE_HEXAGONS = tuple(
    (outer_corner, eye.lids[2][0], eye.lids[1][0], inner_corner, eye.lids[1][1], eye.lids[2][1])
    for eye, outer_corner, inner_corner in (
        (RIGHT_EYE, RIGHT_EYE_OUTER_CORNER, RIGHT_EYE_INNER_CORNER),
        (LEFT_EYE, LEFT_EYE_OUTER_CORNER, LEFT_EYE_INNER_CORNER),
    )
)
"""A coarse outline of each eye, which starts at the outer corner and follows the upper lid first."""
BROWS = (70, 63, 105, 66, 107, 336, 296, 334, 293, 300)
"""The upper edges of both eyebrows."""

MOUTH_CORNERS = (61, 291)
INNER_MOUTH_CORNERS = (78, 308)
# Each row pairs a column of landmarks across the upper lip with the column of the lower lip that it meets. Both columns
# run from the lip's outer edge to its inner edge. The first row is the middle of the mouth. The next four lead from
# there to the right corner, and the last four to the left corner.
LIPS = (
    ((0, 11, 12, 13), (17, 16, 15, 14)),
    ((37, 72, 38, 82), (84, 85, 86, 87)),
    ((39, 73, 41, 81), (181, 180, 179, 178)),
    ((40, 74, 42, 80), (91, 90, 89, 88)),
    ((185, 184, 183, 191), (146, 77, 96, 95)),
    ((267, 302, 268, 312), (314, 315, 316, 317)),
    ((269, 303, 271, 311), (405, 404, 403, 402)),
    ((270, 304, 272, 310), (321, 320, 319, 318)),
    ((409, 408, 407, 415), (375, 307, 325, 324)),
)
_LIPS_RIGHT_TO_LEFT = (*reversed(LIPS[:5]), *LIPS[5:])
OUTER_UPPER_LIP = tuple(upper[0] for upper, _ in _LIPS_RIGHT_TO_LEFT)
"""The nine landmarks on the outer edge of the upper lip, without the corners."""
OUTER_LOWER_LIP = tuple(lower[0] for _, lower in _LIPS_RIGHT_TO_LEFT)
"""The nine landmarks on the outer edge of the lower lip, without the corners."""
INNER_LIP_PAIRS = tuple((upper[-1], lower[-1]) for upper, lower in _LIPS_RIGHT_TO_LEFT)
"""The nine (upper, lower) pairs of landmarks that meet when the lips close."""
OUTER_LIP_MIDDLES = (OUTER_UPPER_LIP[4], OUTER_LOWER_LIP[4])
"""The middle of the outer edge of the upper and of the lower lip."""
INNER_LIP_MIDDLES = INNER_LIP_PAIRS[4]
"""The middle of the inner edge of the upper and of the lower lip."""
MOUTH_OUTLINE = (MOUTH_CORNERS[0], *OUTER_LOWER_LIP, MOUTH_CORNERS[1], *reversed(OUTER_UPPER_LIP))
"""The outer edge of the lips, which starts at the right corner and follows the lower lip first."""
MOUTH_HEXAGON = (
    MOUTH_CORNERS[0],
    OUTER_UPPER_LIP[3],
    OUTER_UPPER_LIP[5],
    MOUTH_CORNERS[1],
    OUTER_LOWER_LIP[5],
    OUTER_LOWER_LIP[3],
)
"""A coarse outline of the lips, which starts at the right corner and follows the upper lip first."""

NOSE_TIP = 4
"""The point of the nose that is furthest forward."""
BELOW_NOSE_TIP = 1
"""The next landmark below the tip, where the nose curves back."""
NOSE_BASE = 2
"""The point between the nostrils at which the nose meets the skin above the upper lip."""
NOSE_WINGS = (98, 327)
"""The lower outer edge of each nostril."""
NOSE_SIDES = (129, 358)
"""The outermost point on each side of the nose."""
NOSE_BRIDGE = (168, 6, 197, 195, 5, NOSE_TIP)
"""The points along the nose, from between the eyes to its tip."""

FOREHEAD = 10
"""The top of the forehead, which is the highest point of the mesh."""
CHIN = 152
"""The bottom of the chin."""
JAWLINE = (234, 93, 132, 58, 172, 136, 150, 149, 176, 148, CHIN, 377, 400, 378, 379, 365, 397, 288, 361, 323, 454)
"""The edge of the face from ear to ear."""
RIGHT_EAR = JAWLINE[0]
"""The point just in front of the right ear. The mesh does not cover the ears themselves."""
LEFT_EAR = JAWLINE[-1]

FOREHEAD_PATCH = (109, 338, 336, 107)
"""The outline of the skin in the middle of the forehead, clockwise in the image from its top left."""
CHEEKBONES = (117, 346)
CHEEK_CENTRES = (205, 425)
CHEEK_PATCHES = ((CHEEKBONES[0], 101, CHEEK_CENTRES[0], 187), (CHEEKBONES[1], 330, CHEEK_CENTRES[1], 411))
"""The outline of a patch of skin on each cheek, which starts at the cheekbone and runs towards the nose first."""

BLENDSHAPE_NAMES = (
    "_neutral",
    "browDownLeft", "browDownRight", "browInnerUp", "browOuterUpLeft", "browOuterUpRight",
    "cheekPuff", "cheekSquintLeft", "cheekSquintRight",
    "eyeBlinkLeft", "eyeBlinkRight", "eyeLookDownLeft", "eyeLookDownRight", "eyeLookInLeft", "eyeLookInRight",
    "eyeLookOutLeft", "eyeLookOutRight", "eyeLookUpLeft", "eyeLookUpRight", "eyeSquintLeft", "eyeSquintRight",
    "eyeWideLeft", "eyeWideRight",
    "jawForward", "jawLeft", "jawOpen", "jawRight",
    "mouthClose", "mouthDimpleLeft", "mouthDimpleRight", "mouthFrownLeft", "mouthFrownRight", "mouthFunnel",
    "mouthLeft", "mouthLowerDownLeft", "mouthLowerDownRight", "mouthPressLeft", "mouthPressRight", "mouthPucker",
    "mouthRight", "mouthRollLower", "mouthRollUpper", "mouthShrugLower", "mouthShrugUpper", "mouthSmileLeft",
    "mouthSmileRight", "mouthStretchLeft", "mouthStretchRight", "mouthUpperUpLeft", "mouthUpperUpRight",
    "noseSneerLeft", "noseSneerRight",
)  # fmt: skip
"""MediaPipe's names of the blendshapes, in the order of their indices."""


def find_blendshapes(*prefixes: str) -> list[int]:
    """Return the ascending indices of the blendshapes whose names begin with any of the prefixes, such as ``"eyeLook"``.

    Raises:
        ValueError: A prefix matches no blendshape.
    """
    for prefix in prefixes:
        if not any(name.startswith(prefix) for name in BLENDSHAPE_NAMES):
            raise ValueError(f"no blendshape's name begins with {prefix!r}")
    return [index for index, name in enumerate(BLENDSHAPE_NAMES) if name.startswith(prefixes)]


BLINK_BLENDSHAPES = (LEFT_EYE.blink, RIGHT_EYE.blink)
SMILE_BLENDSHAPES = tuple(find_blendshapes("mouthSmile"))
JAW_OPEN_BLENDSHAPE = BLENDSHAPE_NAMES.index("jawOpen")

UPPER_FACE = (
    *(*RIGHT_EYE.corners, *LEFT_EYE.corners, *NOSE_BRIDGE, *NOSE_SIDES),
    *(FOREHEAD, 151, 9, 67, 297, 21, 251),  # forehead
    *(116, 345, 117, 346, 50, 280, RIGHT_EAR, LEFT_EAR, 127, 356),  # cheekbones and temples
)
"""Points all over the upper half of the face that neither speech nor blinks move much."""

IBUG_68 = (
    *(127, 234, 93, 132, 58, 136, 150, 176, CHIN, 400, 379, 365, 288, 361, 323, 454, 356),  # jaw
    *BROWS,
    *(168, 197, 195, NOSE_TIP),  # bridge of the nose
    *(75, 97, NOSE_BASE, 326, 305),  # nostrils
    *(33, 160, 158, 133, 153, 144, 362, 385, 387, 263, 373, 380),  # eyes
    *(61, 39, 37, 0, 267, 269, 291, 405, 314, 17, 84, 181),  # outer edge of the lips
    *(78, 82, 13, 312, 308, 317, 14, 87),  # inner edge of the lips
)
"""The landmarks that are nearest to the 68 points of the iBUG convention, which dlib and DWPose use."""
