// A client for an HTTP transaction that spans several requests.
import assert from 'node:assert/strict';
import { assertBodyDescribed } from './described.js';
import type { Client, Reply, Result } from './http.js';

export type TransactionReply = Reply & { transaction_id?: string };

export async function post(client: Client, body: object): Promise<TransactionReply> {
  const reply = await client.post('/v1/api/sql', body);
  const json = (await reply.json()) as TransactionReply;
  assertBodyDescribed('POST', '/v1/api/sql', reply.status, json);
  return { ...json, http: reply.status };
}

export class OpenTransaction {
  id?: string;
  constructor(readonly client: Client) {}
  static async begin(client: Client, sql = 'BEGIN'): Promise<OpenTransaction> {
    const open = new OpenTransaction(client);
    await open.all(sql);
    assert.match(open.id ?? '', /^[0-9a-f-]{36}$/);
    return open;
  }
  async send(sql: string, params?: unknown[]): Promise<TransactionReply> {
    const answer = await post(this.client, { sql, params, keep_transaction: true, transaction_id: this.id });
    this.id = answer.transaction_id;
    return answer;
  }
  async all(sql: string, params?: unknown[]): Promise<Result[]> {
    const answer = await this.send(sql, params);
    assert.equal(answer.status, 'success', `${sql}: ${JSON.stringify(answer.error)}`);
    return answer.results;
  }
  async rows(sql: string): Promise<unknown[][]> {
    return (await this.all(sql)).at(-1)!.rows!;
  }
  async fails(sql: string, state: string): Promise<void> {
    const answer = await this.send(sql);
    assert.equal(answer.error?.sqlstate, state, `${sql}: ${JSON.stringify(answer)}`);
  }
}
