about: make the leader's disk read-only, then a follower's (needs root)
scenarios: [S31]
steps:
  - read-only-disk: leader
  - ended: it
  - expect: another-leader
  - start: it
  - expect: whole
  - read-only-disk: follower
  - ended: it
  - expect: writes
  - start: it
  - expect: whole
