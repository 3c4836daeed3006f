about: make 100,000 delayed messages due at once
scenarios: [S53]
steps:
  - storm: {of: due-at-once, messages: 100000}
  - expect: whole
