about: delete or truncate database files of a stopped node
scenarios: [S29]
steps:
  - kill: follower
  - damage: {node: it, file: db/CURRENT, how: delete}
  - refused: {node: it, saying: damaged}
  # `cluster remove` must wait until every group has its new members, or the next kill would cost a quorum.
  - replace: it
  - expect: whole
  - kill: follower
  - damage: {node: it, file: db/MANIFEST-*, how: cut}
  - refused: {node: it, saying: empty data directory}
  - replace: it
  - expect: whole
  - kill: follower
  - damage: {node: it, file: db/*.log, how: cut}
  - refused: {node: it, saying: empty data directory}
  - replace: it
  - expect: whole
