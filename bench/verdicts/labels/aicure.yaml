repository: AiCure/open_dbm
commit: 0d84deb6e430ca853818c9cabfe26d40dfc58039
videos:
  - path: sample_data/subj01_timepoint01.mp4
    sha256: "a90aaf54ee12d7ac011104ca718e77dad80bcfb16333af2bfb91c36efdc940ac"
    traits: [medium skin]
    cuts: []
    jump_cuts: []
    spans:
      - [0, 5.27, still]
    overlays: []
  - path: sample_data/subj02_timepoint01.mp4
    sha256: "c4fa9c02ca468642e795ca9443f5077ba7238838d341205010425a4c804a88fb"
    traits: [light skin]
    cuts: []
    jump_cuts: []
    spans:
      - [0, 4.93, still]
    overlays: []
