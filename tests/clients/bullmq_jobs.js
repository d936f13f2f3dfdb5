// `bullmq_jobs.js work|enqueue URL`: a BullMQ worker, or a producer of its jobs. tests/chaos/workers.rs describes the output.
const { Queue, Worker } = require("bullmq");
const { setTimeout: sleep } = require("node:timers/promises");

const PERIOD_MS = 200;
const [role, url] = process.argv.slice(2);
// The hash tag keeps the keys of the queue in one slot, as in Redis Cluster.
const options = { connection: { url }, prefix: "{bull}" };

async function enqueue() {
  const queue = new Queue("jobs", options);
  let isStopping = false;
  process.on("SIGTERM", () => (isStopping = true));
  for (let number = 0; !isStopping; number++) {
    await queue.add("job", { number });
    console.log(`enqueued ${number}`);
    await sleep(PERIOD_MS);
  }
  console.log("stopped");
  await queue.close();
  process.stdin.destroy();
}

process.stdin.on("end", () => process.exit(1)).resume();
if (role === "work") {
  const worker = new Worker("jobs", async (job) => console.log(`ran ${job.data.number}`), options);
  worker.on("error", (error) => console.log(`error ${error.message}`));
} else {
  enqueue();
}
