repository: storybookjs/frontpage
commit: 1639605b49edb9d7f6fb7286cffe9bed84237c5e
videos:
  - path: static/videos/community/esther.mp4
    sha256: "900d0aee0d1af9dec8bdd90325572f8e4a7b230a4c4420fcd4c01af3b591b1ea"
    traits: [low bitrate, dark skin]
    cuts: []
    jump_cuts: []
    spans:
      - [0, 5.74, usable]
    overlays: []
  - path: static/videos/community/jackherrington.mp4
    sha256: "7a2b03cda6a43a5cbf95c3892a456c2e3760c76137069b8dc5e985a6131c0a21"
    traits: [low bitrate, light skin]
    cuts: []
    jump_cuts: []
    spans:
      - [0, 6.03, usable]
    overlays: []
  - path: static/videos/community/jarrod.mp4
    sha256: "0225dd9553e902c1996fdef7de8f9520f8a51a83c10b5dd32e24e66f1c13dad8"
    traits: [low bitrate, light skin]
    cuts: []
    jump_cuts: [1.23]
    spans:
      - [0, 5.81, usable]
    overlays: []
