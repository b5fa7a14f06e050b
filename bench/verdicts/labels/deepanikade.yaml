repository: DeepaNikade/Body_Language
commit: 57d4aab54725b521e701ca2868e83f11a70ba037
videos:
  - path: interview.mp4
    sha256: "8bab6b211525cf55567b0e80a133d9ff4eda75c4643d49aa6172cc0754d9afef"
    traits: [medium skin]
    cuts: []
    jump_cuts: []
    spans:
      - [0, 19.5, usable]
      - [19.5, 23.35, unsure]
    overlays: []
