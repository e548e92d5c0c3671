// Identifies the account that owns data on the device.
//
// A name is not sufficient, because `CREATE USER … REUSE NAME` gives it to a new account. The server starts such an
// account at a random 32-bit token epoch, and afterwards only counts up from there. Two distant epochs therefore belong
// to different accounts, which the device can detect without a request.
import type { TokenClaims, Tokens } from './auth.js';

export interface Owner {
  readonly user?: string;
  /** The epoch in the owner's token. It is absent if that had none, or if version 0.1.0 has stored the data. */
  readonly epoch?: number;
}

/** Two accounts are this close once in half a million cases. One account would have to end its sessions this often. */
const MAX_EPOCH_DISTANCE = 4096;

export const ownerOf = ({ sub = '', iss, epoch }: TokenClaims): Owner & { user: string } => ({
  user: sub,
  epoch: iss === 'kalamdb' ? epoch : undefined,
});

/** Returns true if two owners with the same name are known to be different accounts. */
export const isReplaced = (a: Owner, b: Owner): boolean =>
  a.epoch !== undefined && b.epoch !== undefined && Math.abs(a.epoch - b.epoch) > MAX_EPOCH_DISTANCE;

/** Returns true if both have the same name, unless their epochs show that one has replaced the other. */
export function isSameOwner(tokens: Pick<Tokens, 'isSameUser'>, a: Owner, b: Owner): boolean {
  return tokens.isSameUser(a.user, b.user) && !isReplaced(a, b);
}
