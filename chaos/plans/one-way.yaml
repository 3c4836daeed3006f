about: block the leader's outgoing traffic, then its incoming traffic
scenarios: [S12, S13]
steps:
  # The leader learns of its successor but cannot reach it. It must fail its pending calls, or clients wait until they time out.
  - cut-way: [leader, others]
  - wait: 5s
  - expect: writes
  - heal:
  - expect: whole
  - cut-way: [others, leader]
  - wait: 5s
  - expect: writes
  - heal:
  - expect: whole
