// Tests search in many scripts. A table of examples and random strings must give the same rows by a scan, an index,
// archived rows and a live query, however Unicode spells them. Questions, HYBRID and MCP must agree with the examples.
// KL_IT_SEED repeats a run.
import assert from 'node:assert/strict';
import { after, before } from 'node:test';
import { flush } from '../lib/cold.js';
import type { Client } from '../lib/http.js';
import { Agent } from '../lib/mcp.js';
import { scaled, seeded, type Random } from '../lib/random.js';
import { Server } from '../lib/server.js';
import { test } from '../lib/test.js';
import { Socket } from '../lib/ws.js';

const nfd = (s: string) => s.normalize('NFD');

/** A query, a string with brackets around the words that it finds, and strings that it does not find. */
type Example = [query: string, marked: string, ...missed: string[]];
const examples: Record<string, Example[]> = {
  Latin: [
    ['invoice\u00a0paid', '[Paid] the [ｉｎｖｏｉｃｅｓ]', 'an invoice'],
    ['ＦＩＮＡＮＣＥ２', 'the [ﬁnance2] team'],
    ['"acme widgets"', 'Acme, not [Acme]™ [Widgets]', 'Acmetm Widgets'],
    ['it@example.com', 'ask [ｉｔ]＠[ｅｘａｍｐｌｅ]．[ｃｏｍ]', 'example.com'],
    ['ｓｅｔｔ*', 'my [ｓｅｔｔｉｎｇｓ]', 'a set'],
    ['tiếng', nfd('[Tiếng] Việt')],
    ['co2', 'less [CO₂]', 'CO Denver'],
    ['NH₃', 'less [NH₃]', 'NH Denver', 'NH 3'],
    ['H₂O', 'pure [h2o]', 'H O'],
    ['"einstein wrote"', 'as [Einstein¹²] [wrote]'],
    ['m²*', 'about 50 [m2]', 'a map'],
    ['102', 'room [102]', '10²'],
    ['hyphenation', 'bad [hy\u00adphen\u00adation]'],
    ['the thé', 'du [thé] vert', 'the tea'],
  ],
  Greek: [['ελλάδα', nfd('η [Ελλάδα]')]],
  Cyrillic: [[nfd('новый'), '[Новый] год']],
  Chinese: [
    ['上海', '上周我们在海边讨论了[上海]的项目', '海上'],
    ['文件', '打开[\u2f42件]'],
    ['南京 -天气', '[南京]的天，气氛好', '南京的天气'],
    ['北京 -天气', '[北京]的天空', '北京的天气'],
    ['京都', '去[京都]，不去东京。都行', '去东京。都可以', '东京 都可以'],
    ['用python写', '[用] [Python] [写]代码'],
  ],
  Japanese: [
    ['会議\u3000資料', '[会議]の[資料]を送ります', '会議は明日です'],
    ['プレゼン', nfd('[プレゼン]資料.pdf'), nfd('フレセン')],
    ['ガイド', '[ｶﾞｲﾄﾞ]を読む', 'ｶｲﾄ'],
    ['かき', '[かき]を食べる', nfd('かぎ')],
    ['株式会社', '山田[㍿]です'],
    ['㈱田中', '([株])[田中]'],
    ['葛飾', '[葛]\u{e0100}[飾]区'],
    ['ジョン・スミス', '[ジョン] [スミス]さん'],
  ],
  Korean: [
    ['회의', '내일 [회의]는 세 시에 시작합니다', '의회', '사회 의자'],
    ['"오늘 점심"', '[오늘] [점심]은', '오 늘 점심'],
    ['"어제 저녁"', '[어제저녁]에'],
    ['학교 서울', '[서울]에 있는 [학교]', '서울 대학 교수'],
    ['보고서', nfd('분기[보고서].pdf'), nfd('보고선')],
    ['ㅋㅋ', '좋아[ㅋㅋ]'],
  ],
  Arabic: [
    ['شكرا', '[شكرا\u064b] لك', 'صباح الخير'],
    ['ك\u064eت\u064eب\u064e', '[كت\u0640\u0640ب] الدرس'],
    ['احمد', '[أحمد] هنا'],
    ['سلام', '[\ufeb3\ufefc\ufee1] عليكم'],
    ['الحمد', '[\u0671ل\u0652ح\u064eم\u0652د\u064f] لله'],
  ],
  Persian: [
    ['کتاب', 'این [کتاب\u200cها] خوب', 'کتابخانه'],
    ['\u0643ود\u0643 ها', 'این [\u06a9ود\u06a9\u200cها] خوب'],
    ['عل\u064a', '[عل\u06cc] آمد'],
    ['"من میخواهم بروم"', '[من] [می\u200cخواهم] [بروم]'],
    ['می\u200cدانم', '[میدانم] که', 'می\u200cروم'],
  ],
  Hebrew: [['שלום', '[ש\u05b8\u05c1לו\u05b9ם] עולם', 'שלם']],
  Thai: [
    ['ข่าว', 'วันนี้มี[ข่าว]ดี', 'ผมกินข้าวแล้ว', 'สีขาว'],
    ['ป่า', 'ใน[ป่า]', 'คุณป้า'],
    ['ปา', '[ปา]หิน'],
    ['น้ำ', 'ดื่ม[น้\u0e4d\u0e32]เย็น', 'นำทาง'],
  ],
  Lao: [['ຂ່າວ', 'ມີ[ຂ່າວ]ດີ', 'ກິນຂ້າວ']],
  Khmer: [['ភាសាខ្មែរ', '[ភាសា]\u200b[ខ្មែរ]']],
  Devanagari: [['\u095bरा', '[ज\u093cरा] रुको', 'जरा']],
};

