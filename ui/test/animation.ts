// Usage: tsx ui/test/animation.ts
//
// Records a live query in the console as the animated PNG that README.md shows.
import { writeFileSync } from 'node:fs';
import UPNG from 'upng-js';
import { logIn, startServer, stopAll } from './lib/ui.js';

const OUTPUT = 'docs/pictures/live-query.png';
const SIZE = { width: 960, height: 440 };
const FRAMES_PER_MESSAGE = 4;
const FRAME_MS = 300;
const COLORS = 256;
const QUERY = `SELECT room, count(*) AS messages, max(sent_at) AS latest
FROM chat.messages GROUP BY room ORDER BY messages DESC, room`;
const ROOMS = ['support', 'support', 'design', 'support', 'launch', 'design', 'design', 'design'];

const server = await startServer();
await server.root().all(`
  CREATE TABLE chat.messages (id BIGINT PRIMARY KEY DEFAULT SNOWFLAKE_ID(), room TEXT, sent_at TIMESTAMP DEFAULT NOW());
  INSERT INTO chat.messages (room) VALUES ('general'), ('general'), ('support')`);

const { page } = await logIn(server, 'sql', { viewport: SIZE, colorScheme: 'light' });
await page.locator('.cm-content').fill(QUERY);
await page.getByRole('switch', { name: 'Live' }).click();
await page.getByText('general', { exact: true }).waitFor();

const frames: ArrayBuffer[] = [];
async function record(): Promise<void> {
  for (let i = 0; i < FRAMES_PER_MESSAGE; i++) {
    await page.waitForTimeout(FRAME_MS);
    frames.push(...UPNG.toRGBA8(UPNG.decode(new Uint8Array(await page.screenshot()).buffer)));
  }
}

await record();
for (const room of ROOMS) {
  await server.root().ok('INSERT INTO chat.messages (room) VALUES ($1)', [room]);
  await record();
}
const png = Buffer.from(
  UPNG.encode(
    frames,
    SIZE.width,
    SIZE.height,
    COLORS,
    frames.map(() => FRAME_MS),
  ),
);
writeFileSync(OUTPUT, png);
console.log(`${OUTPUT}: ${Math.round(png.length / 1000)} KB`);
await stopAll();
