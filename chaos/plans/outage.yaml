about: kill a quorum, then all nodes at once
scenarios: [S3]
steps:
  - kill: [leader, follower]
  - wait: 3s
  - start: it
  - expect: whole
  - kill: everybody
  - wait: 3s
  - start: it
  - expect: whole