let server: Server;
let root: Client;
let agent: Agent;
before(async () => {
  server = await Server.start();
  root = server.root();
  await root.ok('CREATE NAMESPACE s');
  agent = await Agent.create(await server.createUser('dana'));
});
after(async () => {
  await server.stop();
});

const literal = (s: string) => `'${s.replaceAll("'", "''")}'`;
const ascending = (ids: unknown[]) => ids.map(Number).sort((a, b) => a - b);
const idsWhere = async (table: string, condition: string) =>
  ascending((await root.rows(`SELECT id FROM ${table} WHERE ${condition}`)).flat());

/**
 * Stores the strings in a new table, with their positions as ids. Asserts that a live query, a scan, an index and the
 * archive agree on each condition, and returns its ids.
 */
async function searchEveryWay(table: string, strings: string[], conditions: string[]): Promise<number[][]> {
  await root.ok(`CREATE SHARED TABLE ${table} (id INT PRIMARY KEY, body TEXT) WITH (ACCESS_LEVEL = 'PUBLIC')`);
  const socket = await Socket.open(root);
  conditions.forEach((condition, i) => {
    socket.subscribe(`q${i}`, `SELECT id FROM ${table} WHERE ${condition} OR id = -1`, {});
  });
  await socket.take(2 * conditions.length);
  const start = socket.messages.length;

  // The empty rows make the table large enough for an index. Every live query ends with the row -1.
  await root.all(`INSERT INTO ${table} VALUES ${strings.map((s, id) => `(${id}, ${literal(s)})`)};
    INSERT INTO ${table} SELECT i, NULL FROM generate_series(-300, -1) g(i);
    CREATE INDEX ON ${table} USING text (body)`);
  const found = [];
  for (const [i, condition] of conditions.entries()) {
    const idsOf = (m: (typeof socket.messages)[number]) =>
      m.subscription_id === `q${i}` ? (m.rows as { id: number }[]).map(({ id }) => id) : [];
    await socket.find((m) => idsOf(m).includes(-1), start);
    const ids = await idsWhere(table, `(${condition}) IS TRUE`);
    assert.deepEqual(ascending(socket.messages.slice(start).flatMap(idsOf)), [-1, ...ids], `live: ${condition}`);
    assert.deepEqual(await idsWhere(table, condition), ids, `index: ${condition}`);
    const plan = (await root.rows(`EXPLAIN ANALYZE SELECT id FROM ${table} WHERE ${condition}`)).join('\n');
    assert.ok(Number(/Rows read: (\d+)/.exec(plan)![1]) <= strings.length, plan);
    found.push(ids);
  }
  await socket.close();

  await flush(root, table);
  await root.ok(`REINDEX TABLE ${table}`);
  for (const [i, condition] of conditions.entries()) {
    assert.deepEqual(await idsWhere(table, condition), found[i], `archived index: ${condition}`);
    assert.deepEqual(await idsWhere(table, `(${condition}) IS TRUE`), found[i], `archived scan: ${condition}`);
  }
  return found;
}

