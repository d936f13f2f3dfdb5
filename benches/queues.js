// Compares one ringdove node with one Valkey or Redis server on scripts, streams and BullMQ jobs.
//
//   (cd tests/clients && npm ci)
//   NODE_PATH=tests/clients/node_modules node benches/queues.js target/release/ringdove valkey-server [PATTERN]
//
// Each run uses a new server, and the two servers take turns. The table shows the medians of five runs. PATTERN selects
// rows by their names. CPU time and memory are read from /proc, so this program needs Linux.
const { spawn } = require('node:child_process');
const { once } = require('node:events');
const fs = require('node:fs');
const net = require('node:net');
const { setTimeout: sleep } = require('node:timers/promises');
const { Queue, Worker } = require('bullmq');
const Redis = require('ioredis');

const RUNS = 5;
const CLIENTS = 50;
const VALUE = 'v'.repeat(64);
const RELEASE = "if redis.call('get', KEYS[1]) == ARGV[1] then return redis.call('del', KEYS[1]) else return 0 end";

/** @typedef {{pid: number, port: number, clients: Redis[]}} Server */
/** @typedef {(string | number)[]} Command */

/** @returns {Promise<number>} */
async function freePort() {
  const listener = net.createServer().listen(0, '127.0.0.1');
  await once(listener, 'listening');
  const { port } = listener.address();
  await once(listener.close(), 'close');
  return port;
}

/**
 * Starts a server, measures it, and stops it.
 * @param {(port: number) => string[]} commandLine
 * @param {(server: Server) => Promise<number>} measure
 */
async function withServer(commandLine, measure) {
  const port = await freePort();
  const [program, ...args] = commandLine(port);
  const child = spawn(program, args, { stdio: 'ignore' });
  const exited = once(child, 'exit');
  await sleep(1000);
  const clients = Array.from({ length: CLIENTS }, () => new Redis(port, '127.0.0.1'));
  try {
    await Promise.all(clients.map((client) => client.get('ready')));
    return await measure({ pid: child.pid, port, clients });
  } finally {
    clients.forEach((client) => client.disconnect());
    child.kill('SIGKILL');
    await exited;
  }
}

/** The CPU time of all threads of a server, in microseconds. @param {Server} server */
function cpuUs({ pid }) {
  const ofThread = (thread) => parseInt(fs.readFileSync(`/proc/${pid}/task/${thread}/schedstat`, 'utf8')) / 1000;
  return fs.readdirSync(`/proc/${pid}/task`).reduce((sum, thread) => sum + ofThread(thread), 0);
}

/** @param {Server} server */
function residentBytes({ pid }) {
  return 1024 * Number(/VmRSS:\s*(\d+)/.exec(fs.readFileSync(`/proc/${pid}/status`, 'utf8'))[1]);
}

/** Sends one pipeline, and returns its replies. @param {Redis} client @param {Command[]} commands */
async function send(client, commands) {
  return (await client.pipeline(commands).exec()).map(([error, reply]) => {
    if (error || !reply) throw error ?? new Error(`${commands[0][0]} had no effect`);
    return reply;
  });
}

/**
 * Runs `count` operations in pipelines of `depth`, and returns the server's CPU time for each operation.
 * @param {Server} server @param {number} count @param {number} depth
 * @param {(index: number) => Command} command
 * @param {(reply: any) => Command} [followUp] makes a second command from each reply
 */
async function load(server, count, depth, command, followUp) {
  const before = cpuUs(server);
  let next = 0;
  await Promise.all(server.clients.map(async (client) => {
    while (next < count) {
      const replies = await send(client, Array.from({ length: depth }, () => command(next++)));
      if (followUp) await send(client, replies.map(followUp));
    }
  }));
  return (cpuUs(server) - before) / count;
}

/** @type {() => Command} */
const xadd = () => ['xadd', 'stream', '*', 'field', VALUE];

/** @param {Server} server @param {number} count @param {number} depth */
async function releaseLocks(server, count, depth) {
  const hash = await server.clients[0].script('load', RELEASE);
  await load(server, count, 100, (index) => ['set', `lock:${index}`, `token-${index}`, 'px', 600000]);
  return load(server, count, depth, (index) => ['evalsha', hash, 1, `lock:${index}`, `token-${index}`]);
}

