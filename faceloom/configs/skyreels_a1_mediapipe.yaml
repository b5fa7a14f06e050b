# The same as skyreels_a1, but with MediaPipe's landmarks, which need neither SMIRK's files nor a FLAME licence. SkyReels-A1's
# own code draws different landmarks, so use `faceloom animate` to run a model that was trained with this configuration.
extends: skyreels_a1
curate:
  landmarks:
    backend: mediapipe
train:
  weight:
    variant: face                # Weight only the face's motion. The default, norm, is the paper's (docs/design/objective.md).
