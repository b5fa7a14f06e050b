"""Load and evaluate the FLAME head model, at the surface points that match MediaPipe's landmarks.

The code is written from the equations of SMPL (Loper et al. 2015, §3) and FLAME (Li et al. 2017, §3). The numbers come
from the user's copy of the model. That copy is a Python 2 pickle that refers to chumpy and scipy. It is read without
either, and without running any code in it.
"""

import pickle
import zipfile
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import IO, Any

import numpy as np
from numpy.typing import NDArray

from faceloom.array_types import AnyFloats
from faceloom.errors import UserError
from faceloom.landmarks.geometry import MESH_POINTS
from faceloom.landmarks.smirk.motion import SHAPE
from faceloom.landmarks.topology import EYES
from faceloom.storage.location import AnyPath, location

VERTICES = 5023
TRIANGLES = 9976
LANDMARKS = 105
"""The number of MediaPipe's landmarks that SMIRK places on FLAME's surface."""
EXPRESSIONS = 50
"""The number of expression coefficients that SMIRK uses, out of FLAME's 100."""
JOINTS = 5
"""The number of joints: root, neck, jaw, left eye and right eye."""
_ROOT = 0
_JAW = 2

_MODEL_SHAPES = {
    "f": (TRIANGLES, 3),
    "v_template": (VERTICES, 3),
    "shapedirs": (VERTICES, 3, 400),  # 300 components for shape, then 100 for expression
    "posedirs": (VERTICES, 3, 9 * (JOINTS - 1)),
    "J_regressor": (JOINTS, VERTICES),
    "weights": (VERTICES, JOINTS),
    "kintree_table": (2, JOINTS),
}
_EMBEDDING_SHAPES = {"lmk_face_idx": (LANDMARKS,), "lmk_b_coords": (LANDMARKS, 3), "landmark_indices": (LANDMARKS,)}


@dataclass(frozen=True, eq=False)
class FlameModel:
    """FLAME, reduced to the V vertices that carry the 105 landmarks. Coordinates are float64, in metres, with y up.

    The joints are regressed from the whole head. That is linear in the coefficients, so it is done once, on loading. As
    in the released models, the joints depend on both shape and expression; in the paper, they depend on the shape
    alone.
    """

    template: NDArray[np.float64]
    """The vertices of the mean head, ``[V, 3]``."""
    basis: NDArray[np.float64]
    """The vertex offsets per coefficient, ``[V, 3, 350]``: first for shape, then for expression."""
    pose_basis: NDArray[np.float64]
    """The corrective vertex offsets that depend on the joints' rotations, ``[V, 3, 36]``."""
    weights: NDArray[np.float64]
    """The skinning weights, ``[V, 5]``."""
    eyelids: NDArray[np.float64]
    """The vertex offsets that close the left and the right eyelid, ``[2, V, 3]``."""
    joints: NDArray[np.float64]
    """The joints of the template, ``[5, 3]``."""
    joint_basis: NDArray[np.float64]
    """The joint offsets per coefficient, ``[5, 3, 350]``."""
    parents: tuple[int, ...]
    """The parent of each of the joints 1 to 4."""
    corners: NDArray[np.int64]
    """The vertices of the triangle on which each landmark lies, ``[105, 3]``."""
    barycentric: NDArray[np.float64]
    """Each landmark's position on its triangle, ``[105, 3]``."""
    numbers: NDArray[np.int64]
    """MediaPipe's index of each landmark, ``[105]``."""

    def landmarks(
        self, shape: AnyFloats, expression: AnyFloats, rotation: AnyFloats, jaw: AnyFloats, eyelids: AnyFloats
    ) -> AnyFloats:
        """Return the landmarks of a head over T frames, float64 ``[T, 105, 3]``. The neck and the eyeballs stay at rest.

        Args:
            shape: The shape coefficients, ``[300]``.
            expression: The expression coefficients, ``[T, 50]``.
            rotation: The head's rotation about its root joint, ``[T, 3, 3]``.
            jaw: The jaw's rotation as axis-angle, ``[T, 3]``.
            eyelids: The left and right eyelid, ``[T, 2]``, from 0 (open) to 1 (closed). They are SMIRK's addition to
                FLAME, and are applied after skinning.
        """
        num_frames = len(expression)
        coefficients = np.concatenate(
            [np.broadcast_to(shape, (num_frames, SHAPE)), expression], axis=1, dtype=np.float64
        )
        shaped_vertices = self.template + _combine_basis(self.basis, coefficients)
        joints = self.joints + _combine_basis(self.joint_basis, coefficients)

        joint_rotations = np.tile(np.eye(3), (num_frames, JOINTS, 1, 1))
        joint_rotations[:, _ROOT] = rotation
        joint_rotations[:, _JAW] = rotation_matrices(jaw)

        # Add the corrective offsets, which are linear in the entries of R - I of all joints but the root.
        posed_vertices = shaped_vertices + _combine_basis(
            self.pose_basis, (joint_rotations[:, 1:] - np.eye(3)).reshape(num_frames, -1)
        )

        # Apply linear blend skinning.
        R, t = self._compute_joint_transforms(joint_rotations, joints)
        skin_R = np.einsum("vj,tjab->tvab", self.weights, R)
        skin_t = np.einsum("vj,tja->tva", self.weights, t)
        skinned_vertices = np.einsum("tvab,tvb->tva", skin_R, posed_vertices) + skin_t
        skinned_vertices += np.einsum("te,eva->tva", np.asarray(eyelids, dtype=np.float64), self.eyelids)

        # Interpolate each landmark between the three corners of its triangle.
        return np.asarray(np.einsum("tnca,nc->tna", skinned_vertices[:, self.corners], self.barycentric))

    def _compute_joint_transforms(
        self, joint_rotations: NDArray[np.float64], joints: NDArray[np.float64]
    ) -> tuple[NDArray[np.float64], NDArray[np.float64]]:
        """Return the rigid transform that each joint applies to a point at rest (SMPL's equations 3 and 4).

        Args:
            joint_rotations: Each joint's rotation relative to its parent, ``[T, 5, 3, 3]``.
            joints: The joints at rest, ``[T, 5, 3]``.

        Returns:
            The rotations ``[T, 5, 3, 3]`` and the translations ``[T, 5, 3]``.
        """
        R = joint_rotations.copy()
        t = np.empty_like(joints)
        t[:, _ROOT] = joints[:, _ROOT] - _apply(R[:, _ROOT], joints[:, _ROOT])
        for joint, parent in enumerate(self.parents, start=1):
            R[:, joint] = R[:, parent] @ joint_rotations[:, joint]
            # The joint itself moves with its parent.
            joint_position = _apply(R[:, parent], joints[:, joint]) + t[:, parent]
            t[:, joint] = joint_position - _apply(R[:, joint], joints[:, joint])
        return R, t


