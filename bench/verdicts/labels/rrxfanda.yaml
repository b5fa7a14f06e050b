repository: rrxfanda/TP3
commit: e712f269a2bd1e2f7454b8f0af15b34d26c35d60
videos:
  - path: perkenalan.mp4
    sha256: "a7e5bff69f76c1c11ea917cb53eca7b02fdc141f71130426a5f437b889e362c3"
    traits: [phone, hand-held, light skin]
    cuts: []
    jump_cuts: []
    spans:
      - [0, 10.43, usable]
    overlays: []
