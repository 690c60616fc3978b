// An API that queues mails with BullMQ, and a worker that records them as sent.
const http = require("http");
const { Queue, QueueScheduler, Worker } = require("bullmq");
const Redis = require("ioredis");

// Commands wait for a reconnection. Early releases of BullMQ do not set these options themselves.
const connection = { host: "redis", port: 6379, maxRetriesPerRequest: null, enableReadyCheck: false };
const stalls = { stalledInterval: 5000, maxStalledCount: 100 };
const log = (error) => console.log("queue:", error.message);

if (process.argv[2] === "worker") {
  const db = new Redis(connection).on("error", log);
  const send = (job) => db.sadd("sent", job.data.id);
  new Worker("mail", send, { connection, lockDuration: 5000, ...stalls }).on("error", log);
  // BullMQ 1 needs a scheduler for retries and abandoned jobs.
  if (QueueScheduler) new QueueScheduler("mail", { connection, ...stalls }).on("error", log);
} else {
  const defaultJobOptions = { attempts: 1000, backoff: 1000, removeOnComplete: true };
  const queue = new Queue("mail", { connection, defaultJobOptions }).on("error", log);
  http.createServer(async (request, response) => {
    try {
      await queue.add("mail", { id: request.url.split("/").pop() });
    } catch (error) {
      log(error);
      response.statusCode = 503;
    }
    response.end();
  }).listen(8080);
}