def rotation_matrices(axis_angle: AnyFloats) -> NDArray[np.float64]:
    """Convert ``axis_angle[..., 3]`` (radians) to matrices ``[..., 3, 3]`` by Rodrigues' formula, exactly even at 0."""
    vector = np.asarray(axis_angle, dtype=np.float64)
    x, y, z = np.moveaxis(vector, -1, 0)
    zero = np.zeros_like(x)
    cross = np.stack([zero, -z, y, z, zero, -x, -y, x, zero], axis=-1).reshape(*x.shape, 3, 3)
    angle = np.linalg.norm(vector, axis=-1)[..., None, None]
    # np.sinc(x) is sin(πx) / (πx), finite at zero; (1 − cos θ) / θ² = ½ (sin(θ/2) / (θ/2))².
    linear_factor = np.sinc(angle / np.pi)
    quadratic_factor = np.sinc(angle / (2 * np.pi)) ** 2 / 2
    return np.asarray(np.eye(3) + linear_factor * cross + quadratic_factor * (cross @ cross))


def read_flame(model: AnyPath, embedding: AnyPath, left_eyelid: AnyPath, right_eyelid: AnyPath) -> FlameModel:
    """Read FLAME 2020 and SMIRK's additions to it.

    Args:
        model: ``generic_model.pkl`` as released, or an npz file with the same keys.
        embedding: SMIRK's ``mediapipe_landmark_embedding.npz``, which places 105 of MediaPipe's landmarks on triangles
            of FLAME.
        left_eyelid: SMIRK's ``l_eyelid.npy``, ``[5023, 3]``.
        right_eyelid: SMIRK's ``r_eyelid.npy``, ``[5023, 3]``.

    Raises:
        UserError: If a key is missing or has wrong content, or if the pickle refers to an object that a head model does
            not need. The message names the file, and the key or the object.
    """
    model = location(model)
    embedding = location(embedding)
    left_eyelid = location(left_eyelid)
    right_eyelid = location(right_eyelid)
    read_model = _read_npz if zipfile.is_zipfile(model) else _read_pickle
    arrays = _check_arrays(model, read_model(model, _MODEL_SHAPES), _MODEL_SHAPES)
    embedding_arrays = _check_arrays(embedding, _read_npz(embedding, _EMBEDDING_SHAPES), _EMBEDDING_SHAPES)
    triangles = _check_indices(model, "f", arrays["f"], VERTICES)
    triangle_indices = _check_indices(embedding, "lmk_face_idx", embedding_arrays["lmk_face_idx"], TRIANGLES)
    landmark_indices = _check_indices(embedding, "landmark_indices", embedding_arrays["landmark_indices"], MESH_POINTS)
    missing_eye_points = sorted({point for eye in EYES for point in eye.contour} - set(landmark_indices.tolist()))
    if missing_eye_points or len(set(landmark_indices.tolist())) != LANDMARKS:
        raise UserError(
            f"{embedding}: landmark_indices must list {LANDMARKS} different landmarks, including those around the eyes "
            f"(missing: {missing_eye_points}); use the original, unmodified file"
        )

    # Keep only the vertices of the triangles that carry a landmark.
    used_vertices, corners = np.unique(triangles[triangle_indices], return_inverse=True)

    basis = arrays["shapedirs"][..., : SHAPE + EXPRESSIONS]
    eyelid_offsets = [_read_eyelid(path)[used_vertices] for path in (left_eyelid, right_eyelid)]
    return FlameModel(
        template=_to_float64(arrays["v_template"][used_vertices]),
        basis=_to_float64(basis[used_vertices]),
        pose_basis=_to_float64(arrays["posedirs"][used_vertices]),
        weights=_to_float64(arrays["weights"][used_vertices]),
        eyelids=_to_float64(np.stack(eyelid_offsets)),
        joints=_to_float64(arrays["J_regressor"] @ arrays["v_template"]),
        joint_basis=_to_float64(np.tensordot(arrays["J_regressor"], basis, axes=1)),
        parents=_read_parents(model, arrays["kintree_table"]),
        corners=corners.reshape(LANDMARKS, 3),
        barycentric=_to_float64(embedding_arrays["lmk_b_coords"]),
        numbers=landmark_indices,
    )


