about: partition a follower, kill the leader, then heal the partition
scenarios: [S1, S63]
steps:
  - call: {far: follower}
  - cut: [far, others]
  - wait: 2s
  - call: {dead: leader}
  - kill: dead
  - wait: 3s
  # There is no quorum until the partition heals.
  - heal:
  - expect: writes
  - start: dead
  - expect: whole
