repository: mihirk2309/FaceSwap
commit: 80e24b478b6d2aa66a356ddd03325b58e7a2bf46
videos:
  - path: kobe.mp4
    sha256: "37e4909f12763b838f98ab2da690c4f9f9eefb02b9e92ce471d7942b0792bb03"
    traits: [conversation, dark skin]
    cuts: []
    jump_cuts: [7.23]
    spans:
      - [0, 1, still]
      - [1, 1.3, overlay]
      - [1.3, 10.2, usable]
    overlays:
      - [0.85, 1.3, 0.53, 0.67, 0.67, 0.85]