/** @param {Server} server @param {number} count @param {number} depth */
async function consume(server, count, depth) {
  await load(server, count, 100, xadd);
  await server.clients[0].xgroup('create', 'stream', 'group', 0);
  const read = (index) => ['xreadgroup', 'group', 'group', `worker-${index % CLIENTS}`, 'count', 1, 'streams', 'stream', '>'];
  return load(server, count, depth, read, (reply) => ['xack', 'stream', 'group', reply.flat(4)[1]]);
}

/** @param {Server} server @param {(index: number) => Command} command */
async function bytesPerEntry(server, command) {
  const count = 1000000;
  await load(server, 10000, 100, command);
  const before = residentBytes(server);
  await load(server, count, 100, command);
  return (residentBytes(server) - before) / count;
}

/** Adds jobs one by one while a worker completes them. @param {Server} server */
async function runJobs(server) {
  const [count, connection] = [10000, { host: '127.0.0.1', port: server.port }];
  const queue = new Queue('jobs', { connection });
  const worker = new Worker('jobs', async () => 1, { connection, concurrency: CLIENTS });
  await Promise.all([queue.waitUntilReady(), worker.waitUntilReady()]);
  let [added, completed] = [0, 0];
  const finished = new Promise((resolve) => worker.on('completed', () => ++completed === count && resolve()));
  const [began, before] = [performance.now(), cpuUs(server)];
  await Promise.all(Array.from({ length: CLIENTS }, async () => {
    while (added < count) await queue.add('job', { index: added++ });
  }));
  await finished;
  const result = { perSecond: (1000 * count) / (performance.now() - began), cpuUs: (cpuUs(server) - before) / count };
  await Promise.all([worker.close(), queue.close()]);
  return result;
}

/** @type {[string, (server: Server) => Promise<number>][]} */
const ROWS = [
  ...[[1, 40000], [16, 160000]].flatMap(([depth, count]) => [
    [`Lock release, pipeline ${depth}: CPU µs`, (server) => releaseLocks(server, count, depth)],
    [`XADD, pipeline ${depth}: CPU µs`, (server) => load(server, count, depth, xadd)],
    [`XREADGROUP and XACK, pipeline ${depth}: CPU µs`, (server) => consume(server, count, depth)],
  ]),
  ['BullMQ: jobs per second', async (server) => (await runJobs(server)).perSecond],
  ['BullMQ: CPU µs per job', async (server) => (await runJobs(server)).cpuUs],
  ['Entry with one field of 64 B: bytes', (server) => bytesPerEntry(server, xadd)],
  ['Entry with three short fields: bytes', (server) =>
    bytesPerEntry(server, (index) => ['xadd', 'stream', '*', 'event', 'active', 'jobId', index, 'prev', 'waiting'])],
];

async function main() {
  const [ringdove, other, pattern = ''] = process.argv.slice(2);
  if (!other) throw new Error('usage: queues.js RINGDOVE VALKEY-SERVER [PATTERN]');
  const sides = [
    (port) => [ringdove, 'node', '--together', '0', '--resp', `127.0.0.1:${port}`, '--quic', '127.0.0.1:0', '--admin', '127.0.0.1:0'],
    (port) => [other, '--bind', '127.0.0.1', '--port', `${port}`, '--save', ''],
  ];
  console.log('| | ringdove | other | ratio |\n|---|---|---|---|');
  for (const [name, measure] of ROWS.filter(([name]) => new RegExp(pattern).test(name))) {
    const samples = [[], []];
    for (let run = 0; run < RUNS; run++) {
      for (const side of run % 2 ? [1, 0] : [0, 1]) samples[side].push(await withServer(sides[side], measure));
    }
    const [ours, theirs] = samples.map((values) => values.sort((a, b) => a - b)[RUNS >> 1]);
    console.log(`| ${name} | ${Number(ours.toPrecision(3))} | ${Number(theirs.toPrecision(3))} | ${(ours / theirs).toFixed(2)} |`);
  }
}

main();
