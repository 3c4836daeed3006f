about: redrive 20,000 dead letters while repeatedly killing their leader
scenarios: [S54]
steps:
  - storm:
      of: dead-letters
      messages: 20000
      meanwhile:
        - repeat:
            times: 3
            steps:
              - kill: queue-leader
              - expect: writes
              - start: it
              - expect: whole
