// Runs the recipe for leases 20 times on one connection. The first computation fails.
// Usage: lease_recipe.cjs PORT RECIPE
const assert = require('node:assert/strict')
const { setTimeout: sleep } = require('node:timers/promises')
const { runInThisContext } = require('node:vm')
const { createClient } = require('redis')

async function main() {
  const getOrFill = runInThisContext(`(${process.argv[3]})`)
  const client = await createClient({ url: `redis://127.0.0.1:${process.argv[2]}/2` }).connect()
  let calls = 0
  const compute = async () => {
    await sleep(100)
    if (++calls === 1) throw new Error('the source failed')
    return 'value'
  }
  const results = await Promise.allSettled(Array.from({ length: 20 }, () => getOrFill(client, 'js', 60000, compute)))
  assert.deepEqual([results.filter(it => it.value === 'value').length, calls], [19, 2])
  await client.quit()
}

main()
