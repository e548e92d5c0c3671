// The public API of `@kalamdb/e2e`.
export type { EncryptedTable } from './columns.js';
export { createKeys, type Keys, type KeysOptions, type KeyStatus } from './keys.js';
