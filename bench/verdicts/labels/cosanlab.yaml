repository: cosanlab/py-feat
commit: 5d235ef64f950ea2dc3b0cc3f8804347f6fda575
videos:
  - path: feat/tests/data/WolfgangLanger_Pexels.mp4
    sha256: "c048a3025af89148424af1ed2371cddee49af92c911d94da13989706d04baf3f"
    traits: [light skin]
    cuts: []
    jump_cuts: []
    spans:
      - [0, 2.3, unsure]
      - [2.3, 9.5, covered]
      - [9.5, 18.8, usable]
      - [18.8, 19.69, unsure]
    overlays: []
