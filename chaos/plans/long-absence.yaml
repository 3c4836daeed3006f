about: keep a follower down until the log is compacted and it needs a snapshot
scenarios: [S43, S46]
steps:
  - kill: follower
  - flood: 200
  - start: it
  - expect: snapshot
  - expect: whole
