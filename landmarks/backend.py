"""Define the interface of landmark backends, and load a backend by name.

A backend places the points either on the recorded face itself, or retargeted onto another face. The *modes* ``self``,
``relative`` and ``cross`` are the names that ``faceloom landmarks render`` gives to these uses.
"""

from typing import Protocol

import numpy as np
from numpy.typing import NDArray

from faceloom.landmarks.config import BackendName
from faceloom.landmarks.geometry import read_geometry
from faceloom.landmarks.mediapipe.backend import MediaPipeBackend
from faceloom.landmarks.record import LandmarkRecord
from faceloom.weights.models import sha256_of
from faceloom.weights.node_models import bring_to_node


class Backend(Protocol):
    """A way to place landmarks in a frame, with MediaPipe's metric mesh or SMIRK's FLAME head.

    Both backends number their points like MediaPipe. Both methods return float32 ``[T, 478, 2]``, normalised to a frame
    (x by its width, y by its height). Points that the backend does not model are NaN, and so are all points of a frame
    without a face.
    """

    name: str

    def own(self, record: LandmarkRecord) -> NDArray[np.float32]:
        """Return the landmarks of the recorded face, at its position in its source frame.

        This is the mode ``self``. Training samples are driven by these landmarks.
        """
        ...

    def onto(self, driving: LandmarkRecord, reference: LandmarkRecord) -> NDArray[np.float32]:
        """Return the landmarks of the reference face in its own frame, animated with the driving motion.

        The reference's shape, camera and translation are kept, and the expression is that of the driving face. The head
        starts with the reference's rotation, and turns as the driving head does from its first frame on: R = R_ref ·
        R_0⁻¹ · R_i. This follows SkyReels-A1's inference, which drops the driving face's translation and size.

        Args:
            driving: The record that supplies the motion.
            reference: A record of one frame, from the same video (mode ``relative``) or of another face (mode
                ``cross``).
        """
        ...


def load_backend(name: BackendName, wanted_by: str) -> Backend:
    """Load a backend with its models. Error messages name ``wanted_by`` as the command or config key that needs them.

    Raises:
        UserError: If a model is missing or unusable.
    """
    # Fetch MediaPipe's model bundle if this machine lacks it. Only the average face in it is read, against which poses
    # are measured.
    if name == "mediapipe":
        return MediaPipeBackend(read_geometry(bring_to_node({"face_landmarker": wanted_by})["face_landmarker"]))
    from faceloom.landmarks.smirk.backend import load_smirk_backend

    return load_smirk_backend(wanted_by)


def backend_fingerprint(name: BackendName, wanted_by: str) -> str:
    """Return one hash over the files that determine what a backend draws.

    Raises:
        UserError: If SMIRK's files are needed and missing. The message names ``wanted_by``, a command or config key.
    """
    if name == "mediapipe":
        return sha256_of("face_landmarker")
    from faceloom.landmarks.smirk.backend import head_fingerprint

    return head_fingerprint(wanted_by)
