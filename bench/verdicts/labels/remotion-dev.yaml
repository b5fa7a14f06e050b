repository: remotion-dev/template-tiktok
commit: 386ec6a04d556eade712804bfa3472e7443cde31
videos:
  - path: public/sample-video.mp4
    sha256: "4c73e2c23a79951d6f0d08986aff64e7929e47ac0092b4f6d3646c4011595ab1"
    traits: [upright, medium skin]
    cuts: []
    jump_cuts: []
    spans:
      - [0, 11.93, usable]
    overlays: []
