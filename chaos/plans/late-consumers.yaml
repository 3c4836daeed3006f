about: make consumers overrun their leases for 15 seconds
scenarios: [S49]
steps:
  - late-consumers: 15s
  - expect: whole