def _combine_basis(basis: NDArray[np.float64], coefficients: NDArray[np.float64]) -> NDArray[np.float64]:
    """Return the linear combinations of ``basis[N, 3, K]`` with ``coefficients[T, K]``, as ``[T, N, 3]``."""
    return (coefficients @ basis.reshape(-1, basis.shape[-1]).T).reshape(len(coefficients), -1, 3)


def _apply(matrices: NDArray[np.float64], vectors: NDArray[np.float64]) -> NDArray[np.float64]:
    """Multiply each of ``matrices[T, 3, 3]`` with the corresponding one of ``vectors[T, 3]``."""
    return np.asarray(np.einsum("tab,tb->ta", matrices, vectors))


def _to_float64(array: NDArray[Any]) -> NDArray[np.float64]:
    """Convert an array to float64."""
    return np.asarray(array, dtype=np.float64)


def _check_arrays(
    path: Path, content: Mapping[str, NDArray[Any]], shapes: Mapping[str, tuple[int, ...]]
) -> dict[str, NDArray[np.number]]:
    """Return the arrays of ``content`` that ``shapes`` lists, after checking them.

    Raises:
        UserError: If one is missing, has another shape, or does not hold finite numbers. The message names ``path``.
    """
    arrays = {}
    for key, shape in shapes.items():
        if key not in content:
            raise UserError(f"{path}: {key} is missing; use the original, unmodified file")
        array = content[key]
        if array.shape != shape or not np.issubdtype(array.dtype, np.number) or not np.isfinite(array).all():
            raise UserError(
                f"{path}: {key} must be {list(shape)} finite numbers, not {array.dtype}{list(array.shape)}; "
                "use the original, unmodified file"
            )
        arrays[key] = array
    return arrays


def _check_indices(path: Path, key: str, array: NDArray[np.number], stop: int) -> NDArray[np.int64]:
    """Return ``array`` as int64, or raise :class:`UserError` unless it holds whole numbers from 0 to ``stop - 1``."""
    if array.min() < 0 or array.max() >= stop or (array != np.floor(array)).any():
        raise UserError(
            f"{path}: {key} must hold whole numbers from 0 to {stop - 1}; use the original, unmodified file"
        )
    return array.astype(np.int64)


def _read_parents(path: Path, tree: NDArray[np.number]) -> tuple[int, ...]:
    """Return the parent of each joint but the root from FLAME's ``kintree_table``.

    Raises:
        UserError: If a parent does not come before its child.
    """
    parents = tuple(int(parent) for parent in tree[0, 1:])
    if any(not 0 <= parent < joint for joint, parent in enumerate(parents, start=1)):
        raise UserError(f"{path}: kintree_table must put parents before children, not {parents}; is this FLAME 2020?")
    return parents


def _read_eyelid(path: Path) -> NDArray[np.number]:
    """Read the vertex offsets ``[5023, 3]`` of one eyelid from an npy file. Raise :class:`UserError` if it is invalid."""
    try:
        array = np.load(path, allow_pickle=False)
    except Exception as error:  # NumPy passes on all errors of zipfile, zlib and its own header parser.
        raise UserError(f"{path} is not an npy file ({error}); use the original, unmodified file") from error
    if not isinstance(array, np.ndarray):
        raise UserError(f"{path} is an archive of npy files, not a single one; use the original, unmodified file")
    return _check_arrays(path, {"the array": array}, {"the array": (VERTICES, 3)})["the array"]


