// Connects one socket.io server to each node with the Redis adapter: `socket_io.cjs PORT...`.

const assert = require("node:assert/strict");
const { once } = require("node:events");
const http = require("node:http");
const { createAdapter, createShardedAdapter } = require("@socket.io/redis-adapter");
const { Redis } = require("ioredis");
const { Server } = require("socket.io");
const { io } = require("socket.io-client");

async function start(port, db, adapter) {
  const [publisher, subscriber] = [new Redis({ port, db }), new Redis({ port, db })];
  await Promise.all([publisher.ping(), subscriber.ping()]);
  const listener = http.createServer().listen(0, "127.0.0.1");
  await once(listener, "listening");
  const server = new Server(listener, { adapter: adapter(publisher, subscriber) });
  server.on("port", (reply) => reply(port));
  const client = io(`http://127.0.0.1:${listener.address().port}`);
  await once(client, "connect");
  await subscriber.ping();
  async function stop() {
    client.close();
    await server.close();
    await subscriber.ping();
  }
  return { server, client, stop };
}

async function main(ports) {
  for (const db of [0, 2]) {
    for (const adapter of [createAdapter, createShardedAdapter]) {
      const nodes = await Promise.all(ports.map((port) => start(port, db, adapter)));
      const { server } = nodes[0];
      const received = Promise.all(nodes.map(({ client }) => once(client, "news")));
      server.emit("news", db);
      assert.deepEqual(await received, ports.map(() => [db]));
      assert.equal((await server.fetchSockets()).length, ports.length);
      assert.deepEqual(new Set(await server.serverSideEmitWithAck("port")), new Set(ports.slice(1)));
      await Promise.all(nodes.map(({ stop }) => stop()));
    }
  }
  console.log("all passed");
  process.exit(0);
}

setTimeout(() => assert.fail("timed out"), 60_000);
main(process.argv.slice(2).map(Number));
