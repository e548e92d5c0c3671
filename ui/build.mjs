// Usage: node build.mjs DIR
//
// Builds the console into DIR/files, and generates DIR/ui_built.c, which embeds the gzip-compressed files in the server
// binary. It is run by scripts/ui.sh.
import { createHash } from 'node:crypto';
import { mkdirSync, readdirSync, readFileSync, rmSync, statSync, writeFileSync } from 'node:fs';
import { extname, join, resolve } from 'node:path';
import { constants, gzipSync } from 'node:zlib';
import { build } from 'vite';

const types = {
  '.html': 'text/html; charset=utf-8',
  '.js': 'text/javascript; charset=utf-8',
  '.css': 'text/css; charset=utf-8',
  '.svg': 'image/svg+xml',
};

const out = resolve(process.argv[2]);
const files = join(out, 'files');
const packed = join(out, 'gzip');

await build({ logLevel: 'warn', build: { outDir: files, emptyOutDir: true } });
rmSync(packed, { recursive: true, force: true });
mkdirSync(packed, { recursive: true });

const all = readdirSync(files, { recursive: true }).map(String).sort().filter((f) => statSync(join(files, f)).isFile());
const table = all.map((path, i) => {
  const bytes = readFileSync(join(files, path));
  const type = types[extname(path)];
  if (!type) {
    throw new Error(`${path}: which type has it?`);
  }
  const gzip = gzipSync(bytes, { level: constants.Z_BEST_COMPRESSION });
  const file = join(packed, String(i));
  writeFileSync(file, gzip);
  const tag = createHash('sha256').update(bytes).digest('hex').slice(0, 16);
  return { path, type, tag: `W/\\"${tag}\\"`, file, gzip: gzip.length, plain: bytes.length };
});

writeFileSync(join(out, 'ui_built.c'), `/* Made by ui/build.mjs. */
#include "net/internal.h"

__asm__(".pushsection .rodata\\n"
${table.map(({ file }, i) => `        "kl_net__ui_${i}: .incbin \\"${file}\\"\\n"`).join('\n')}
        ".popsection\\n");
${table.map((_, i) => `extern const char kl_net__ui_${i}[] __attribute__((visibility("hidden")));`).join('\n')}

const struct kl_net__ui_file kl_net__ui_built[] = {
${table.map((f, i) => `    {"${f.path}", "${f.type}", "${f.tag}", kl_net__ui_${i}, ${f.gzip}, ${f.plain}},`).join('\n')}
};
const size_t kl_net__ui_n_built = ${table.length};
`);
const sum = table.reduce((n, f) => n + f.gzip, 0);
console.log(`user interface: ${table.length} files, ${(sum / 1000).toFixed(0)} KB`);
