import { createClient, type Client, type ClientOptions } from '../client.js';

export interface KalamDBClient extends Client {}

/** The class form of `createClient()`, for older applications. */
export class KalamDBClient {
  constructor(options: ClientOptions) {
    Object.assign(this, createClient(options));
  }
}
