// Splits a Yjs update that is too large for one request. The original edits cannot be sent instead, because only the
// document's state remains after a reload or a restore.
import * as Y from 'yjs';

type Struct = ReturnType<typeof Y.decodeUpdate>['structs'][number];

/** Shortens a run of characters or array elements to its first half. Returns false if it is indivisible. */
function truncate(struct: Struct): boolean {
  const { content } = struct as Y.Item;
  let length = struct.length >> 1;
  if (content instanceof Y.ContentString) {
    length -= Number(content.str.codePointAt(length - 1)! > 0xffff); // keeps a surrogate pair together
  } else if (!(content instanceof Y.ContentAny)) {
    return false;
  }
  if (length > 0) {
    content.splice(length);
    struct.length = length;
  }
  return length > 0;
}

/** Returns two updates that together equal `update`, or undefined if it is a single value. Deletions come last. */
export function split(update: Uint8Array): [Uint8Array, Uint8Array] | undefined {
  const { structs } = Y.decodeUpdate(update);
  if (structs.length === 0 || (structs.length === 1 && !truncate(structs[0]!))) {
    return undefined;
  }
  const byClient = new Map<number, Struct[]>();
  for (const struct of structs.slice(0, Math.ceil(structs.length / 2))) {
    const run = byClient.get(struct.id.client) ?? [];
    run.push(struct);
    byClient.set(struct.id.client, run);
  }

  // Yjs can extract only the end of an update, so the beginning is encoded here, in version 1 of its format.
  const encoder = new Y.UpdateEncoderV1();
  const ends = new Map<number, number>();
  encoder.writeLen(byClient.size);
  for (const [client, run] of byClient) {
    encoder.writeLen(run.length);
    encoder.writeClient(client);
    encoder.writeLen(run[0]!.id.clock);
    run.forEach((struct) => struct.write(encoder, 0));
    ends.set(client, run.at(-1)!.id.clock + run.at(-1)!.length);
  }
  encoder.writeLen(0); // an empty delete set
  return [encoder.toUint8Array(), Y.diffUpdate(update, Y.encodeStateVector(ends))];
}
