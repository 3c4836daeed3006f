about: add latency, reset connections and corrupt traffic
scenarios: [S18, S20, S22]
steps:
  - slow-links: 50ms
  - wait: 5s
  - expect: writes
  - heal:
  - expect: whole
  - repeat:
      times: 5
      steps:
        - reset-links:
        - wait: 300ms
  - expect: whole
  - flip-bytes: 30
  - expect: whole
