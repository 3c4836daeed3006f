about: kill and partition leaders and followers under etcd's clients
scenarios: [S1, S11]
etcd: true
rounds: 2
steps:
  - kill: leader
  - expect: another-leader
  - start: it
  - expect: whole
  - cut: [leader, others]
  - wait: 5s
  - expect: writes
  - heal:
  - expect: whole
  - kill: follower
  - expect: writes
  - start: it
  - expect: whole
