"""ioredis runs unchanged: `tests/run --long clients`."""

from pathlib import Path

from kit import Child, equal
from streams.harness import lone_node, port_of

PROGRAM = """
const Redis = require("ioredis");
const [producer, consumer] = [0, 1].map(() => new Redis(Number(process.argv[1])));
(async () => {
  await producer.xgroup("CREATE", "orders", "billing", "$", "MKSTREAM");
  const reading = consumer.xreadgroup("GROUP", "billing", "one", "BLOCK", 0, "STREAMS", "orders", ">");
  await producer.multi().xadd("orders", "*", "n", 1).xadd("orders", "*", "n", 2).exec();
  const [[, entries]] = await reading;
  const acknowledged = await consumer.xack("orders", "billing", ...entries.map(([id]) => id));
  console.log(entries.map(([, fields]) => fields).join(), acknowledged, await producer.quit(), await consumer.quit());
})();
"""


def test_ioredis():
    program = Child("node", "-e", PROGRAM, port_of(lone_node()), cwd=Path.home() / ".cache/dolomedes-clients").finish()
    equal((program.stdout, program.stderr), ("n,1,n,2 2 OK OK\n", ""))
