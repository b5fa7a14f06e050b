repository: gradio-app/gradio
commit: 375335e60e2b4504a57f3eef0eb6bca3c7bb765a
videos:
  - path: guides/assets/art-critic.mp4
    sha256: "e9b719100410c466f58eada0fa120d46e8ee4729bab64c9cdaca324625550f8c"
    traits: [medium skin]
    cuts: [0.03, 13.6]
    jump_cuts: []
    spans:
      - [0, 0.03, no face]
      - [0.03, 5.5, usable]
      - [5.5, 13.6, unsure]
      - [13.6, 13.62, no face]
    overlays:
      - [0.03, 13.6, 0, 0, 0.167, 1]
      - [0.03, 13.6, 0.475, 0.95, 0.53, 0.99]
      - [0.03, 13.6, 0.96, 0, 1, 0.08]
      - [0.03, 13.6, 0, 0.993, 1, 1]
