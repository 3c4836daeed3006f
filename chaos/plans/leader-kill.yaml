about: repeatedly kill the leaders of group 0 and of a queue with SIGKILL
scenarios: [S1]
rounds: 5
steps:
  - kill: leader
  - expect: another-leader
  - start: it
  - expect: whole
  - kill: queue-leader
  - expect: writes
  - start: it
  - expect: whole