for (const [script, list] of Object.entries(examples)) {
  test(`${script} is found and highlighted`, async () => {
    const unmarked = (s: string) => s.replace(/[[\]]/g, '');
    const strings = list.flatMap(([, marked, ...missed]) => [unmarked(marked), ...missed]);
    const conditions = list.map(([query]) => `body @@ ${literal(query)}`);
    const found = await searchEveryWay(`s.${script.toLowerCase()}`, strings, conditions);
    for (const [i, [query, marked]] of list.entries()) {
      assert.deepEqual(found[i], [strings.indexOf(unmarked(marked))], query);
      const highlighted = await root.value(`SELECT highlight(body) FROM s.${script} WHERE ${conditions[i]}`);
      assert.equal(highlighted, marked.replaceAll('[', '<mark>').replaceAll(']', '</mark>'));

      // One word of a question suffices, so a query of several is compared only as a phrase.
      if (/\s/.test(query) && !query.startsWith('"')) continue;
      const table = `s.${script.toLowerCase()}`;
      const question = `body @@ question_to_tsquery(${literal(query)})`;
      assert.deepEqual(await root.rows(`SELECT id, highlight(body) FROM ${table} WHERE ${question}`), [
        [found[i][0], highlighted],
      ]);
      assert.deepEqual(await idsWhere(table, `(${question}) IS TRUE`), found[i], question);
      const hybrid = `SELECT id, HYBRID(body @@ ${literal(query)}, NULL::float) AS score FROM ${table}`;
      assert.deepEqual(await idsWhere(`(${hybrid}) h`, 'score < 0'), found[i], hybrid);
      const { rows } = await agent.ok('search', { table, text: query });
      assert.deepEqual(ascending((rows as unknown[][]).map(([id]) => id)), found[i], `MCP: ${query}`);
    }
  });
}

test("PostgreSQL's functions do not fold, with or without an index, but a question does", async () => {
  const strings = ['회의는 내일', '회의 시작', 'ｉｎｖｏｉｃｅ', 'invoice', 'شكرا\u064b', 'شكرا'];
  strings.push('北京。都', 'CO₂ hy\u00adphen', 'کتاب\u200cها');
  const expected: [string, number[]][] = [
    [`to_tsvector(body) @@ to_tsquery('京都')`, [6]],
    [`to_tsvector(body) @@ to_tsquery('co <-> hy <-> phen')`, [7]],
    [`to_tsvector(body) @@ to_tsquery('co2 | hyphen | کتاب')`, []],
    [`to_tsvector(body) @@ to_tsquery('کتاب\u200cها')`, [8]],
    [`to_tsvector(body) @@ to_tsquery('회의')`, [1]],
    [`to_tsvector(body) @@ to_tsquery('ｉｎｖｏｉｃｅ')`, [2]],
    [`to_tsvector(body) @@ to_tsquery('invoice')`, [3]],
    [`to_tsvector(body) @@ to_tsquery('شكرا\u064b')`, [4]],
    [`to_tsvector(body) @@ websearch_to_tsquery('시작\u3000회의')`, [1]],
    [`to_tsvector(body) @@ question_to_tsquery('회의 언제')`, [1]],
    [`body @@ to_tsquery('회의 <-> 시작')`, [1]],
    [`body @@ question_to_tsquery('회의\u3000언제')`, [0, 1]],
    [`body @@ question_to_tsquery('ｉｎｖｏｉｃｅｓ')`, [2, 3]],
  ];
  const conditions = expected.map(([condition]) => condition);
  const found = await searchEveryWay('s.unfolded', strings, conditions);
  assert.deepEqual(
    conditions.map((condition, i) => [condition, found[i]]),
    expected,
  );
});

test('to_tsvector() @@ finds the same rows as a stored tsvector', async () => {
  const all = Object.values(examples).flat();
  const strings = all.flatMap(([, ...texts]) => texts.map((text) => text.replace(/[[\]]/g, '')));
  strings.push('The Settings of invoices', 'École and ecole', 'it@example.com is it', '');
  const words = [...all.map(([query]) => query), 'the', 'setting', 'école', 'ecole', 'invoice or école', 'it'];
  const formulas = ['invo:*', 'sett:D', 'sett:A', 'é:*', 'invoice & !paid', 'e:* & (setting | ecole)'];
  await root.all(`CREATE TABLE s.documents (language TEXT, body TEXT, words TSVECTOR);
    INSERT INTO s.documents SELECT language, body, to_tsvector(language::regconfig, body)
      FROM unnest(ARRAY['simple', 'english', 'french']) language, unnest(ARRAY[${strings.map(literal)}, NULL]) body`);

  const queries = `(SELECT unnest(ARRAY[websearch_to_tsquery(w), plainto_tsquery('simple', w), question_to_tsquery(w), NULL])
      FROM unnest(ARRAY[${words.map(literal)}]) w
    UNION ALL SELECT to_tsquery(f) FROM unnest(ARRAY[${formulas.map(literal)}]) f) q(query)`;
  const count = async (condition: string) =>
    Number(await root.value(`SELECT count(*) FROM s.documents, ${queries} WHERE ${condition}`));
  const vector = 'to_tsvector(language::regconfig, body)';
  assert.ok((await count('words @@ query')) > strings.length);
  assert.equal(await count(`(${vector} @@ query) IS DISTINCT FROM (words @@ query)`), 0);
  assert.equal(
    await count(`language = 'english' AND (query @@ to_tsvector(body)) IS DISTINCT FROM (words @@ query)`),
    0,
  );
});

