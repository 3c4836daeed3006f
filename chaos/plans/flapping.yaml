about: partition the leader repeatedly, for 0.1 to 2 seconds at a time
scenarios: [S16]
steps:
  - repeat:
      times: 3
      steps:
        - cut: [leader, others]
        - wait: 100ms
        - heal:
        - wait: 300ms
        - cut: [leader, others]
        - wait: 300ms
        - heal:
        - wait: 300ms
        - cut: [leader, others]
        - wait: 900ms
        - heal:
        - wait: 300ms
        - cut: [leader, others]
        - wait: 2s
        - heal:
        - wait: 300ms
  - expect: whole