def _read_npz(path: Path, keys: Iterable[str]) -> dict[str, NDArray[Any]]:
    """Read those of ``keys`` that an npz file contains. Raise :class:`UserError` if the file is unreadable."""
    try:
        with np.load(path, allow_pickle=False) as content:
            return {key: content[key] for key in keys if key in content}
    except Exception as error:  # NumPy passes on all errors of zipfile, zlib and its own header parser.
        raise UserError(
            f"{path} is not an npz file of plain arrays ({error}); use the original, unmodified file"
        ) from error


def _read_pickle(path: Path, keys: Iterable[str]) -> dict[str, NDArray[Any]]:
    """Read the arrays with the given keys from FLAME's pickle, skipping absent keys.

    Raises:
        UserError: If the file is unreadable, refers to an object that is not allowed, or has an entry that is no array.
    """
    try:
        with path.open("rb") as file:
            content = _FlameUnpickler(file, path).load()
        return {key: _unwrap_array(path, key, content[key]) for key in keys if key in content}
    except UserError:
        raise
    except Exception as error:  # By its documentation, pickle may raise more than UnpicklingError for a broken file.
        raise UserError(f"{path} is not a readable pickle ({error!r}); use the original, unmodified file") from error


class _PickledState:
    """A stand-in for an object of chumpy or scipy, which receives its pickled attributes but has none of its behaviour."""

    def __init__(self, *_arguments: object) -> None:
        pass


# Unpickling calls whatever the file names, so it may name only these. They build arrays, and are harmless with any
# arguments.
_ALLOWED_GLOBALS = frozenset(
    {
        "numpy.ndarray",
        "numpy.dtype",
        "numpy._core.multiarray._reconstruct",
        "numpy._core.multiarray.scalar",
        "numpy._core.numeric._frombuffer",
        "_codecs.encode",
        "copyreg._reconstructor",
        "copy_reg._reconstructor",  # Python 2's name for the same function
        "builtins.object",
        "__builtin__.object",
        "builtins.set",
        "__builtin__.set",
    }
)
_SPARSE_CLASSES = frozenset(
    f"scipy.sparse.{module}.csc_{kind}" for module in ("csc", "_csc") for kind in ("matrix", "array")
)
"""The names under which scipy's compressed sparse column classes are pickled."""


class _FlameUnpickler(pickle.Unpickler):
    """An unpickler that builds only plain arrays and stand-ins, so that a file cannot run code."""

    def __init__(self, file: IO[bytes], path: Path) -> None:
        super().__init__(file, encoding="latin1")  # Python 2 wrote the arrays' bytes as strings.
        self._path = path

    def find_class(self, module: str, name: str) -> Callable[..., Any]:
        """Resolve a pickled name to an allowed object or a stand-in, and raise :class:`UserError` for any other."""
        module = module.replace("numpy.core.", "numpy._core.")
        if module.partition(".")[0] == "chumpy" or f"{module}.{name}" in _SPARSE_CLASSES:
            return _PickledState
        if f"{module}.{name}" not in _ALLOWED_GLOBALS:
            raise UserError(
                f"{self._path} was refused: it refers to {module}.{name}, which a head model does not need and which "
                "could run code; use the original generic_model.pkl, or an npz of its arrays"
            )
        constructor: Callable[..., Any] = super().find_class(module, name)
        return constructor


def _unwrap_array(path: Path, key: str, value: object) -> NDArray[Any]:
    """Return the array in an entry of the pickle.

    The entry may be the array itself, a ``chumpy.ch.Ch`` around it, or a sparse matrix. Anything else raises
    :class:`UserError`.
    """
    # A chumpy object keeps its array in the attribute ``x``. A sparse matrix is recognised by its ``indptr``.
    state = vars(value) if isinstance(value, _PickledState) else {}
    if "x" in state:
        return _unwrap_array(path, key, state["x"])
    if "indptr" in state:
        return _densify_matrix(state["data"], state["indices"], state["indptr"], state["_shape"])
    if not isinstance(value, np.ndarray):
        raise UserError(
            f"{path}: {key} is computed from other objects and not a plain array; supply an npz of the model's arrays "
            "instead"
        )
    return value


def _densify_matrix(
    data: NDArray[Any], rows: NDArray[Any], starts: NDArray[Any], shape: tuple[int, int]
) -> NDArray[np.float64]:
    """Expand a matrix in compressed sparse column format.

    The entries ``starts[c]:starts[c + 1]`` of ``data`` and ``rows`` are the values of column c and their row indices.
    """
    dense = np.zeros(shape)
    np.add.at(dense, (rows, np.repeat(np.arange(shape[1]), np.diff(starts))), data)
    return dense
