// BullMQ with default settings adds and runs jobs. With process ids, the leader of its queue is killed meanwhile.
// Usage: bullmq_jobs.cjs QUEUE JOB_COUNT PORT[:PID] PORT[:PID] PORT[:PID]

const assert = require('node:assert/strict')
const { setTimeout: sleep } = require('node:timers/promises')
const { Queue, QueueEvents, Worker } = require('bullmq')
const Redis = require('ioredis')

const [name, count] = [process.argv[2], Number(process.argv[3])]
const nodes = new Map(process.argv.slice(4).map((node) => node.split(':').map(Number)))

/** Removes the leader of a key from `nodes`, and returns its process id. */
async function takeLeader(key) {
  const client = new Redis(Math.min(...nodes.keys()))
  const slot = await client.cluster('KEYSLOT', key)
  const shard = (await client.cluster('SLOTS')).find((it) => it[0] <= slot && slot <= it[1])
  const pid = nodes.get(shard[2][1])
  nodes.delete(shard[2][1])
  return pid
}

/** An add can time out during the failover. Its job id makes it safe to repeat. */
async function add(queue, number, attemptsLeft = 20) {
  const options = [{}, { delay: 50 }, { priority: 3 }][number % 3]
  await queue.add('record', number, { ...options, jobId: `job-${number}` }).catch((error) => {
    assert.ok(attemptsLeft && /^(TIMEOUT|CLUSTERDOWN|TRYAGAIN)/.test(error.message), error)
    console.error(`add: ${error.message}`)
    return add(queue, number, attemptsLeft - 1)
  })
}

async function main() {
  const victim = [...nodes.values()].every(Boolean) && (await takeLeader(`bull:${name}:wait`))
  const [first, second = first] = [...nodes.keys()].map((port) => ({ connection: { port } }))
  const [ran, completed, started] = [[], new Set(), Date.now()]
  const queue = new Queue(name, first)
  const events = new QueueEvents(name, { ...second, lastEventId: '0-0' })
  events.on('completed', ({ jobId }) => completed.add(jobId))
  await events.waitUntilReady()
  const record = async (job) => {
    if (ran.push(job.data) === Math.floor(count / 4) && victim) process.kill(victim, 'SIGKILL')
  }
  const workers = [first, second].map((options) => new Worker(name, record, options))
  for (const it of [queue, events, ...workers]) it.on('error', (error) => console.error(error.message))

  for (let number = 0; number < count; number++) await add(queue, number)
  for (let before = 0, progressTime = Date.now(); completed.size < count; await sleep(50)) {
    if (before < completed.size) [before, progressTime] = [completed.size, Date.now()]
    assert.ok(Date.now() - progressTime < 150_000, `only ${completed.size} jobs completed`)
  }
  assert.equal(new Set(ran).size, count)
  assert.equal(await queue.getCompletedCount(), count)
  console.log(`${count} jobs, ${ran.length} runs, in ${(Date.now() - started) / 1000} s`)
  console.log('all passed')
  process.exit()
}

main()
