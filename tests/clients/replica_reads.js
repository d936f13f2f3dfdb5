// Reads from replicas with ioredis.
//
// Usage: replica_reads.js cluster|standalone HOST:PORT...
//
// The nodes have three replicas and --announce-replicas.

const assert = require("node:assert");
const Redis = require("ioredis");

const [mode, ...addresses] = process.argv.slice(2);
const nodes = addresses.map((address) => ({ host: address.split(":")[0], port: Number(address.split(":")[1]) }));

async function main() {
  const connect = (role) =>
    mode === "cluster"
      ? new Redis.Cluster(nodes, { scaleReads: role })
      : new Redis({ sentinels: nodes, name: "mymaster", role, sentinelRetryStrategy: () => null });
  const [writer, reader] = [connect("master"), connect("slave")];
  for (let number = 0; number < 50; number++) {
    await writer.set(`key:${number}`, number);
    assert.strictEqual(await reader.get(`key:${number}`), String(number));
  }
  if (mode === "standalone") {
    assert.strictEqual((await reader.role())[0], "slave");
  }
  [writer, reader].forEach((client) => client.disconnect());
  console.log("content");
}

main().catch((error) => {
  console.error(error);
  process.exit(1);
});
