about: cut the power to one node, then two, then all (needs root)
scenarios: [S24]
steps:
  - cut-power: leader
  - start: it
  - expect: whole
  - cut-power: [leader, follower]
  - start: it
  - expect: whole
  - cut-power: everybody
  - start: it
  - expect: whole
