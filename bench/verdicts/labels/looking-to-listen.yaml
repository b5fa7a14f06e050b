repository: looking-to-listen/looking-to-listen.github.io
commit: e8d981b9b6bf003e6fbf1bd331d161c909bb7d27
videos:
  - path: supplemental/audio_visual/bill/bill.mp4
    sha256: "08c56c58c7f8c66e7667404fe5a409babc8cbf465fe4661726a6534e000da326"
    traits: [conversation, hand-held, light skin]
    cuts: []
    jump_cuts: []
    spans:
      - [0, 11.57, other people]
    overlays: []
  - path: supplemental/other_methods/hou/speaker01_004_ours.mp4
    sha256: "40cfa517d44aecd4b26edba4d6d0d3c219203c92c1f086c050a7b4bcfef6e892"
    traits: [medium skin]
    cuts: []
    jump_cuts: []
    spans:
      - [0, 4.77, usable]
    overlays: []
