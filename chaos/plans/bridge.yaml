about: partition the leader from one follower while the third node reaches both
scenarios: [S14]
rounds: 2
steps:
  - cut: [leader, follower]
  - wait: 5s
  - expect: writes
  - heal:
  - expect: whole
