about: fill a follower's disk, then the leader's, then all disks (needs root)
scenarios: [S26]
steps:
  - fill-disk: follower
  - flood: 100
  - ended: it
  - expect: writes
  - start: it
  - expect: whole
  - fill-disk: leader
  # Use up the space left in its log.
  - flood: 100
  - ended: it
  - expect: another-leader
  - start: it
  - expect: whole
  - fill-disk: everybody
  - flood: 100
  - wait: 3s
  - kill: everybody
  - start: everybody
  - expect: whole
