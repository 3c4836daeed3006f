about: fail fsync on the leader, then on a follower
scenarios: [S25]
steps:
  - fail-syncs: leader
  - ended: it
  - expect: another-leader
  - start: it
  - expect: whole
  - fail-syncs: follower
  - ended: it
  - expect: writes
  - start: it
  - expect: whole
