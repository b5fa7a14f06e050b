repository: yakhyo/face-reidentification
commit: 709b3903fc9503ddbec3436e712c08e4ce56ddbf
videos:
  - path: assets/in_video.mp4
    sha256: "ea6546b7094c7dad44f1c4984a650a90bab9040a6d2ab02a2b942f20311505b3"
    traits: [conversation, light skin]
    cuts: [4.34, 11.26, 16.73, 18.85, 23.06]
    jump_cuts: []
    spans:
      - [0, 4.34, unsure]
      - [4.34, 16.73, usable]
      - [16.73, 17.25, covered]
      - [17.25, 26.36, usable]
    overlays:
      - [0, 26.36, 0.04, 0.07, 0.14, 0.17]
