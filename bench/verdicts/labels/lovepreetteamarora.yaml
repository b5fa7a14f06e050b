repository: lovepreetteamarora/parveenarora
commit: 0a3486648be71f70286640aaec21456e3fdf1a94
videos:
  - path: public/videos/podcast.mp4
    sha256: "0b4eb10d97d89a932fceee9b20e54bbad44f21af2a99a6656205a32186d2565b"
    traits: [podcast, conversation, upright, medium skin]
    cuts: [1.25, 2.5, 3.55, 4.5, 10.09, 11.3, 37.25]
    jump_cuts: [14.01, 15.77, 18.85, 32.24]
    spans:
      - [0, 1.25, no face]
      - [1.25, 2.5, overlay]
      - [2.5, 3.55, no face]
      - [3.55, 4.45, overlay]
      - [4.45, 4.8, transition]
      - [4.8, 10.09, usable]
      - [10.09, 11.3, turned]
      - [11.3, 37.05, usable]
      - [37.05, 37.45, transition]
      - [37.45, 43.54, no face]
    overlays:
      - [4.8, 11.3, 0.2, 0.67, 0.8, 0.77]
      - [11.3, 37.3, 0.18, 0.6, 0.82, 0.65]
