// BullMQ. The producer is `node bullmq_jobs.js`, and the worker is `node bullmq_jobs.js worker`.
const { appendFile } = require("node:fs/promises");
const { createInterface } = require("node:readline");
const { setTimeout: sleep } = require("node:timers/promises");
const { Queue, Worker } = require("bullmq");

const connection = { url: process.env.QUEUE_URL ?? "redis://localhost:6379" };
const settings = process.env.TUNED ? { lockDuration: 10_000, stalledInterval: 5_000 } : {};

async function work(job) {
  await sleep(100);
  await appendFile("done.log", `${job.data.id}\n`);
}

async function produce() {
  const queue = new Queue("jobs", { connection });
  for await (const id of createInterface({ input: process.stdin })) {
    await queue.add("work", { id });
    console.log("ok");
  }
  await queue.close();
}

function consume() {
  const worker = new Worker("jobs", work, { connection, ...settings }).on("error", console.error);
  process.once("SIGTERM", () => worker.close());
}

if (process.argv.includes("worker")) consume();
else produce();
