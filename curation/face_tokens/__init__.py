"""Step 6 of the paper's data pipeline: SigLIP face tokens, which carry a person's identity (SkyReels-A1 §3.2).

The input is a sample's frames and landmarks. The output is one aligned face, and its tokens ``[729, 1152]``. A build
calls :func:`align_face` and :func:`face_encoder` from ``curation/_cut/finish.py``. The latter creates a
:class:`SiglipTokens` if ``face.encoder`` is ``siglip``.
"""

from faceloom.curation.face_tokens._face_tokens import BORDER_RGB as BORDER_RGB
from faceloom.curation.face_tokens._face_tokens import MAX_YAW_DEG as MAX_YAW_DEG
from faceloom.curation.face_tokens._face_tokens import NOSE as NOSE
from faceloom.curation.face_tokens._face_tokens import TEMPLATE as TEMPLATE
from faceloom.curation.face_tokens._face_tokens import EncoderDescription as EncoderDescription
from faceloom.curation.face_tokens._face_tokens import FaceConfig as FaceConfig
from faceloom.curation.face_tokens._face_tokens import FaceEncoder as FaceEncoder
from faceloom.curation.face_tokens._face_tokens import PatchTokens as PatchTokens
from faceloom.curation.face_tokens._face_tokens import SiglipTokens as SiglipTokens
from faceloom.curation.face_tokens._face_tokens import align_face as align_face
from faceloom.curation.face_tokens._face_tokens import choose_frame as choose_frame
from faceloom.curation.face_tokens._face_tokens import describe_encoder as describe_encoder
from faceloom.curation.face_tokens._face_tokens import face_encoder as face_encoder
from faceloom.curation.face_tokens._face_tokens import fetch_encoder as fetch_encoder
from faceloom.curation.face_tokens._face_tokens import five_points as five_points
from faceloom.curation.face_tokens._face_tokens import load_siglip as load_siglip
from faceloom.curation.face_tokens._face_tokens import siglip_pixels as siglip_pixels
