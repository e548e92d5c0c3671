// Identifies the account that owns data on the device.
//
// A name is not sufficient, because `CREATE USER … REUSE NAME` gives it to a new account. The server starts such an
// account at a random 32-bit token epoch, and every other account at 0. Epochs only count up from there, so two distant
// ones belong to different accounts. Data without an epoch belongs to the first account with its name.
//
// The server's own tokens contain the epoch. A password reveals it only through a login, and a provider's token through
// a request, whose result the device stores for that token. Until then the account is only presumed, and the device
// shows and sends none of its stored data.
import type { TokenClaims, Tokens } from './auth.js';

export interface Owner {
  readonly user?: string;
  readonly epoch?: number;
  /** True if the credentials have not been tied to an account. `epoch` is then that of the name's last account. */
  readonly isPresumed?: boolean;
  /** The hash of the claims of a provider's token, for which the server has reported `epoch`. */
  readonly claimsHash?: number;
}

/** Two accounts are this close once in half a million cases. One account would have to end its sessions this often. */
const MAX_EPOCH_DISTANCE = 4096;

/** Returns the 32-bit FNV-1a hash of a value's JSON. */
export function hashOf(value: unknown): number {
  const text = JSON.stringify(value);
  let hash = 0x811c9dc5;
  for (let i = 0; i < text.length; i++) {
    hash = Math.imul(hash ^ text.charCodeAt(i), 0x01000193);
  }
  return hash;
}

export const isServerToken = ({ iss }: TokenClaims) => iss === 'kalamdb';

/** Returns the owner that the claims name. `last` is the device's last account. */
export function ownerOf(claims: TokenClaims, last?: Owner): Owner & { user: string } {
  const { sub: user = '', epoch = 0 } = claims;
  if (isServerToken(claims)) {
    return { user, epoch };
  }
  if (last?.user !== user) {
    return { user, isPresumed: true };
  }
  return last.claimsHash === hashOf(claims) ? { ...last, user } : { user, epoch: last.epoch, isPresumed: true };
}

/** Returns true if two owners with the same name are different accounts. */
export const isReplaced = ({ epoch: a = 0 }: Owner, { epoch: b = 0 }: Owner): boolean =>
  Math.abs(a - b) > MAX_EPOCH_DISTANCE;

/** Returns true if both have the same name, unless their epochs show that one has replaced the other. */
export function isSameOwner(tokens: Pick<Tokens, 'isSameUser'>, a: Owner, b: Owner): boolean {
  return tokens.isSameUser(a.user, b.user) && !isReplaced(a, b);
}
