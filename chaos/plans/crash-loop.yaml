about: kill a node as soon as it has started, ten times
scenarios: [S5]
steps:
  - call: {victim: follower}
  - repeat:
      times: 10
      steps:
        - kill: victim
        - start: victim
  - expect: whole
