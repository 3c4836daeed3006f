about: exhaust the leader's memory
scenarios: [S9]
steps:
  - no-memory: leader
  - flood: 200
  - ended: it
  - expect: another-leader
  - start: it
  - expect: whole
