repository: livebloggerofficial/Testimonials-Page
commit: 8254f99262cdf288e9ecfd749bcfc8a616fe24d9
videos:
  - path: videos/testimonial1.mp4
    sha256: "cba0ba93e319abab63575e37cc3cd52a1051fe6a080c06e6ded2b4dbb3dc4588"
    traits: [conversation, light skin]
    cuts: []
    jump_cuts: []
    spans:
      - [0, 4.7, usable]
      - [4.7, 7.15, turned]
      - [7.15, 20.5, usable]
    overlays: []
  - path: videos/testimonial3.mp4
    sha256: "400ee5e19aac84a2129022240e8d62aaa4b94f9a5464e56c8e887008302596c6"
    traits: [conversation, light skin]
    cuts: []
    jump_cuts: []
    spans:
      - [0, 15.76, usable]
    overlays: []
