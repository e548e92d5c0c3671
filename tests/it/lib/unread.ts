// Misbehaving HTTP clients that do not read their response, or do not finish sending their request.
import { connect, type Socket } from 'node:net';
import type { Client } from './http.js';

/** Sends a request and reads only the first chunk of the response. The status is 0 if the connection closes first. */
async function send({ port, hostname }: URL, request: string): Promise<{ socket: Socket; status: number }> {
  const socket = connect(Number(port), hostname);
  socket.on('error', () => undefined);
  socket.write(request);
  const status = await new Promise<number>((done) => {
    socket.once('data', (bytes: Buffer) => {
      socket.pause();
      done(Number(bytes.toString('latin1', 9, 12)));
    });
    socket.once('close', () => done(0));
  });
  return { socket, status };
}

export async function postWithoutReading(client: Client, sql: string): Promise<{ socket: Socket; status: number }> {
  const body = JSON.stringify({ sql });
  const headers = [
    'Host: x',
    `Authorization: Bearer ${client.token}`,
    'Content-Type: application/json',
    `Content-Length: ${Buffer.byteLength(body)}`,
  ];
  return await send(new URL(client.url), `POST /v1/api/sql HTTP/1.1\r\n${headers.join('\r\n')}\r\n\r\n${body}`);
}

/** Sends request headers with a Content-Length of `bytes`, but never sends the body. */
export function announce(url: string, bytes: number, token = ''): { socket: Socket; status: Promise<number> } {
  const { port, hostname } = new URL(url);
  const socket = connect(Number(port), hostname).on('error', () => undefined);
  socket.write(
    'POST /v1/api/sql HTTP/1.1\r\nHost: x\r\nContent-Type: application/json\r\n' +
      `${token && `Authorization: Bearer ${token}\r\n`}Content-Length: ${bytes}\r\n\r\n`,
  );
  const status = new Promise<number>((done) =>
    socket.once('data', (response: Buffer) => done(Number(response.toString('latin1', 9, 12)))),
  );
  return { socket, status };
}

export async function getWithoutReading(address: string): Promise<Socket> {
  const url = new URL(address);
  return (await send(url, `GET ${url.pathname}${url.search} HTTP/1.1\r\nHost: x\r\n\r\n`)).socket;
}
