about: suspend the leader for 150 ms, for 2 seconds and for longer than a session's TTL
scenarios: [S6, S7]
steps:
  - freeze: leader
  - wait: 150ms
  - thaw: it
  - expect: whole
  - freeze: leader
  - wait: 2s
  - thaw: it
  - expect: another-leader
  - expect: whole
  - freeze: leader
  - wait: 7s
  - thaw: it
  - expect: another-leader
  - expect: whole
