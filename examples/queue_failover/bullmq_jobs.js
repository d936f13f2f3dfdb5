// Usage: node bullmq_jobs.js PRODUCER_URL WORKER_URL
//
// Enqueues and runs BullMQ jobs until the standard input is closed, and prints one line for each event.

const assert = require('node:assert');
const { setTimeout: sleep } = require('node:timers/promises');
const { Queue, Worker } = require('bullmq');

const BACKLOG = 500;
const PRODUCERS = 16;
const concurrently = task => Promise.all(Array.from({ length: PRODUCERS }, task));
const [producerUrl, workerUrl] = process.argv.slice(2);
const report = error => console.log(`error ${error.message.split('\n')[0]}`);
const ran = new Set();
let sent = 0;
let failed = 0;

const queue = new Queue('jobs', { connection: { url: producerUrl } }).on('error', report);

async function enqueue() {
  const number = sent++;
  try {
    await queue.add('job', { number });
    console.log(`acknowledged ${number}`);
  } catch (error) {
    failed++;
    report(error);
  }
}

async function run(job) {
  await sleep(10);
  ran.add(job.data.number);
  console.log(`ran ${job.data.number}`);
}

async function produce() {
  while (!process.stdin.readableEnded) await (sent - failed - ran.size < BACKLOG ? enqueue() : sleep(5));
}

async function main() {
  process.stdin.resume();
  while (sent < BACKLOG) await concurrently(enqueue);
  const options = { connection: { url: workerUrl }, concurrency: 8 };
  const workers = Array.from({ length: 2 }, () => new Worker('jobs', run, options).on('error', report));
  await concurrently(produce);
  while (await queue.getJobCountByTypes('waiting', 'active') > 0) await sleep(50);
  assert.deepStrictEqual(await queue.getJobCounts('completed', 'failed'), { completed: ran.size, failed: 0 });
  await Promise.all(workers.map(worker => worker.close()));
  await queue.close();
}

main();
