about: deliver one million records to ClickHouse while it and the nodes are killed at random
steps:
  - sink-crawl: {pages: 200000, items: 4, kills: 20}
  - expect: whole
