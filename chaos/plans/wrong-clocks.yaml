about: set one clock two hours ahead and another two hours behind, then force leader changes
scenarios: [S32, S33]
steps:
  - call: {ahead: leader, behind: follower}
  - set-clock: {node: ahead, off-by: 2h}
  - set-clock: {node: behind, off-by: -2h}
  - kill: ahead
  - expect: writes
  - start: it
  - expect: whole
  - kill: behind
  - expect: writes
  - start: it
  - expect: whole
  - repeat:
      times: 4
      steps:
        - kill: leader
        - expect: another-leader
        - start: it
        - expect: whole
