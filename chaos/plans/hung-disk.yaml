about: stall the leader's disk, first briefly and then for ten seconds (needs root)
scenarios: [S27, S28]
steps:
  - repeat:
      times: 10
      steps:
        - hang-disk: leader
        - wait: 200ms
        - mend-disk: it
        - wait: 200ms
  - expect: writes
  - hang-disk: leader
  - wait: 10s
  - expect: writes
  - mend-disk: it
  - expect: whole
