repository: omniscale-agency/omniscale-site
commit: 0f002c345a45a1f24153669fc27447c9fe63bc0b
videos:
  - path: public/videos/confirmation/rayan-welcome.mp4
    sha256: "4d47a0fce907624f1f0a220c88e87438c210b504f23883bc5b3bea6f84db6a1b"
    traits: [conversation, medium skin]
    cuts: []
    jump_cuts: [9.93, 17.07, 24.07]
    spans:
      - [0, 3.8, usable]
      - [3.8, 4.8, unsure]
      - [4.8, 26.2, usable]
    overlays: []
