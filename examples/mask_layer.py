"""A mask of the person in each frame: faceloom add DIR examples/mask_layer.py:Person."""

import numpy as np
import torch
from transformers import Sam2VideoModel, Sam2VideoProcessor

from faceloom import Layer, Window

MODEL = "facebook/sam2.1-hiera-tiny"


class Person(Layer):
    """Points at the person in the first frame, and lets SAM 2.1 track them."""

    arrays = {"mask": ("bool", ("frames", 480, 720), "True on the person, from SAM 2.1")}
    uses_gpu = True
    memory_gib = 3.0
    window_s = 1800  # A CPU needs several seconds per frame.

    def load(self, device: str) -> tuple[Sam2VideoModel, Sam2VideoProcessor]:
        """Load the model, once per worker."""
        return Sam2VideoModel.from_pretrained(MODEL).to(device), Sam2VideoProcessor.from_pretrained(MODEL)

    @torch.no_grad()
    def __call__(self, window: Window) -> dict[str, torch.Tensor]:
        """Segment one sample."""
        model, processor = self.loaded

        # Points alone often select only the skin, and a box alone the background, so use both.
        forehead, nose, chin = window.landmarks(per_s=None)[0, [10, 1, 152]]
        down = chin - forehead
        size = np.linalg.norm(down)
        points = np.clip([forehead - 0.2 * down, nose, chin + 0.7 * down], 5, (714, 474))
        box = np.clip([(nose[0] - 1.6 * size, forehead[1] - 0.6 * size), (nose[0] + 1.6 * size, 480)], 5, (714, 474))

        session = processor.init_video_session(window.frames(per_s=None), inference_device=model.device)
        processor.add_inputs_to_inference_session(
            session,
            0,
            1,
            input_points=[[points.tolist()]],
            input_labels=[[[1, 1, 1]]],
            input_boxes=[[box.ravel().tolist()]],
        )
        logits = torch.cat([output.pred_masks for output in model.propagate_in_video_iterator(session, 0)])
        return {"mask": processor.post_process_masks([logits], [[480, 720]])[0][:, 0]}
