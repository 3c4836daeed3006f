about: gracefully restart each node in turn
scenarios: [S59, S61]
steps:
  - stop: n1
  - start: it
  - expect: whole
  - stop: n2
  - start: it
  - expect: whole
  - stop: n3
  - start: it
  - expect: whole
