repository: Yafier/devinahartonoLP
commit: 797088721ada44d0cc8a338529b36320739fbaf5
videos:
  - path: public/interview.mp4
    sha256: "aee90bb1bf1d7a0e6e4d78071fec0747f6bac2ef846edc4ff73e47aac605b116"
    traits: [conversation]
    cuts: []
    jump_cuts: []
    spans:
      - [0, 24.36, usable]
    overlays: []
