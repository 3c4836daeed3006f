about: saturate every core with other processes, and expect no election
scenarios: [S9]
steps:
  - expect: whole
  - busy-neighbour: 12s
  - expect: whole
