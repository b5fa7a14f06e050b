repository: wfmarques2/site_gu
commit: 8259247ab0f5c5c8807cc239b17ee674e4d60ad4
videos:
  - path: public/videos/depoimento16.mp4
    sha256: "a85720bcbe85c57af9968cc7548f91eed8e9245fd6c7f6c0555a9b417ded291b"
    traits: [phone, hand-held, upright, light skin]
    cuts: []
    jump_cuts: []
    spans:
      - [0, 19.3, usable]
    overlays:
      - [0, 19.3, 0.05, 0.07, 0.39, 0.2]
      - [0, 19.3, 0.06, 0.84, 0.91, 0.94]
  - path: public/videos/depoimento19.mp4
    sha256: "cb141c0e6c24957bdebefff5285b847098c2f9cba127685089fcc118628ee089"
    traits: [phone, hand-held, upright, light skin]
    cuts: []
    jump_cuts: []
    spans:
      - [0, 27.33, usable]
    overlays:
      - [0, 27.33, 0.59, 0.1, 0.92, 0.235]
      - [0, 27.33, 0.1, 0.855, 0.9, 0.925]
