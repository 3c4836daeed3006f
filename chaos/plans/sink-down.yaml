about: kill ClickHouse and the nodes at random while a job delivers to it
scenarios: [S64]
steps:
  - sink-crawl: {pages: 2000, items: 4, kills: 4}
  - expect: whole
