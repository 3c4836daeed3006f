about: roll a node's disk back to an earlier state
scenarios: [S29, S37]
steps:
  - call: {victim: follower}
  - kill: victim
  - copy-disk: victim
  - start: victim
  - expect: whole
  - wait: 3s
  - kill: victim
  - put-back-disk: victim
  # A new leader does not know which entries the victim had acknowledged.
  - kill: leader
  - start: it
  - expect: writes
  # The victim may have forgotten a vote, so it must not rejoin under its old identity.
  - refused: {node: victim, saying: older}
  - replace: victim
  - expect: whole
