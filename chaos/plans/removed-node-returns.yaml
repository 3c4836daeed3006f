about: restart a node that was removed while it was down
scenarios: [S41]
steps:
  - call: {victim: follower}
  - kill: victim
  - replace: victim
  - expect: whole
  - refused: {node: victim, saying: removed}
  - expect: writes
