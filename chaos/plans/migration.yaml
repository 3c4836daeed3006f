about: replace every node, one at a time
scenarios: [S35, S38]
steps:
  - replace: n1
  - expect: whole
  # Let clients refresh their member list, or they would know only removed nodes in the end.
  - wait: 11s
  - replace: n2
  - expect: whole
  - wait: 11s
  - replace: n3
  - expect: whole
