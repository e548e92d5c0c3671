// Searches and filters vectors with Mastra's PgVector.
import { PgVector } from '@mastra/pg';
import { connectionString, show } from './common.mjs';

const indexName = 'notes';
const stores = ['first', 'second'].map((id) => new PgVector({ id, connectionString }));
for (const store of stores) {
  await store.createIndex({ indexName, dimension: 3, indexConfig: { type: 'hnsw' } });
  await store.upsert({
    indexName,
    ids: ['cat', 'dog', 'fish'],
    vectors: [0, 1, 2].map((n) => [1, n, 0]),
    metadata: [
      { topic: 'cat', year: 2020, tags: ['pet', 'quiet'] },
      { topic: 'dog', year: 2021, tags: ['pet'] },
      { topic: 'fish', year: 2022 },
    ],
  });
}
const [store] = stores;
const search = async (filter) =>
  (await store.query({ indexName, queryVector: [1, 0, 0], filter })).map(({ id, score }) => [id, score]);
show('indexes', [await store.listIndexes(), await store.describeIndex({ indexName })]);
for (const filter of [
  {},
  { topic: 'dog' },
  { $or: [{ year: { $gt: 2021 } }, { topic: { $regex: '^c' } }] },
  { tags: { $exists: true } },
  { topic: { $in: ['cat', 'fish'] } },
  { tags: { $all: ['pet', 'quiet'] } },
]) {
  show(JSON.stringify(filter), await search(filter));
}
await store.updateVector({ indexName, id: 'fish', update: { vector: [2, 1, 0] } });
await store.deleteVector({ indexName, id: 'cat' });
show('after delete', await search());
await store.deleteIndex({ indexName });
await Promise.all(stores.map((each) => each.disconnect()));
