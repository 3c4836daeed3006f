about: expire the leases of 50,000 messages at once, just after killing their leader
scenarios: [S51]
steps:
  - storm:
      of: abandoned
      messages: 50000
      meanwhile:
        - kill: queue-leader
        - expect: writes
        - start: it
        - expect: whole
