repository: KiranSharma7/bloomdots
commit: 291770c17ac0d1c5f0b6839256f3d0ff662407d9
videos:
  - path: videos/podcast.mp4
    sha256: "7f316929add60ab05cb3edaa91a5acf6bdc4bbe9c2001676238e010fb2ca17c3"
    traits: [podcast, conversation, light skin]
    cuts: []
    jump_cuts: []
    spans:
      - [0, 5.5, unsure]
      - [5.5, 10.18, usable]
    overlays: []
