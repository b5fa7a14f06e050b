repository: raghavmanchanda2/InterviewSimulator
commit: 7a539793133b2572b58ec612e28edbe406aa3595
videos:
  - path: src/assets/Fb2.mov
    sha256: "165fa6ca894933ec3e862875d3377d0f1a8cf74325b2334bbf801702fbd0577f"
    traits: [light skin]
    cuts: []
    jump_cuts: []
    spans:
      - [0, 6.9, usable]
    overlays: []
