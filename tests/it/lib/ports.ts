// Allocates ports for the servers that tests start.
//
// The ports are below the kernel's ephemeral range. A client that repeatedly connects to an ephemeral port with no
// listener is eventually assigned that same port. It then connects to itself and occupies the server's port.
//
// Several test processes run concurrently. To reserve a port, a process binds the same port on another loopback
// address, and keeps that socket until it exits.
import { subscribe } from 'node:diagnostics_channel';
import { once } from 'node:events';
import { readFileSync } from 'node:fs';
import { createServer, type Server, type Socket } from 'node:net';

const first = 10_081; // fetch() blocks port 10080.
const firstEphemeral = Number(readFileSync('/proc/sys/net/ipv4/ip_local_port_range', 'utf8').split(/\s+/)[0]);
const count = (firstEphemeral > first ? firstEphemeral : 32_768) - first;

async function tryListen(server: Server, host: string, port: number): Promise<boolean> {
  return await new Promise((done) => {
    server.once('error', () => done(false));
    server.listen({ host, port, exclusive: true }, () => done(true));
  });
}

/** Returns an unused port, and reserves it so that no other test process uses it. */
export async function freePort(): Promise<number> {
  const start = Math.floor(Math.random() * count);
  for (let i = 0; i < count; i++) {
    const port = first + ((start + i) % count);
    const claim = createServer();
    const probe = createServer();
    if ((await tryListen(claim, '127.77.77.77', port)) && (await tryListen(probe, '127.0.0.1', port))) {
      claim.unref();
      await new Promise((done) => probe.close(done));
      return port;
    }
    claim.close();
  }
  throw new Error(`no free port between ${first} and ${first + count}`);
}

/** Listens on a loopback address and returns the port. The listener does not keep the process alive. */
export async function listen(server: Server, port?: number, host = '127.0.0.1'): Promise<number> {
  const at = port ?? (await freePort());
  await once(server.listen(at, host), 'listening');
  server.unref();
  return at;
}

// Treat a socket that connects to itself as a refused connection. This can happen if a server chooses its own port,
// because that port may be in the ephemeral range.
subscribe('net.client.socket', (message) => {
  const { socket } = message as { socket: Socket };
  socket.once('connect', () => {
    if (
      socket.localPort !== undefined &&
      socket.localPort === socket.remotePort &&
      socket.localAddress === socket.remoteAddress
    ) {
      socket.destroy(Object.assign(new Error('no listener: connected to itself'), { code: 'ECONNREFUSED' }));
    }
  });
});
