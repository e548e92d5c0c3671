// Ports for the servers that tests start.
//
// They lie below the range from which the kernel takes the ports of clients. A client that tries again and again to
// reach a port of that range, while no server listens there, is at some time given that very port: then it is connected
// to itself and holds the server's port.
//
// Several test processes run side by side. Who wants a port claims it first: a socket at the same port of another
// loopback address, kept until the process ends, which tells the other processes to leave that port alone.
import { subscribe } from 'node:diagnostics_channel';
import { readFileSync } from 'node:fs';
import { createServer, type Server, type Socket } from 'node:net';

const first = 10_081; // fetch refuses 10080
const ofClients = Number(readFileSync('/proc/sys/net/ipv4/ip_local_port_range', 'utf8').split(/\s+/)[0]);
const count = (ofClients > first ? ofClients : 32_768) - first;

async function isBound(server: Server, host: string, port: number): Promise<boolean> {
  return await new Promise((done) => {
    server.once('error', () => done(false));
    server.listen({ host, port, exclusive: true }, () => done(true));
  });
}

/** A port at which nobody listens, and which no other test process will take. */
export async function freePort(): Promise<number> {
  const start = Math.floor(Math.random() * count);
  for (let i = 0; i < count; i++) {
    const port = first + ((start + i) % count);
    const claim = createServer();
    const probe = createServer();
    if ((await isBound(claim, '127.77.77.77', port)) && (await isBound(probe, '127.0.0.1', port))) {
      claim.unref();
      await new Promise((done) => probe.close(done));
      return port;
    }
    claim.close();
  }
  throw new Error(`no free port between ${first} and ${first + count}`);
}

/** Listens at 127.0.0.1 and keeps the process from ending no longer than its other work. */
export async function listen(server: Server, port?: number): Promise<number> {
  const at = port ?? (await freePort());
  await new Promise<void>((done, fail) => server.once('error', fail).listen(at, '127.0.0.1', done));
  server.unref();
  return at;
}

// Where a test has the server choose its port, it may still be one of the clients' range: a connection to oneself is
// refused.
subscribe('net.client.socket', (message) => {
  const { socket } = message as { socket: Socket };
  socket.once('connect', () => {
    if (socket.localPort !== undefined && socket.localPort === socket.remotePort &&
      socket.localAddress === socket.remoteAddress) {
      socket.destroy(Object.assign(new Error('connected to itself: nobody listens there'), { code: 'ECONNREFUSED' }));
    }
  });
});
