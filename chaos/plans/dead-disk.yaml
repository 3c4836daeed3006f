about: fail all disk I/O on the leader, then on a follower (needs root)
scenarios: [S25, S31]
steps:
  - break-disk: leader
  - ended: it
  - expect: another-leader
  - start: it
  - expect: whole
  - break-disk: follower
  - ended: it
  - expect: writes
  - start: it
  - expect: whole
