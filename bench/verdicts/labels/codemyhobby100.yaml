repository: codemyhobby100/digital-nerd
commit: bd05c4678260385836aac96d9f30852863832572
videos:
  - path: public/images/testimony2.mp4
    sha256: "ad21ff527a05d7037f32d15c6c78742ab84943a1f7c178f979ad6cb3c891806e"
    traits: [upright, low bitrate, dark skin]
    cuts: [2.63, 8.3, 9.9, 11.48, 17.8]
    jump_cuts: []
    spans:
      - [0, 2.4, turned, small]
      - [2.4, 2.87, transition]
      - [2.87, 9.9, turned]
      - [9.9, 11.3, covered]
      - [11.3, 11.65, transition]
      - [11.65, 17.8, turned]
      - [17.8, 20, no face]
    overlays: []
