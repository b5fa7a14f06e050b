"""Step 5 of the paper's data pipeline: RAFT flow masks for the face-aware loss (SkyReels-A1 §4.2, Eq. 6 and 7).

The input is a sample's frames. The output is the foreground's motion on the grid of the VAE's latents,
``[13, 60, 90]``. A build calls :func:`clip_flow`, and ``training/batches/loss_weight.py`` turns the result into a loss
weight.
"""

from faceloom.curation.flow._flow import CELL as CELL
from faceloom.curation.flow._flow import RAFT_MINIMUM as RAFT_MINIMUM
from faceloom.curation.flow._flow import RAFT_MULTIPLE as RAFT_MULTIPLE
from faceloom.curation.flow._flow import STRIDE as STRIDE
from faceloom.curation.flow._flow import FlowConfig as FlowConfig
from faceloom.curation.flow._flow import FlowEstimator as FlowEstimator
from faceloom.curation.flow._flow import FlowResult as FlowResult
from faceloom.curation.flow._flow import ForegroundStats as ForegroundStats
from faceloom.curation.flow._flow import clip_flow as clip_flow
from faceloom.curation.flow._flow import foreground as foreground
from faceloom.curation.flow._flow import group_49_to_13 as group_49_to_13
from faceloom.curation.flow._flow import pool as pool
from faceloom.curation.flow._flow import raft_flow as raft_flow
