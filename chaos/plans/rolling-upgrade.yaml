about: replace the nodes of an older release one by one (needs --old-binary)
scenarios: [S60]
steps:
  - upgrade: n1
  - expect: whole
  - expect: old-client
  - upgrade: n2
  - expect: whole
  - expect: old-client
  # An old node has to replay, and catch up on, what new leaders wrote.
  - kill: n3
  - expect: writes
  - start: n3
  - expect: whole
  - upgrade: n3
  - expect: whole
  - expect: upgraded
  - expect: old-client
