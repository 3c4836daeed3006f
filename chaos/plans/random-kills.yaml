about: kill a random node every five seconds for three minutes
scenarios: [S63]
steps:
  - repeat:
      times: 36
      steps:
        - kill: any
        - wait: 2s
        - start: it
        - wait: 3s
  - expect: whole