const alphabets = [
  'abefikéñüộǆ123',
  'αβγάέϊΐ',
  'бвгйёѓ',
  '会議上海文件金車',
  'かがきぎはばぱ',
  'カガキギハバパー',
  '회의는각가값',
  'بتسلأآؤ',
  'אבשלום',
  'กขนำ้่า',
  'ກຂນຳ່າຫໜ',
  'कजड\u0958\u095bाो',
  'கடதொோௌ',
  'ကခဥဦ',
].map((letters) => [...letters]);

/** Maps characters to their full-width, half-width, ligature, radical and presentation forms. */
const variants = new Map<string, string[]>();
for (const [from, to] of [
  [0x2f00, 0x2fd5],
  [0xf900, 0xfad9],
  [0xfe81, 0xfefc],
  [0xff10, 0xff9f],
]) {
  for (let code = from; code <= to; code++) {
    const variant = String.fromCodePoint(code);
    variants.set(variant.normalize('NFKD'), [...(variants.get(variant.normalize('NFKD')) ?? []), variant]);
  }
}

/** Returns a random spelling that has the same NFKC form. */
function respell(r: Random, s: string): string {
  const form = r.pick(['NFC', 'NFD', 'NFKC', 'NFKD', 'variants']);
  return form === 'variants'
    ? [...s.normalize('NFKD')].map((c) => r.pick(variants.get(c) ?? [c])).join('')
    : s.normalize(form);
}

test('random words are found in every spelling and by every access path', async () => {
  const r = seeded('scripts');
  for (let round = 0; round < scaled(1); round++) {
    const words = alphabets.flatMap((letters) =>
      // The first letter is never a mark, and the last two keep a Latin word from being a stop word.
      Array.from({ length: 2 }, () =>
        [0, r.int(letters.length), r.int(letters.length), 1, 1].map((i) => letters[i]).join(''),
      ),
    );
    const sentences = words.map((word) => [r.pick(words), word, r.pick(words)]);
    const space = () => r.pick([' ', '\u3000', '\u00a0', '\u2003', '\u202f']);
    const copies = 4;
    const strings = sentences.flatMap((s) => Array.from({ length: copies }, () => respell(r, s.join(space()))));
    const queries = sentences.map(([first, second, third]) =>
      r.pick([second, `${third}${space()}${first}`, `"${first}${space()}${second}"`, `${second}*`]),
    );
    const conditions = queries.map((query) => `body @@ ${literal(respell(r, query))}`);
    const found = await searchEveryWay(`s.random${round}`, strings, conditions);

    for (const [i, ids] of found.entries()) {
      const matched = [...new Set([i, ...ids.map((id) => Math.floor(id / copies))])];
      const all = matched.flatMap((sentence) => Array.from({ length: copies }, (_, k) => sentence * copies + k));
      assert.deepEqual(ids, ascending(all), conditions[i]);
    }
  }
});

test('normalize() agrees with JavaScript', async () => {
  const r = seeded('normalize');
  const characters = [...alphabets.flat(), ...'\u0301\u0323\u0327\u0344\u05b8\u0f73\u11a7\u11a8\u3099\ufdfa\u212b™ﬁ\n'];
  const strings = Array.from({ length: scaled(300) }, () =>
    Array.from({ length: r.int(8) }, () => respell(r, r.pick(r.chance(0.5) ? characters : characters.slice(-14)))).join(
      '',
    ),
  );
  const forms = ['NFC', 'NFD', 'NFKC', 'NFKD'];
  assert.deepEqual(
    await root.rows(`SELECT ${forms.map((form) => `normalize(s, ${form})`)}
      FROM (VALUES ${strings.map((s, i) => `(${i}, ${literal(s)})`)}) v(i, s) ORDER BY i`),
    strings.map((s) => forms.map((form) => s.normalize(form))),
  );
});
