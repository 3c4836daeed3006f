about: kill the leader, delete its data and replace it with a new node
scenarios: [S36, S38]
steps:
  - kill: leader
  - lose-disk: it
  - replace: it
  - expect: whole
