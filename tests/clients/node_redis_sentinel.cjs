// Checks node-redis against `evenkeel up --sentinel`: freezes the master, and then kills its successor.
//
// Arguments: SENTINEL_PORT:REDIS_PORT:PROCESS_ID of each node.
'use strict'

const { setTimeout: sleep } = require('node:timers/promises')
const { createClient, createSentinel } = require('redis')

const host = '127.0.0.1'
const nodes = process.argv.slice(2).map((node) => {
  const [sentinelPort, redisPort, processId] = node.split(':').map(Number)
  return { sentinelPort, redisPort, processId }
})

let frozen
process.on('exit', () => frozen && process.kill(frozen.processId, 'SIGCONT'))
for (const signal of ['SIGHUP', 'SIGINT', 'SIGTERM']) process.on(signal, () => process.exit(1))

async function eventually(condition, action) {
  let lastError = 'none'
  // A timer, because a command that was sent to a frozen node may never end.
  const deadline = setTimeout(() => {
    console.error(`timed out waiting until ${condition}; last error: ${lastError}`)
    process.exit(1)
  }, 60000)
  for (;;) {
    const result = await action().catch((error) => { lastError = error })
    if (result) {
      clearTimeout(deadline)
      return result
    }
    await sleep(50)
  }
}

// Returns the master that this node names, if it lists all other nodes as replicas.
async function masterNamedBy(node) {
  const sentinel = createClient({ socket: { host, port: node.sentinelPort, reconnectStrategy: false } })
  await sentinel.on('error', () => {}).connect()
  try {
    const replicas = await sentinel.sendCommand(['SENTINEL', 'REPLICAS', 'mymaster'])
    const [, port] = await sentinel.sendCommand(['SENTINEL', 'GET-MASTER-ADDR-BY-NAME', 'mymaster'])
    return replicas.length === nodes.length - 1 && nodes.find((other) => other.redisPort === Number(port))
  } finally {
    sentinel.destroy()
  }
}

function agreedMaster() {
  return eventually('the sentinels agree', async () => {
    const named = await Promise.all(nodes.map(masterNamedBy))
    return new Set(named).size === 1 && named[0]
  })
}

function expectWork(client, value, isExpectedPort) {
  return eventually(`the client works ${value}`, async () => {
    await client.set('greeting', value)
    return await client.get('greeting') === value && isExpectedPort(client.getMasterNode().port)
  })
}

async function main() {
  // The master is also the first sentinel, so the client has to replace both.
  const first = await agreedMaster()
  const ordered = [first, ...nodes.filter((node) => node !== first)]
  const client = createSentinel({
    name: 'mymaster',
    sentinelRootNodes: ordered.map((node) => ({ host, port: node.sentinelPort })),
    sentinelClientOptions: { pingInterval: 500, socket: { connectTimeout: 1000, socketTimeout: 1500 } },
    // Otherwise the client keeps connecting to a dead master, and asks no sentinel meanwhile.
    nodeClientOptions: { socket: { reconnectStrategy: false } },
    maxCommandRediscovers: 0,
  })
  await client.on('error', () => {}).connect()
  await expectWork(client, 'on the master', (port) => port === first.redisPort)

  frozen = first
  process.kill(first.processId, 'SIGSTOP')
  await expectWork(client, 'after the freeze', (port) => port !== first.redisPort)
  process.kill(first.processId, 'SIGCONT')
  frozen = undefined

  const second = await agreedMaster()
  process.kill(second.processId, 'SIGKILL')
  await expectWork(client, 'after the kill', (port) => port !== second.redisPort)
  await client.destroy()
  console.log('all passed')
}

main().catch((error) => {
  console.error(error)
  process.exit(1)
})
