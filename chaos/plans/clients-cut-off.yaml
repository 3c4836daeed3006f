about: partition the leader from all clients, but not from other nodes
scenarios: [S19]
steps:
  - cut: [leader, clients]
  - wait: 5s
  - expect: writes
  - heal:
  - expect: whole
