/** Converts a server position (1-based, in UTF-8 bytes) to an editor offset (0-based, in UTF-16 code units). */
export function offsetOfByte(text: string, position: number): number {
  let bytes = 1;
  let offset = 0;
  for (const char of text) {
    if (bytes >= position) {
      break;
    }
    const code = char.codePointAt(0)!;
    bytes += 1 + [0x80, 0x800, 0x10000].filter((threshold) => code >= threshold).length;
    offset += char.length;
  }
  return offset;
}
