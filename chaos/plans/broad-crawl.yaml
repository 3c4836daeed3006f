about: crawl thousands of hosts with 1,024 open files per node
scenarios: [S10]
open-files: 1024
steps:
  - broad-crawl: {hosts: 10000, pages: 5}
  - expect: whole
