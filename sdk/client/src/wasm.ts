// `@kalamdb/client/wasm`: a stub that lets the imports of older applications resolve. The client uses no WebAssembly.

function unsupported(): never {
  throw new Error(
    "this client has no WebAssembly: use `import { createClient } from '@kalamdb/client'`, " +
      'which has all methods and needs no initialization',
  );
}

export class KalamClient {
  constructor() {
    unsupported();
  }
  static withJwt = unsupported;
  static anonymous = unsupported;
}

/** Does nothing. It exists for programs that initialize the WebAssembly module before they use the client. */
export default async function init(): Promise<void> {}
export const initSync = (): void => undefined;
