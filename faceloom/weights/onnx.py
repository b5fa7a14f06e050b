"""Load ONNX models to run on the CPU: Faceloom's pinned files with ONNX Runtime, and users' files with OpenCV."""

import os
from pathlib import Path
from typing import TYPE_CHECKING

from faceloom.errors import UserError
from faceloom.storage.location import AnyPath, location

if TYPE_CHECKING:
    import cv2
    from onnxruntime import InferenceSession


def open_session(file: Path) -> "InferenceSession":
    """Load a pinned ONNX model with ONNX Runtime. The session starts no threads, and sends no telemetry."""
    # Without this variable, ONNX Runtime reports to Microsoft and stores a device id in the home folder. It must be set
    # before the import, because ``disable_telemetry_events()`` prevents neither the first report nor the id.
    os.environ["ORT_DISABLE_TELEMETRY"] = "1"
    import onnxruntime

    options = onnxruntime.SessionOptions()
    options.intra_op_num_threads = 1  # The workers already run in parallel. One thread means the caller's own.
    return onnxruntime.InferenceSession(file, options, providers=["CPUExecutionProvider"])


def read_network(file: AnyPath, wanted_by: str) -> "cv2.dnn.Net":
    """Load an ONNX model that the user has supplied.

    This uses OpenCV, because ONNX Runtime demands a value for every listed input, and the quantised file of SFace, a
    face recognition model, lists unused weights among its inputs.

    Args:
        wanted_by: What needs the model, such as a config key, for the error message.

    Raises:
        UserError: If OpenCV cannot read the file.
    """
    import cv2

    file = location(file)
    try:
        return cv2.dnn.readNetFromONNX(str(file))
    except cv2.error as error:
        reason = str(error).strip().splitlines()[-1]
        raise UserError(
            f"{wanted_by}: OpenCV {cv2.__version__} cannot read {file} as an ONNX model ({reason}); "
            "replace the file, or run without it"
        ) from None
