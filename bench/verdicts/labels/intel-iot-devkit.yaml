repository: intel-iot-devkit/sample-videos
commit: 57978890822836f2b4743852f04f62fc511757e4
videos:
  - path: asl_gestures/book.mkv
    sha256: "6ddf59ef6c4fdb6907802c33dec01ed5db2e0401ecf4f3b68c6c78fede62b4dc"
    traits: [light skin]
    cuts: []
    jump_cuts: []
    spans:
      - [0, 3.63, small]
    overlays: []
