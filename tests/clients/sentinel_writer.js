// Writes through the Sentinel support of ioredis or node-redis until standard input ends.
//
// Usage: sentinel_writer.js ioredis|node-redis PASSWORD SENTINEL_PASSWORD HOST:PORT...
//
// Adds ever higher numbers to the set that is named after the library. For each acknowledged write, prints the number
// and the times at which the write began and ended, in milliseconds.
'use strict';

const { setTimeout: sleep } = require('node:timers/promises');

const [library, password, sentinelPassword, ...addresses] = process.argv.slice(2);
const nodes = addresses.map((address) => ({ host: address.split(':')[0], port: Number(address.split(':')[1]) }));

// node-redis logs some errors to standard output.
console.log = console.error;

/** @param {unknown} error */
function report(error) {
  console.error(Date.now(), String(error));
}

/**
 * For each library, a function that connects, and returns a function that writes one member.
 * @type {Record<string, () => Promise<(member: string) => Promise<unknown>>>}
 */
const connectors = {
  async ioredis() {
    const Redis = require('ioredis');
    const client = new Redis({
      sentinels: nodes,
      name: 'mymaster',
      password,
      sentinelPassword,
      failoverDetector: true,
      sentinelCommandTimeout: 500,
      socketTimeout: 2000,
    });
    client.on('error', report);
    // ioredis gives up for good if `+switch-master` arrives while it is asking a sentinel for the master.
    client.on('end', () => client.connect().catch(report));
    return (member) => client.sadd(library, member);
  },

  async 'node-redis'() {
    const { createSentinel } = require('@redis/client');
    const client = createSentinel({
      name: 'mymaster',
      sentinelRootNodes: nodes,
      nodeClientOptions: { password, pingInterval: 1000, socket: { socketTimeout: 2000, reconnectStrategy: false } },
      sentinelClientOptions: { password: sentinelPassword, pingInterval: 250, socket: { socketTimeout: 1000 } },
    });
    client.on('error', report);
    await client.connect();
    return (member) => client.sAdd(library, member);
  },
};

async function main() {
  process.stdin.on('end', () => process.exit(0)).resume();
  const write = await connectors[library]();
  for (let number = 0; ; number++) {
    const beganMs = Date.now();
    await write(String(number)).then(() => process.stdout.write(`${number} ${beganMs} ${Date.now()}\n`), report);
    await sleep(50);
  }
}

main();
